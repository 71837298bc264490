"""The health endpoints: ``/health`` for older probes, ``/livez`` and ``/readyz`` for Kubernetes.

``/livez`` fails if the process should be restarted: a local read fails. ``/readyz`` fails if the member
should get no traffic: it is corrupt, has no quorum, or is a learner. ``/health`` also checks alarms and the
leader. Source: etcd ``etcdhttp/health.go`` (3.6; texts of ``/health`` as in 3.5.1 ``etcdhttp/metrics.go``).

``/stopz`` is Kvorum's own. It fails while the cluster would lose its quorum without this member.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.errors import EtcdError
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import NO_SNIFF, TEXT_PLAIN, HttpRequest, HttpResponse, error_response
from kvorum.telemetry.logging import Logger

NOSPACE: Final = "NOSPACE"
CORRUPT: Final = "CORRUPT"

SUCCESS: Final = "success"
ERROR: Final = "error"

_STOP_POLL_SECONDS: Final = 0.1
_NEEDED: Final = "the other connected members have no quorum without this one"


class HealthView(Protocol):
    """The member's state that the checks read. Reads raise EtcdError if they fail."""

    @property
    def request_timeout_seconds(self) -> float:
        """The timeout of a read (etcd ``ReqTimeout``)."""

    def has_leader(self) -> bool:
        """Return whether this member knows a leader."""

    def is_learner(self) -> bool:
        """Return whether this member is a learner."""

    def is_needed(self) -> bool:
        """Return whether the cluster has a quorum now, and would lose it if this member stopped."""

    def set_terminating(self, is_terminating: bool) -> None:
        """Tell the other members whether this one only waits for its turn to stop."""

    def has_staying_peer(self) -> bool:
        """Return whether another voter is connected, and is not terminating."""

    def alarms(self) -> Sequence[str]:
        """Return the names of raised alarms, one for each type: ``NOSPACE``, ``CORRUPT``."""

    def serializable_read(self) -> None:
        """Read one key of this member's store."""

    async def linearizable_read(self) -> None:
        """Read one key after a quorum has confirmed the commit index."""


type Check = Callable[[], Awaitable[None]]


@final
class HealthHandlers:
    def __init__(self, view: HealthView, logger: Logger, refusal: Callable[[], str] = str) -> None:
        """``refusal`` returns why the member takes no part in writes, which may explain a lost leader."""
        self._refusal: Final = refusal
        self._view: Final = view
        self._logger: Final = logger
        self._terminating_waits = 0
        self.successes = 0
        self.failures = 0
        self.last_result: Final[dict[tuple[str, str], int]] = {}
        """By (name, type), the labels of ``etcd_server_healthcheck``."""
        self.results: Final[dict[tuple[str, str, str], int]] = {}
        """By (name, status, type), the labels of ``etcd_server_healthchecks_total``."""

    def install(self, http: HttpServer) -> None:
        http.route("GET", "/health", self.health)
        http.route("GET", "/stopz", self.stopz)
        self._install_checks(http, "livez", {"serializable_read": self._serializable_read})
        self._install_checks(
            http,
            "readyz",
            {
                "data_corruption": self._no_corruption,
                "serializable_read": self._serializable_read,
                "linearizable_read": self._linearizable_read,
                "non_learner": self._non_learner,
            },
        )

    async def health(self, request: HttpRequest) -> HttpResponse:
        """Answer ``/health``.

        The parameter ``exclude`` names alarms to ignore. With ``serializable=true``, only this member is
        checked.
        """
        query = request.query()
        serializable = query.get("serializable", [""])[0] == "true"
        reason = await self.find_fault(set(query.get("exclude", ())), serializable=serializable)
        if not reason:
            self.successes += 1
            return HttpResponse(200, b'{"health":"true","reason":""}', (TEXT_PLAIN,))
        text = json.dumps({"health": "false", "reason": reason}, separators=(",", ":"), ensure_ascii=False)
        self.failures += 1
        self._logger.warn("/health error", output=text, status_code=503)
        return error_response(503, text)

    async def find_fault(self, excluded: set[str], *, serializable: bool) -> str:
        """Return what is wrong, in etcd's words, or an empty text."""
        if not serializable and (refusal := self._refusal()):
            return refusal
        for alarm in self._view.alarms():
            if alarm not in excluded:
                self._logger.warn("serving /health false due to an alarm", alarm=alarm)
                return f"ALARM {alarm if alarm in (NOSPACE, CORRUPT) else 'UNKNOWN'}"
        if not serializable and not self._view.has_leader():
            self._logger.warn("serving /health false; no leader")
            return "RAFT NO LEADER"
        try:
            await (self._serializable_read() if serializable else self._linearizable_read())
        except _CheckError as error:
            self._logger.warn("serving /health false; Range fails", error=error)
            return f"RANGE ERROR:{error}"
        return ""

    async def stopz(self, request: HttpRequest) -> HttpResponse:
        """Answer ``/stopz``, which stops nothing itself.

        With ``wait=SECONDS``, the response is delayed until the member can stop, because a ``preStop`` hook
        of Kubernetes sends one request and does not retry. With ``terminating=true``, the member will be
        stopped in any case. If that holds for all connected voters, no wait can save the quorum.
        """
        wait = request.query().get("wait", ["0"])[0]
        if not (wait.isascii() and wait.isdigit() and float(wait) <= limits.STOP_WAIT_SECONDS):
            return error_response(400, f"wait must be a number of seconds up to {limits.STOP_WAIT_SECONDS}")
        if self._view.is_needed() and float(wait):
            self._logger.warn("delaying the response to /stopz", reason=_NEEDED, timeout=f"{float(wait):g}s")
        try:
            async with asyncio.timeout(float(wait)):
                await self._wait_for_turn(is_terminating=request.query().get("terminating") == ["true"])
        except TimeoutError:
            return error_response(503, _NEEDED)
        return HttpResponse(200, b"ok\n", (TEXT_PLAIN, NO_SNIFF))

    async def _wait_for_turn(self, *, is_terminating: bool) -> None:
        view = self._view
        self._terminating_waits += is_terminating
        view.set_terminating(self._terminating_waits > 0)
        try:
            while view.is_needed():
                if is_terminating and not view.has_staying_peer():
                    self._logger.warn("all connected members are terminating; giving up the quorum")
                    return
                await asyncio.sleep(_STOP_POLL_SECONDS)  # no event announces a connection
        finally:
            self._terminating_waits -= is_terminating
            view.set_terminating(self._terminating_waits > 0)

    # --- livez, readyz --------------------------------------------------------------------------------------

    def _install_checks(self, http: HttpServer, kind: str, checks: Mapping[str, Check]) -> None:
        async def all_checks(request: HttpRequest) -> HttpResponse:
            excluded = {name for name in request.query().get("exclude", ()) if name}
            unknown = sorted(excluded.difference(checks))
            if unknown:
                quoted = ",".join(f'"{name}"' for name in unknown)
                self._logger.warn("some health checks cannot be excluded", missing_health_checks=quoted)
            chosen = {name: check for name, check in checks.items() if name not in excluded}
            return await self._run(request, kind, chosen)

        http.route("GET", f"/{kind}", all_checks)
        for name, check in checks.items():
            http.route("GET", f"/{kind}/{name}", partial(self._run, kind=kind, checks={name: check}))

    async def _run(self, request: HttpRequest, kind: str, checks: Mapping[str, Check]) -> HttpResponse:
        lines: list[str] = []
        failed = False
        for name, check in checks.items():
            try:
                await check()
            except _CheckError as error:
                failed = True
                lines.append(f"[-]{name} failed: {error}\n")
                self._record(kind, name, ERROR)
            else:
                lines.append(f"[+]{name} ok\n")
                self._record(kind, name, SUCCESS)
        reason = "".join(lines)
        if failed:
            self._logger.error("Health check error", path=request.path, reason=reason, status_code=503)
            return error_response(503, reason)
        text = reason + "ok\n" if "verbose" in request.query() else "ok\n"
        return HttpResponse(200, text.encode(), (TEXT_PLAIN, NO_SNIFF))

    def _record(self, kind: str, name: str, status: str) -> None:
        self.last_result[name, kind] = 1 if status == SUCCESS else 0
        key = (name, status, kind)
        self.results[key] = self.results.get(key, 0) + 1

    # --- the checks ---------------------------------------------------------------------------------------

    async def _serializable_read(self) -> None:
        try:
            self._view.serializable_read()
        except EtcdError as error:
            raise _CheckError(error.message) from None

    async def _linearizable_read(self) -> None:
        try:
            async with asyncio.timeout(self._view.request_timeout_seconds):
                await self._view.linearizable_read()
        except EtcdError as error:
            raise _CheckError(error.message) from None
        except TimeoutError:
            raise _CheckError("context deadline exceeded") from None

    async def _no_corruption(self) -> None:
        if CORRUPT in self._view.alarms():
            raise _CheckError(f"alarm activated: {CORRUPT}")

    async def _non_learner(self) -> None:
        if self._view.is_learner():
            raise _CheckError("not supported for learner")


class _CheckError(Exception):
    """A failed check. The probe sees the text."""
