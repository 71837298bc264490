"""Servers besides members that tests start: a name server and an object store."""
