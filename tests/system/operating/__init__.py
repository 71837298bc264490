"""Creating, recovering and moving clusters in all ways that etcd documents, with real processes."""
