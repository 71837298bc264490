"""What the log, the metrics and ``doctor`` say when the archive fails."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final, final

from kvorum.base.procedures import restore_backup
from kvorum.features.archive.names import Position
from kvorum.features.archive.planner import Work
from kvorum.telemetry.problem_kinds import RETRIES, Kind, urgent
from kvorum.telemetry.problems import Problems

KINDS: Final = {
    "archive-changes": Kind(
        "Changes cannot be written to the archive",
        "If the archive's storage is full, enlarge it. A shorter --archive-retention or kvorumutl archive"
        f" prune also frees space, but the moments that they delete can no longer be restored. {RETRIES}",
    ),
    "archive-clock": Kind(
        "A step of the clock cannot be recorded in the archive",
        f"Until it is, a restore to a time does not know of that step. {RETRIES}",
    ),
    "archive-damage": Kind(
        "A full snapshot in the archive is damaged",
        "The member keeps the snapshot before it. Run kvorumutl archive verify, and check the archive's "
        "storage.",
    ),
    "archive-disk": Kind(
        "The archive is on the member's own disk",
        "The loss of that disk would take the archive too. Mount another disk there, or use object storage "
        "in --archive-url.",
    ),
    "archive-empty-start": urgent(
        "The cluster has started empty, beside an archive with earlier data",
        "First check --data-dir and that the volumes are mounted, because their files may be newer. If the"
        " empty start was intended, delete the file archive-empty-start in each member's data directory. Only"
        f" if the cluster has lost its disks, save a snapshot, and restore the archive. {restore_backup()}",
    ),
    "archive-gap": Kind(
        "The archive has a gap",
        "The moments up to the next full snapshot cannot be restored; kvorumutl archive list shows them. A "
        "larger --memory-budget-bytes lets members outlast a longer outage of the archive's storage.",
    ),
    "archive-hash": Kind(
        "Hashes of the data do not reach the archive",
        "A restore is not affected, but kvorumutl archive verify --restore cannot check the newer changes. "
        f"{RETRIES}",
    ),
    "archive-history": Kind(
        "The archive has begun a new timeline",
        "Check with kvorumutl archive list that no files were deleted, and that no member was started from "
        "an old copy of its disk.",
    ),
    "archive-listing": Kind(
        "The archive cannot be reached",
        f"Check the archive's storage, its address and the credentials. {RETRIES}",
    ),
    "archive-missing": Kind(
        "The archive lacks files that were uploaded to it",
        "Check that its disk is mounted, that no person or lifecycle rule deletes files, and that the storage"
        " lists all files that it has accepted. kvorumutl archive list shows what can still be restored. If"
        " the files are lost, the cluster begins a new timeline by itself.",
    ),
    "archive-note": Kind(
        "The member cannot save its notes on the archive in its data directory",
        "Check the member's own disk and the file that the cause names. Uploads continue, but after a restart"
        f" the member may report a wrong lag or begin a new timeline. {RETRIES}",
    ),
    "archive-recipient": Kind(
        "The member uploads nothing, because it would not encrypt as the archive requires",
        "Restart it with the --archive-recipient of the other members, which upload meanwhile. To stop"
        " encrypting, give all members another --archive-url.",
    ),
    "archive-retention": Kind(
        "Expired files cannot be removed from the archive",
        f"Let the member delete files, or set --archive-retention to 0 to keep them all. {RETRIES}",
    ),
    "archive-snapshot": Kind(
        "Full snapshots do not reach the archive",
        "Until one does, nothing expires and a restore takes longer each day. A snapshot needs space in the "
        f"archive, and for a copy of the database on the member's disk. {RETRIES}",
    ),
}

_LOSS_SECONDS: Final = 3600.0
"""How long a gap, a new timeline or damage stays a problem. It cannot be undone, but deserves an alert."""


@final
class FailureReports:
    """Turns the planner's failures into problems of the member."""

    def __init__(self, problems: Problems) -> None:
        problems.add_kinds(KINDS)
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

    def note(self, path: Path, error: Exception | None) -> None:
        """Report that one of the member's own files cannot be written, or that it has been."""
        if error is None:
            self._unsaved.pop(path, None)
        else:
            reason = error.strerror if isinstance(error, OSError) else None
            self._unsaved[path] = f"cannot write {path}: {reason.lower() if reason else error}"
        self._problems.update("archive-note", "; ".join(self._unsaved.values()))

    def gap(self, after: Position, now: float) -> None:
        cause = f"no member has kept the changes after {after}"
        line = "the archive has a gap: no member has kept the entries"
        self.report_loss("archive-gap", cause, now, line, after=str(after))

    def new_timeline(self, former: str, now: float) -> None:
        """Report that the member could not continue the timeline that it had written to."""
        reason = "is gone, or does not end with this cluster's entries"
        line = f"began a new timeline: the last one {reason}"
        self.report_loss("archive-history", f"{former} {reason}", now, line)

    def report_loss(self, kind: str, cause: object, now: float, line: str = "", **fields: str) -> None:
        """Report what cannot be undone, such as a snapshot that is missing or damaged, for a while."""
        self._ends[kind] = now + _LOSS_SECONDS
        self._problems.report(kind, cause, None, wait=None, line=line, **fields)
