"""The access rule of each HTTP route. Tests compare this table with the routes of all ports."""

from typing import Final

from kvorum.api.gate import OPEN

V2_KEYS: Final = "v2 keys"
"""A user of the v2 API, or a guest, with a role for the path. ``V2Access`` says when v3's root is needed."""
V2_ROOT: Final = "v2 root"
"""The root user of the v2 API for changes. Listing members and reading whether users are enabled is free."""
PEERS: Final = "peers"
"""Other members: any client that may connect to the peer port (``--peer-client-cert-auth``)."""
GRPC: Final = "grpc"
"""The JSON gateway and the console: the rules of the gRPC methods that they call apply."""

ROUTE_RULES: Final[dict[str, str]] = {
    "/v2/keys": V2_KEYS,
    "/v2/keys/": V2_KEYS,
    "/v2/auth/users": V2_ROOT,
    "/v2/auth/users/": V2_ROOT,
    "/v2/auth/roles": V2_ROOT,
    "/v2/auth/roles/": V2_ROOT,
    "/v2/auth/enable": V2_ROOT,
    "/v2/members": V2_ROOT,
    "/v2/members/": V2_ROOT,
    "/v2/machines": OPEN,
    "/v2/stats/store": OPEN,
    "/v2/stats/self": OPEN,
    "/v2/stats/leader": OPEN,
    "/new": OPEN,
    "/": OPEN,  # /new and / are the discovery service, if it is enabled. A client needs only a token.
    "/v3/": GRPC,
    "/console": OPEN,
    "/console/": GRPC,
    "/openapi.json": OPEN,
    "/version": OPEN,
    "/metrics": OPEN,
    "/debug/vars": OPEN,
    "/debug/pprof/": OPEN,  # only with --enable-pprof
    "/health": OPEN,
    "/livez": OPEN,
    "/readyz": OPEN,
    "/self-repair": OPEN,
    "/stopz": OPEN,
    "/livez/": OPEN,
    "/readyz/": OPEN,
    "/members": PEERS,
    "/members/": PEERS,
    "/leases": PEERS,
    "/leases/": PEERS,
    "/downgrade/enabled": PEERS,
    "/raft": PEERS,
    "/raft/": PEERS,
}
"""By path. A path that ends with a slash also covers the paths below it that have no rule of their own."""
