"""Random programs of many users with authentication, compared with etcd 3.7.

``servers.py`` starts the two servers and keeps their sessions, and ``programs.py`` makes the programs.
Those of ``permissions.py`` (``--permissions``) test the checks that depend on several things at once.
The long run is ``python -m tests.system.api.differential.auth --seeds 0-299``.
"""
