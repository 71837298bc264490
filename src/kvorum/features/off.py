"""What a member still serves for a feature that is off, so that tools, dashboards and peers find it."""

from kvorum.api.gate import OWN_SERVICES
from kvorum.features.host import Host
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.audit_pb2 import AuditSearchRequest, AuditSearchResponse
from kvorum.server.maintenance.notes import serve_note


def install(host: Host) -> None:
    if not host.config.audit_log:
        _audit(host)
    if not host.config.has_maintenance:
        _maintenance(host)
    if not host.config.rate_limits:
        _bind_zeros(host, "kvorum_rate_limited_requests_total", "user", "certificate", "address")


def _audit(host: Host) -> None:
    def search(call: UnaryCall, body: bytes) -> None:
        parse_small(AuditSearchRequest, body)
        call.reply(AuditSearchResponse(enabled=False).SerializeToString())

    host.ports.grpc.unary(OWN_SERVICES + "Audit/Search", search)
    host.metrics.bind("kvorum_audit_lost_lines_total", lambda: 0)


def _maintenance(host: Host) -> None:
    serve_note(host.ports.peer_http, host.node, lambda: 0, stays_learner=host.config.stays_learner)
    for name in ("kvorum_care_actions_total", "kvorum_care_failures_total"):
        _bind_zeros(
            host, name, "defragment", "disarm_nospace", "promote_learner", "remove_member", "take_leadership"
        )


def _bind_zeros(host: Host, name: str, *labels: str) -> None:
    host.metrics.bind(name, lambda: {(label,): 0 for label in labels})
