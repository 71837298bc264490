"""What clients see of keys, watches, leases and users, often compared with etcd."""
