"""The write-ahead log, compared with a simple model, with etcd, and on a simulated faulty disk."""

MARKERS = ("portable",)
