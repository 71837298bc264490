"""Random programs of many users with authentication, compared with etcd 3.7.

``servers.py`` starts the two servers and keeps their sessions, and ``programs.py`` makes the programs.
The long run is ``python -m tests.system.differential.auth --seeds 0-299``.
"""
