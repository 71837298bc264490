"""The v3 proxy: serves many clients with few connections to the members.

| module | content |
|---|---|
| ``proxy`` | the command ``kvorum grpc-proxy start``, and its flags |
| ``connections``, ``upstream`` | connections and calls to members |
| ``routes`` | the connection of each call, so that clients take turns |
| ``service`` | all methods, and how each one is forwarded |
| ``passthrough`` | methods forwarded without changes |
| ``kv`` | the KV service |
| ``watching``, ``responses`` | the Watch service: streams of clients |
| ``watch_broadcast``, ``upstream_watches`` | watches at the members, shared by many clients |
| ``proxy_lease`` | a lease of the proxy itself |
| ``leasing`` | keys that the proxy owns, and reads locally |
| ``leader`` | whether the cluster has a leader |
| ``history`` | whether the cluster was restored |
| ``members`` | the proxies that are listed as members |
| ``http_endpoints`` | health and metrics |

Towards clients it uses the members' own server (``rpc``), towards members the client library (``client``).
``client.namespace`` implements ``--namespace``. Locks, elections and users have no prefix, as in etcd.
Deliberately missing: users and passwords (tokens are forwarded), and etcd's cache and combined renewals,
which would answer for keys and leases that no longer exist.
"""
