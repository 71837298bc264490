"""Cluster membership: rules, members in one process, and comparisons with clusters of etcd."""
