"""Proxies: processes in front of a cluster that are not members. They store no data and have no vote.

| module | content |
|---|---|
| ``http`` | the v2 proxy (``kvorum --proxy on`` or ``readonly``) |
| ``director``, ``forward`` | its choice of members, and the forwarding of one request |
| ``cluster`` | the file with the cluster's peer URLs |
| ``gateway``, ``tcp``, ``load_balancer`` | the TCP gateway (``kvorum gateway start``) |
| ``grpc/`` | the v3 proxy (``kvorum grpc-proxy start``) |
| ``command`` | the command lines of the gateway and the v3 proxy |
| ``process`` | signals and exit codes of all three |
| ``limits`` | their bounds |

This package uses the members' servers (``rpc``) towards clients and ``peer`` (HTTP/1.1) towards members. A
proxy uses only those interfaces of a member that every client can use.
"""
