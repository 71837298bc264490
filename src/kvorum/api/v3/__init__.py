"""The v3 gRPC API: one module for each of etcd's services.

``interceptors/`` run before every handler, ``kv_checks`` validates requests of the KV service, and
``api/gate.py`` checks permissions. Streams, frames and flow control are in ``net``.
``member/serving/v3_api.py`` gives each service the parts that it uses.

Kvorum's own services, in the protobuf package ``kvorumpb``, have these purposes:

- ``Inspect``: the console, to which a browser that opens ``/`` is redirected. ``--console=false`` turns off
  both.
- ``Versions``: finding the last change of a key, for a user who may read it.
- ``Timing``: ``kvorumctl slow`` and ``history``. To record the times of revisions, each member makes one
  linearizable read a second.
- ``Audit``, ``Checkup``, ``Load``, ``Scrub``, ``Space``: ``kvorumctl audit``, ``doctor``, ``top``, ``scrub``
  and ``du``.
"""
