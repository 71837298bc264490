"""How a member finds the tip of a timeline without listing all of its files, and what it must find there."""

from kvorum.features.archive import names
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import ChangesFile, FullSnapshot
from kvorum.features.archive.planner import NotedTip, TimelineListing
from kvorum.features.archive.stores import ArchiveStore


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


def reaches(listing: TimelineListing, note: NotedTip | None) -> bool:
    """Return whether the noted timeline, or a later one, goes as far as the noted tip.

    The tip's own file need not exist, because it expires once later changes and a snapshot follow it.
    """
    if note is None or listing.tip is None:
        return False
    return listing.timeline >= note.timeline and listing.tip.end.mark.entry >= note.mark.entry


def shows_snapshot(store: ArchiveStore, timeline: str, snapshot: FullSnapshot) -> bool:
    """Return whether a member without data would find this snapshot or a later one. It blocks."""
    listed = names.snapshots_in(store.names(timeline, names.SNAPSHOTS))
    is_listed = any(one.position.mark.entry >= snapshot.position.mark.entry for one in listed)
    return is_listed and timeline in store.folders()
