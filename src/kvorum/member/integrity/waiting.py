"""What probes, scrapers and systemd get from a member until it serves clients.

A member may wait for days: for its peers, for a quorum or for an operator. After a moment,
its client port answers probes over HTTP/1.1. It closes gRPC connections, so that clients use other members.
"""

import asyncio
import json
from typing import Final, final

from kvorum import ETCD_VERSION
from kvorum.advice.findings import Finding
from kvorum.api.http.version_and_metrics import metrics_response
from kvorum.api.ports import Ports
from kvorum.member.integrity.report import STATUS_PATH, RepairReporter
from kvorum.net.http1.types import (
    NO_SNIFF,
    TEXT_PLAIN,
    HttpRequest,
    HttpResponse,
    error_response,
    json_response,
)
from kvorum.net.tls.expiry.monitor import ExpiryMonitor
from kvorum.runtime.system.systemd import notify_status
from kvorum.telemetry.metrics import Metrics, bind_process
from kvorum.telemetry.problem_kinds import EXPIRY_KINDS

_CHECK_SECONDS: Final = 0.5
_QUIET_CHECKS: Final = 4
"""Looks during which clients wait in the kernel's queue, as in an ordinary start. Looks are counted instead
of seconds, because opening a large database blocks the event loop."""
_CAUSES_AT_ONCE: Final = 8
"""The first cause of a wait is often a passing one, so the log gets the next ones without delay."""
_OK: Final = HttpResponse(200, b"ok\n", (TEXT_PLAIN, NO_SNIFF))
_DETAILS: Final = (
    "The member's log has the details, such as paths and addresses. `kvorumctl doctor` examines the whole"
    " cluster. Reload this page when the member serves clients."
)


@final
class Waiting:
    """Answers at the ports from its creation until ``end``."""

    def __init__(self, ports: Ports, report: RepairReporter, expiry: ExpiryMonitor) -> None:
        self._ports: Final = ports
        self._report: Final = report
        self._metrics: Final = Metrics()
        self._told = ""
        """The status that systemd has."""
        report.problems.causes_at_once = _CAUSES_AT_ONCE
        bind_process(self._metrics)
        report.bind(self._metrics)
        expiry.bind(self._metrics)
        self._metrics.bind("etcd_server_has_leader", lambda: 0)
        self._metrics.bind("kvorum_problem", report.problems.gauges)
        for server in ports.for_clients:
            server.route("GET", STATUS_PATH, report.answer)
        self._fallbacks: Final = {server: server.router.fallback for server in ports.probed}
        for server in ports.probed:
            server.router.fallback = self._answer_client if server in ports.for_clients else self._answer
        self._timer = asyncio.get_running_loop().call_later(_CHECK_SECONDS, self._check, 1)

    def end(self) -> None:
        """Leave the ports to the node, because the member serves clients now or stops."""
        self._timer.cancel()
        for server, fallback in self._fallbacks.items():
            server.router.fallback = fallback
        self._tell("")

    def _check(self, count: int) -> None:
        self._timer = asyncio.get_running_loop().call_later(_CHECK_SECONDS, self._check, count + 1)
        if count == _QUIET_CHECKS:
            self._ports.serve_only_probes()
        if count >= _QUIET_CHECKS:
            self._tell(": ".join(filter(None, (self._summary(), self._report.waits_for))))

    def _tell(self, status: str) -> None:
        if status != self._told and notify_status(status):
            self._told = status

    def _summary(self) -> str:
        """Return what the member waits for, in words that any caller may see."""
        node = self._report.node
        usual = "The member waits for a quorum" if node and not node.position.leader else "The member starts"
        return "; ".join(f"{one.summary} (problem {one.kind})" for one in self._problems()) or usual

    def _problems(self) -> list[Finding]:
        return [one for one in self._report.problems.current() if one.kind not in EXPIRY_KINDS]

    def _answer_client(self, request: HttpRequest) -> HttpResponse:
        """Answer at the console's addresses with a line for the cause, and paragraphs for the remedies.

        That is only what ``/self-repair`` tells any caller at the same ports. A port for metrics has neither.
        """
        if request.path != "/" and not request.path.startswith("/console"):
            return self._answer(request)
        problems = self._problems()
        causes = [one.obstacle.meaning.format("another member") for one in problems if one.obstacle]
        headline = ": ".join((self._summary(), *causes))
        return error_response(503, "\n\n".join((f"{headline}.", *(one.advice for one in problems), _DETAILS)))

    def _answer(self, request: HttpRequest) -> HttpResponse:
        """Answer a request that has no route yet. Once there is a node, it answers the probes itself."""
        path = request.path
        if path == "/metrics":
            return metrics_response(request, self._metrics.render())
        # A restart would not help the member, and its stop costs the cluster no vote.
        if path in ("/livez", "/livez/serializable_read", "/stopz"):
            return _OK
        if path == "/version":
            node = self._report.node
            agreed = (node and node.cluster.version) or "not_decided"
            storage = node.cluster.storage_version if node else "unknown"
            return json_response({"etcdserver": ETCD_VERSION, "etcdcluster": agreed, "storage": storage})
        if path != "/health":
            return error_response(503, self._summary())
        # Charts for etcd use this query as the liveness probe.
        is_alive = request.query().get("serializable") == ["true"]
        health = (
            {"health": "true", "reason": ""} if is_alive else {"health": "false", "reason": self._summary()}
        )
        text = json.dumps(health, separators=(",", ":"))
        return HttpResponse(200, text.encode(), (TEXT_PLAIN,)) if is_alive else error_response(503, text)
