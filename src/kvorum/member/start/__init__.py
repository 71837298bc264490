"""The start of a member: creates or recovers its files, joins its cluster, and checks both."""
