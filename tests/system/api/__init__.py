"""One real member: its API, its process and its disk. Tests that need several are in ``cluster``."""
