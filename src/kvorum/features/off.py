"""What a member still serves for a feature that is off, so that tools, dashboards and peers find it.

The metrics here exist in both cases. A feature that is on binds them to its own values.
"""

from typing import Final

from kvorum.api.gate import OWN_SERVICES
from kvorum.features.host import Host
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.audit_pb2 import AuditSearchRequest, AuditSearchResponse
from kvorum.server.maintenance.notes import serve_note
from kvorum.telemetry.metrics import COUNTER, Metric

LOST_AUDIT_LINES: Final = Metric(
    "kvorum_audit_lost_lines_total", COUNTER, "Lines that are missing in the audit log.", since=""
)
MAINTENANCE_ACTIONS: Final = Metric(
    "kvorum_care_actions_total", COUNTER, "Completed actions of automatic maintenance.", ("action",), since=""
)
MAINTENANCE_FAILURES: Final = Metric(
    "kvorum_care_failures_total", COUNTER, "Failed actions of automatic maintenance.", ("action",), since=""
)
RATE_LIMITED: Final = Metric(
    "kvorum_rate_limited_requests_total",
    COUNTER,
    "Requests that --rate-limits has refused, by the kind of the limit.",
    ("kind",),
    since="",
)


def install(host: Host) -> None:
    if not host.config.audit_log:
        host.ports.grpc.unary(OWN_SERVICES + "Audit/Search", _search_audit_log)
        host.metrics.bind(LOST_AUDIT_LINES, lambda: 0)
    if not host.config.has_maintenance:
        serve_note(host.ports.peer_http, host.node, lambda: 0, stays_learner=host.config.stays_learner)
        actions = ("defragment", "disarm_nospace", "promote_learner", "remove_member", "take_leadership")
        _bind_zeros(host, MAINTENANCE_ACTIONS, *actions)
        _bind_zeros(host, MAINTENANCE_FAILURES, *actions)
    if not host.config.rate_limits:
        _bind_zeros(host, RATE_LIMITED, "user", "certificate", "address")


def _search_audit_log(call: UnaryCall, body: bytes) -> None:
    parse_small(AuditSearchRequest, body)
    call.reply(AuditSearchResponse(enabled=False).SerializeToString())


def _bind_zeros(host: Host, metric: Metric, *labels: str) -> None:
    host.metrics.bind(metric, lambda: {(label,): 0 for label in labels})
