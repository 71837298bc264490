"""The version of the cluster, and its downgrade."""
