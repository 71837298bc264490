"""Creates a member's files from other data: an etcd data directory, or a member whose cluster is lost."""
