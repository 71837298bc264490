"""The v2 HTTP API on the client port, as in etcd 2.0 to 3.5 (``--enable-v2``).

A request for a key passes ``key_request.py`` (etcd's checks in etcd's order) and ``keys.py``, which proposes,
reads, or waits in ``long_polls.py``. ``responses.py`` encodes the result. The other routes are in
``members.py``, ``stats.py``, ``auth.py`` and ``discovery.py``.

The replicated tree (``storage/v2``, ``server/v2``) and its users (``api/v2_auth``) belong to the core,
because every member applies them.
"""
