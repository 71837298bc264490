"""Starting, stopping, recovering and moving members in all ways that etcd documents."""
