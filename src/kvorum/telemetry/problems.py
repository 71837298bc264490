"""The failures that last on a member, such as a background job that does not succeed.

A log line alone scrolls away, and a counter does not say whether the failure is over. So a job reports its
failure here, with the current cause, and clears it after its next success. The log, the metric
``kvorum_problem``, the alert ``KvorumProblem`` and ``kvorumctl doctor`` all read this one list.
"""

import time
from collections.abc import Callable, Mapping
from typing import Final, final

from kvorum.advice.findings import Finding, Level
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problem_kinds import DELETED_FILES, KINDS, Kind

_LOG_SECONDS: Final = 10.0
"""The least time between two lines about one problem, because a cause may differ at each attempt."""
_AFTER_DELETION: Final = f"Solve the problem {DELETED_FILES} first, because it is the likely cause."
"""Most background jobs need the data directory, and their own advice would blame a disk or the archive."""


@final
class Problems:
    """The current problems of one member. Only the thread of the event loop may call the methods."""

    def __init__(self, log: Logger, clock: Callable[[], float] = time.monotonic) -> None:
        self._log: Final = log
        self.now: Final = clock
        self.causes_at_once = 1
        """How many different causes of a problem the log gets without delay."""
        self._kinds: Final = dict(KINDS)
        self._causes: Final[dict[str, set[str]]] = {}
        self._by_kind: Final[dict[str, Finding | None]] = {}
        self._logged: Final[dict[str, tuple[str, float]]] = {}
        """The last cause and advice of each current problem that the log has, and when it was written."""
        self._polled: Final[dict[str, list[Callable[[], str]]]] = {}

    def add_kinds(self, kinds: Mapping[str, Kind]) -> None:
        self._kinds.update(kinds)

    def report(
        self,
        kind: str,
        cause: object,
        variant: Kind | None = None,
        *,
        wait: Finding | None = None,
        line: str = "",
        **fields: object,
    ) -> None:
        """Record a problem, or its new cause. The log gets ``line``, or else the summary, with ``fields``.

        ``variant`` replaces the kind's texts and urgency, if they depend on the member's state. ``wait``
        replaces the advice with its remedies.
        """
        summary, advice, is_urgent = variant or self._kinds[kind]
        if not is_urgent and self._by_kind.get(DELETED_FILES):
            advice, wait = _AFTER_DELETION, None
        now, known, text = self.now(), self._by_kind.get(kind), str(cause)
        level: Level = "action" if is_urgent else "warning"
        found = Finding(level, kind, "", summary, text, advice, since=known.since if known else now)
        if wait is not None and wait.obstacle is not None:
            advice, fields["obstacle"] = wait.advice, wait.obstacle.name
            found = found._replace(advice=advice, obstacle=wait.obstacle, remedies=wait.remedies)
        self._by_kind[kind] = found
        logged, causes = self._logged.get(kind), self._causes.setdefault(kind, set())
        said = f"{text} {advice}"
        if is_early := said not in causes and len(causes) < self.causes_at_once:
            causes.add(said)
        if logged is None or is_early or (logged[0] != said and now - logged[1] >= _LOG_SECONDS):
            self._logged[kind] = said, now
            self._log.warn(line or summary, {**fields, "problem": kind, "error": text, "advice": advice})

    def clear(self, kind: str, *, line: str = "a problem has ended", **fields: object) -> None:
        """Record that a kind of problem does not exist now. The log gets ``line`` if it did."""
        self._by_kind[kind] = None
        self._causes.pop(kind, None)
        if self._logged.pop(kind, None):
            self._log.info(line, {**fields, "problem": kind})

    def update(self, kind: str, cause: str) -> None:
        """Report a problem, or clear it if the cause is empty."""
        if cause:
            self.report(kind, cause)
        else:
            self.clear(kind)

    def poll(self, kind: str, cause: Callable[[], str]) -> None:
        """Add a source for a part that cannot report, because it is older than the node or has a thread.

        ``cause`` returns an empty text while the part works. A kind may have several sources.
        """
        self._polled.setdefault(kind, []).append(cause)

    def update_polled(self) -> None:
        """Report or clear each kind that has sources."""
        for kind, sources in self._polled.items():
            causes = [cause for source in sources if (cause := source())]
            if causes or kind not in self._by_kind or self._by_kind[kind] is not None:
                self.update(kind, "; ".join(dict.fromkeys(causes)))

    def current(self) -> list[Finding]:
        """Return the problems that have not ended."""
        return [problem for problem in self._by_kind.values() if problem is not None]

    def gauges(self) -> dict[tuple[str, ...], float]:
        """Return the values of ``kvorum_problem``: 1 for each current kind, and 0 for a cleared one."""
        return {(kind,): int(problem is not None) for kind, problem in self._by_kind.items()}
