"""The v2 HTTP API on the client port, as in etcd 2.0 to 3.5 (``--enable-v2``).

A request for a key passes ``read_form`` (Go's ``ParseForm``), ``key_request`` (etcd's checks in etcd's
order) and ``keys`` (which proposes, reads or watches). ``responses`` encodes the result. The other routes are
in ``members``, ``stats`` and ``auth``.

The replicated tree (``storage/v2``, ``server/v2``) and its users (``api/v2_auth``) belong to the core,
because every member applies them.
"""
