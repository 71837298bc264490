"""A member's files: the Raft log, the keys of both APIs, and snapshots. ``layout.py`` has their paths.

Requests and their meaning are not here, but in ``state``.
"""
