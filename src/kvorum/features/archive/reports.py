"""What the log, the metrics and ``doctor`` say when the archive fails."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final, final

from kvorum.features.archive.names import Position
from kvorum.features.archive.planner import Work
from kvorum.telemetry.problems import Problems

_LOSS_SECONDS: Final = 3600.0
"""How long a gap, a new timeline or damage stays a problem. It cannot be undone, but deserves an alert."""


@final
class FailureReports:
    """Turns the planner's failures into problems of the member."""

    def __init__(self, problems: Problems) -> None:
        self._problems: Final = problems
        self._ends: Final[dict[str, float]] = {}
        self._is_clear = False
        self._unsaved: Final[dict[Path, str]] = {}

    def show(self, failures: Mapping[Work, str], now: float) -> None:
        """Report these failures, and clear all others."""
        was_clear, self._is_clear = self._is_clear, not failures
        for job in Work if failures or not was_clear else ():
            kind = f"archive-{job.value}"
            work = (Work.CHANGES if job is Work.LISTING else job).value
            if job in failures:
                line = "cannot write the archive; retrying"
                self._problems.report(kind, failures[job], line=line, work=work)
            else:
                self._problems.clear(kind, line="the archive works again", work=work)
        for kind in [kind for kind, end in self._ends.items() if now >= end]:
            del self._ends[kind]
            self._problems.clear(kind)

    def missing_changes(self, cause: str) -> None:
        """Report that a listing lacks changes that were in the archive. An empty cause ends the report."""
        if cause or "archive-missing" not in self._ends:
            self._problems.update("archive-missing", cause)

    def missing_snapshot(self, cause: str, now: float) -> None:
        """Report that a listing lacks the snapshot that the member has just uploaded."""
        self._report_loss("archive-missing", cause, now)

    def note(self, path: Path, error: Exception | None) -> None:
        """Report that one of the member's own files cannot be written, or that it has been."""
        if error is None:
            self._unsaved.pop(path, None)
        else:
            reason = error.strerror if isinstance(error, OSError) else None
            self._unsaved[path] = f"cannot write {path}: {reason.lower() if reason else error}"
        self._problems.update("archive-note", "; ".join(self._unsaved.values()))

    def gap(self, after: Position, now: float) -> None:
        """Report that the member has continued its timeline after a gap."""
        cause = f"no member has kept the changes after {after}"
        line = "the archive has a gap: no member has kept the entries"
        self._report_loss("archive-gap", cause, now, line, after=str(after))

    def new_timeline(self, former: str, now: float) -> None:
        """Report that the member could not continue the timeline that it had written to."""
        reason = "is gone, or does not end with this cluster's entries"
        line = f"began a new timeline: the last one {reason}"
        self._report_loss("archive-history", f"{former} {reason}", now, line)

    def damage(self, cause: object, now: float) -> None:
        """Report that a snapshot that the member was about to rely on is damaged."""
        self._report_loss("archive-damage", cause, now)

    def _report_loss(self, kind: str, cause: object, now: float, line: str = "", **fields: str) -> None:
        self._ends[kind] = now + _LOSS_SECONDS
        self._problems.report(kind, cause, None, line=line, **fields)
