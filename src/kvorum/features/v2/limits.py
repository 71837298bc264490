"""The bounds of the v2 API and the discovery service, each with its reason."""

from typing import Final

V2_FORM_FACTOR: Final = 3
"""Bytes of a form for each byte of its value, at most: a byte may be written as ``%41``. With
MAX_REQUEST_BYTES this bounds a v2 body (Go's form parser: 10 MiB)."""
V2_FORM_OVERHEAD_BYTES: Final = 64 * 1024
"""Room for the names and the other parameters in such a body."""
V2_MEMBER_BODY_BYTES: Final = 16 * 1024
"""Peer URLs of one member as JSON; a hundred fit. Locating the error in invalid JSON takes half a microsecond
a byte (etcd: no bound)."""
V2_USER_LIST_BYTES: Final = 64 * 1024 * 1024
"""A list of users or roles, as JSON. It repeats a role for each of its users (etcd: no bound)."""
DISCOVERY_SERVICE_MAX_SIZE: Final = 50
"""Largest cluster for which the discovery service creates a token (etcd's own service: no bound)."""
DISCOVERY_SERVICE_TOKENS: Final = 1000
"""Tokens that exist at once, over all clients (etcd's own service: no bound)."""
DISCOVERY_SERVICE_VALUE_BYTES: Final = 4096
"""Longest registration of a member: some thirty peer URLs."""
DISCOVERY_SERVICE_BURST: Final = 20
"""Tokens that the service may create at once (etcd's own service: no bound)."""
DISCOVERY_SERVICE_SECONDS_PER_TOKEN: Final = 1.0
"""Time until the service may create one more."""
