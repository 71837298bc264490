"""How a member finds the tip of a timeline, without listing all of its files."""

from kvorum.archive import names
from kvorum.archive.files import TimelineFiles
from kvorum.archive.names import ChangesFile
from kvorum.archive.planner import TimelineListing


def list_from(files: TimelineFiles, known: ChangesFile | None) -> TimelineListing:
    """List a timeline from its known tip on, or from its last snapshot on if that tip is gone. It blocks."""
    listed = files.names(names.changes_from(known.end.time_ms) if known else names.SNAPSHOTS)
    if known is None or known.name not in listed:
        for snapshot in [*names.snapshots_in(listed)[-1:], None]:
            listed = files.names(names.changes_from(snapshot.position.time_ms) if snapshot else names.CHANGES)
            if any(name.startswith(names.CHANGES) for name in listed):
                break
    changes = names.changes_in(listed)
    tip = max(changes, key=lambda each: (each.end.mark.entry, each == known), default=None)
    return TimelineListing(files.name, tip, names.snapshots_in(listed))
