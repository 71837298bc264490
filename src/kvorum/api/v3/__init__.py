"""The v3 gRPC API: one module for each service.

``interceptors/`` run before every handler, ``kv_checks`` validates requests of the KV service, and
``api/gate.py`` checks permissions. Streams, frames and flow control are in ``net``.
``member/v3_api.py`` gives each service the parts that it uses.
"""
