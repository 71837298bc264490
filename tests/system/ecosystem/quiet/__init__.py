"""The quiet run: clients that are silent most of the time use Kvorum and etcd side by side."""
