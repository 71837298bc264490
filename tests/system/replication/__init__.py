"""Tests with clusters of real processes: normal service, failures, membership changes and migration.

``KVORUM_TEST_CLUSTER=etcd`` runs the same scenarios on etcd 3.5.1, to compare the two. With
``etcd,kvorum,etcd-3.4`` the members run these programs in turn.
"""
