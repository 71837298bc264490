"""The bounds of the proxies, each with its reason. A member's bounds are in ``base/limits.py``."""

from typing import Final

from kvorum.base.limits import GRPC_OVERHEAD_BYTES, MAX_REQUEST_BYTES

# --- TCP gateway --------------------------------------------------------------------------------------------
GATEWAY_CONNECT_SECONDS: Final = 5.0
"""Longest wait for a connection to an endpoint behind the gateway (etcd: the kernel's timeout, two
minutes)."""
GATEWAY_PIECE_BYTES: Final = 64 * 1024
"""Bytes read at once from one side of a gateway's connection. At most twice as many wait for the other
side."""
GATEWAY_CONNECTIONS: Final = 16_384
"""Connections through a gateway, if the limit of open files allows two descriptors for each. Further ones
wait in the kernel's queue (etcd: no bound)."""

# --- v2 proxy and gRPC proxy --------------------------------------------------------------------------------
PROXY_WHOLE_BODY_BYTES: Final = 1024 * 1024
"""Responses up to this size are received completely before they are forwarded. Longer ones are streamed."""
PROXY_LONG_REFRESH_SECONDS: Final = 30.0
"""A v2 proxy with at least this refresh interval (etcd ``director.go``: ``defaultRefreshInterval``) retries
sooner while it knows no members."""
PROXY_EMPTY_REFRESH_SECONDS: Final = 1.0
"""Pause before that retry."""
PROXY_RETRY_SECONDS: Final = 0.2
"""Pause before a proxy retries the request of a client that waits for events (etcd's grpc-proxy: 0.1)."""
PROXY_GRACE_SECONDS: Final = 1.0
"""How long calls may continue after a proxy was asked to stop (etcd's proxies end at once)."""
PROXY_REQUEST_BYTES: Final = MAX_REQUEST_BYTES + GRPC_OVERHEAD_BYTES
"""The default of ``--max-send-bytes``: the longest message that a member reads by default (etcd: 1.5 MiB)."""
PROXY_LENT_CONNECTIONS: Final = 8
"""Connections to its member that a grpc-proxy lends to one client each (etcd: all share one)."""
PROXY_PROGRESS_SECONDS: Final = 0.5
"""How long a grpc-proxy waits for a member's progress. A member may ignore the request for it."""
PROXY_KEEPING_UP_SECONDS: Final = 5.0
"""How long a slow client must keep up before its watches are shared again. Each time that it falls behind,
the member repeats the events that were on their way."""
PROXY_STREAM_RETRY_SECONDS: Final = 0.1
"""Pause between two attempts to open a stream to members (etcd ``leader.go``: ``retryPerSecond``)."""
PROXY_SYNC_SECONDS: Final = 5.0
"""How long a grpc-proxy waits for the list of members (etcd ``client/v3/client.go``: autoSync)."""
PROXY_LEASED_KEYS: Final = 4096
"""Keys that a grpc-proxy owns for local reads (``--experimental-leasing-prefix``; etcd: no bound)."""
PROXY_LEASED_RESPONSE_BYTES: Final = 16 * 1024
"""Longest response that it keeps. Each key has up to two, so all need at most 128 MiB (etcd: no bound)."""
PROXY_LEASING_PAUSE_SECONDS: Final = 2.0
"""How long it does not try to own a key again that a client wants to write (etcd: ``revokeBackoff``)."""
PROXY_LEASING_BATCH: Final = 100
"""Leasing keys that one transaction changes. The members allow 128 operations by default."""
PROXY_LEASING_WAIT_SECONDS: Final = 120.0
"""How long it tries: twice the time after which the keys of a crashed proxy are free (etcd: no bound)."""
PROXY_PEERS: Final = 10_000
"""Other proxies that a grpc-proxy lists as members (etcd: no bound)."""
