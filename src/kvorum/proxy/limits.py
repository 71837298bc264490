"""The bounds of the proxies, each with its reason. A member's bounds are in ``base/limits.py``."""

from typing import Final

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
PROXY_CACHE_ENTRIES: Final = 2048
"""Responses that a grpc-proxy caches (etcd ``cache/store.go``: ``DefaultMaxEntries``)."""
PROXY_CACHE_BYTES: Final = 64 * 1024 * 1024
"""Size of those responses (etcd: no bound)."""
PROXY_CACHE_OVERHEAD_BYTES: Final = 512
"""Memory that a cache entry needs besides its bytes."""
PROXY_REQUEST_BYTES: Final = 4 * 1024 * 1024
"""Longest request that a grpc-proxy accepts (gRPC's default, which etcd's proxy does not change)."""
PROXY_STREAM_RETRY_SECONDS: Final = 0.1
"""Pause between two attempts to open a stream to members (etcd ``leader.go``: ``retryPerSecond``)."""
PROXY_RENEWAL_SHARE_SECONDS: Final = 0.5
"""A lease renewed less than this long ago is not renewed again. The client gets the earlier TTL minus 1."""
PROXY_SYNC_SECONDS: Final = 5.0
"""How long a grpc-proxy waits for the list of members (etcd ``client/v3/client.go``: autoSync)."""
PROXY_RENEWALS: Final = 100_000
"""Leases whose renewal a grpc-proxy has started or remembers."""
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
