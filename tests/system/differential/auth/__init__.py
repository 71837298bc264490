"""Random programs of many users with authentication, compared with etcd 3.5.1.

``servers.py`` starts the two servers and keeps their sessions, and ``programs.py`` makes the programs.
``stricter_checks.py`` knows the calls that Kvorum refuses on purpose although etcd 3.5.1 allows them. Only
Kvorum gets such a call, and its error must be that of etcd 3.7.1. The long run is ``python -m
tests.system.differential.auth --seeds 0-299``.
"""
