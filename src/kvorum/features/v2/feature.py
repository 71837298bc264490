"""Assembles the v2 API, and registers it with the client port."""

import secrets
import time
from typing import Final, final

from kvorum.api.gate import Gate
from kvorum.api.http.v3_users import V3Users
from kvorum.api.membership_access import MembershipAccess
from kvorum.features.v2.auth import AuthHandlers
from kvorum.api.v2_auth.credentials import Credentials, V2Access, V2Passwords
from kvorum.features.v2.discovery import DiscoveryService, RateLimiter
from kvorum.features.v2.key_request import PREFIX
from kvorum.features.v2.keys import METHODS, KeyOperations, KeysHandler
from kvorum.features.v2.long_polls import LongPolls
from kvorum.features.v2.members import MembersHandler
from kvorum.features.v2.responses import V2Responses
from kvorum.features.v2.stats import StatsHandlers
from kvorum.api.v2_auth.guard import V2Guard
from kvorum.cluster.peer.metrics import PeerMetrics
from kvorum.net.http1.server import HttpServer
from kvorum.server.node import Node
from kvorum.server.passwords import PasswordHasher
from kvorum.telemetry.logging import Logger

V2_FORM_FACTOR: Final = 3
"""Bytes of a form for each byte of its value, at most: a byte may be written as ``%41``. With
MAX_REQUEST_BYTES this bounds a v2 body (Go's form parser: 10 MiB)."""
V2_FORM_OVERHEAD_BYTES: Final = 64 * 1024
"""Room for the names and the other parameters in such a body."""
DISCOVERY_SERVICE_BURST: Final = 20
"""Tokens that the service may create at once (etcd's own service: no bound)."""
DISCOVERY_SERVICE_SECONDS_PER_TOKEN: Final = 1.0
"""Time until the service may create one more."""


@final
class V2Api:
    """The v2 API of one member."""

    def __init__(
        self,
        node: Node,
        log: Logger,
        name: str,
        peers: PeerMetrics,
        passwords: PasswordHasher,
        gate: Gate,
    ) -> None:
        v2, max_request_bytes = node.v2, node.options.max_request_bytes
        self._body_bytes: Final = max_request_bytes * V2_FORM_FACTOR + V2_FORM_OVERHEAD_BYTES
        responses = V2Responses(node.position, node.cluster.id)
        credentials = Credentials(v2, node.reader.catch_up, V2Passwords(passwords), log)
        v3 = V3Users(gate, passwords, node.reader.catch_up)
        access = V2Access(credentials, v3, log, gate.refusals)
        self.access: Final = access
        guard = V2Guard(gate, credentials, access, log)
        v2.store.hub.on_users_changed = guard.update
        self.membership: Final = MembershipAccess(v3, access, guard, node.reader.catch_up, node.position, log)
        """Decides whether a request may change members, for the v2 and the v3 API."""
        keys = KeyOperations(v2, responses, LongPolls(v2, responses, log))
        self._keys: Final = KeysHandler(
            keys,
            responses,
            access,
            node.reader.linearizable_read,
            time.time_ns,
            max_request_bytes + V2_FORM_OVERHEAD_BYTES,
        )
        self._auth: Final = AuthHandlers(responses, credentials, access, node.background_jobs.reads)
        self._members: Final = MembersHandler(
            responses, self.membership, node.cluster, node.reconfigure, lambda: node.position.leader
        )
        self._stats: Final = StatsHandlers(
            node.position, v2, node.cluster, peers, name, time.time_ns, node.timers.time
        )

    def install(self, http: HttpServer) -> None:
        """Register all routes below ``/v2``."""
        for path in (PREFIX, PREFIX + "/"):
            http.route(METHODS, path, self._keys, max_body_bytes=self._body_bytes)
        self._auth.install(http)
        self._members.install(http)
        self._stats.install(http)


def discovery_service(node: Node, log: Logger, ttl_ns: int, fallback_host: str) -> DiscoveryService:
    """Return the discovery service of a member. The caller installs it."""
    responses = V2Responses(node.position, node.cluster.id)
    return DiscoveryService(
        node.v2,
        responses,
        KeyOperations(node.v2, responses, LongPolls(node.v2, responses, log)),
        ttl_ns=ttl_ns,
        wall_clock=time.time_ns,
        rate_limiter=RateLimiter(
            DISCOVERY_SERVICE_BURST, DISCOVERY_SERVICE_SECONDS_PER_TOKEN, node.timers.time
        ),
        new_token=lambda: secrets.token_hex(16),
        fallback_host=fallback_host,
    )
