"""Real programs that use etcd, started against Kvorum: ``make ecosystem``."""
