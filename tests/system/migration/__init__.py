"""From etcd to Kvorum and back: mixed clusters, changes of the release, and takeovers of files."""
