"""Benchmarks of one subject each, outside the comparison with etcd. ``python -m bench.NAME`` runs one."""
