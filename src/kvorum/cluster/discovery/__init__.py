"""Discovery: how the members of a new cluster find each other before its first start.

There are three ways: a directory on a v2 server (``cluster/discovery/v2.py``), keys on a v3 server (``v3``),
and SRV records (``srv``, ``dns_bootstrap``). Each returns the text that ``--initial-cluster`` would have had.
Discovery runs once, in a member without data. ``resolve_cluster`` chooses the way from the flags. Kvorum as a
discovery service is ``features/v2/discovery.py``.
"""
