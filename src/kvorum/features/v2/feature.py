"""The entry point of the v2 API and of the discovery service."""

import secrets
import time
from typing import Final

from kvorum.api.membership_access import V2Auth
from kvorum.features.host import Host
from kvorum.features.v2 import limits
from kvorum.features.v2.auth import AuthHandlers
from kvorum.features.v2.key_request import is_refresh
from kvorum.features.v2.keys import METHODS, KeyOperations, KeysHandler
from kvorum.features.v2.long_polls import LongPolls
from kvorum.features.v2.members import MembersHandler
from kvorum.features.v2.responses import V2Responses
from kvorum.features.v2.stats import StatsHandlers
from kvorum.storage.v2.paths import PREFIX
from kvorum.telemetry.problem_kinds import Kind
lazy from kvorum.features.v2.discovery import DiscoveryService, RateLimiter

__all__ = ["install", "is_refresh"]

KINDS: Final = {
    "v2-tree": Kind(
        "The member has missed v2 writes, so it refuses requests for v2 keys",
        "Start the members that are down. etcd 3.5 and older cannot send their v2 tree, so if no member of "
        "Kvorum has it, the refusals last until they are replaced.",
    ),
}


def install(host: Host, auth: V2Auth) -> None:
    config, node = host.config, host.node
    responses = V2Responses(node.position, node.cluster.id)
    if config.enable_v2:
        _install_api(host, auth, responses)
    if config.enable_discovery_service:
        DiscoveryService(
            node.v2,
            responses,
            KeyOperations(node.v2, responses, LongPolls(node.v2, responses, host.log)),
            ttl_ns=config.discovery_service_ttl,
            wall_clock=time.time_ns,
            rate_limiter=RateLimiter(
                limits.DISCOVERY_SERVICE_BURST, limits.DISCOVERY_SERVICE_SECONDS_PER_TOKEN, node.timers.time
            ),
            new_token=lambda: secrets.token_hex(16),
            fallback_host=config.advertise_client_urls[0].address,
        ).install(host.ports.http)


def _install_api(host: Host, auth: V2Auth, responses: V2Responses) -> None:
    node, http, v2 = host.node, host.ports.http, host.node.v2
    max_bytes = node.options.max_request_bytes
    keys = KeysHandler(
        KeyOperations(v2, responses, LongPolls(v2, responses, host.log)),
        responses,
        auth.access,
        node.reader.linearizable_read,
        time.time_ns,
        max_bytes + limits.V2_FORM_OVERHEAD_BYTES,
    )
    body_bytes = max_bytes * limits.V2_FORM_FACTOR + limits.V2_FORM_OVERHEAD_BYTES
    for path in (PREFIX, PREFIX + "/"):
        http.route(METHODS, path, keys, max_body_bytes=body_bytes)
    AuthHandlers(responses, auth.credentials, auth.access, node.background_jobs.reads).install(http)
    MembersHandler(
        responses, auth.membership, node.cluster, node.reconfigure, lambda: node.position.leader
    ).install(http)
    StatsHandlers(
        node.position, v2, node.cluster, host.peers.metrics, host.config.name, time.time_ns, node.timers.time
    ).install(http)
    node.problems.add_kinds(KINDS)
    node.problems.poll(
        "v2-tree", lambda: "" if v2.is_complete else "no other member has sent its v2 tree yet"
    )
