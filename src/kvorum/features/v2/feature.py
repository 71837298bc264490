"""The entry point of the v2 API and of the discovery service."""

from typing import Final

from kvorum.api.membership_access import V2Auth
from kvorum.features.host import Host
from kvorum.features.v2 import limits
from kvorum.features.v2.auth import AuthHandlers
from kvorum.features.v2.key_request import is_refresh
from kvorum.features.v2.keys import METHODS, KeyOperations, KeysHandler
from kvorum.features.v2.members import MembersHandler
from kvorum.features.v2.responses import V2Responses
from kvorum.features.v2.stats import StatsHandlers
from kvorum.storage.v2.paths import PREFIX
from kvorum.telemetry.problem_kinds import Kind
lazy from kvorum.features.v2.discovery import DiscoveryService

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
        DiscoveryService(host, responses).install(host.ports.http)


def _install_api(host: Host, auth: V2Auth, responses: V2Responses) -> None:
    node, http, v2 = host.node, host.ports.http, host.node.v2
    max_bytes = node.options.max_request_bytes
    keys = KeysHandler(
        KeyOperations(v2, responses, host.log),
        responses,
        auth.access,
        node.reader.linearizable_read,
        max_bytes + limits.V2_FORM_OVERHEAD_BYTES,
    )
    body_bytes = max_bytes * limits.V2_FORM_FACTOR + limits.V2_FORM_OVERHEAD_BYTES
    for path in (PREFIX, PREFIX + "/"):
        http.route(METHODS, path, keys, max_body_bytes=body_bytes)
    AuthHandlers(responses, auth.credentials, auth.access, node.background_jobs.reads).install(http)
    MembersHandler(responses, auth.membership, node).install(http)
    StatsHandlers(host).install(http)
    node.problems.add_kinds(KINDS)
    node.problems.poll(
        "v2-tree", lambda: "" if v2.is_complete else "no other member has sent its v2 tree yet"
    )
