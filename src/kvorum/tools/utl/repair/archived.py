"""The part of an archive that is provably the history of a member.

The cluster ID proves nothing, because a restored cluster and one that has started empty may have the same. A
mark does: it identifies an entry and all entries before it (``features/archive/names.py``). A timeline counts
if the member's log has one of its marks, or if the member's note of its last upload names it. It counts only
up to the last shared mark if the log contradicts a later one.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import final

from kvorum.features.archive.batches import batches_in
from kvorum.features.archive.catalogue import ArchivedTimeline, Span, Target
from kvorum.features.archive.errors import ArchiveError, DamagedError
from kvorum.features.archive.names import Mark, mark_of
from kvorum.features.archive.restore import replay
from kvorum.raft.types import Entry
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl.archive import open_timelines
from kvorum.tools.utl.backup import warn
from kvorum.tools.utl.repair.database import remove_database
from kvorum.tools.utl.repair.log import SalvagedLog


@final
class OwnTimeline:
    """The snapshots and the changes of a timeline, up to the entry ``last_index``."""

    def __init__(self, timeline: ArchivedTimeline, last_index: int) -> None:
        self.files = timeline.files
        self.last_index = last_index
        self.snapshots = [each for each in timeline.snapshots if each.position.mark.entry <= last_index]
        chained = [each for span in timeline.spans for each in span.changes]
        self._changes = [each for each in chained if each.end.mark.entry <= last_index]
        self.last_revision = max((each.end.revision for each in self._changes), default=0)

    def restore_snapshot(self, path: Path, number: int) -> bool:
        """Create the database of one of ``snapshots``. Returns False, with a warning, if it is damaged."""
        snapshot = self.snapshots[number]
        try:
            replay.restore(self.files, Span([snapshot], []), Target(), path, ProgressLine, warn)
        except ArchiveError as error:
            if not isinstance(error.__context__, DamagedError):
                raise
            warn(str(error.__context__))
            remove_database(path)
            return False
        return True

    def entries(self, first: int, last: int) -> Iterator[Entry]:
        """Yield the entries from ``first`` to ``last`` that the intact files have. They have no terms."""
        names = [
            each.name for each in self._changes if each.end.mark.entry >= first and each.after.entry < last
        ]
        with closing(replay.read_ahead(self.files.read, names)) as bodies:
            for body in bodies:
                try:
                    batches = list(batches_in(body.result()))
                except DamagedError as error:
                    warn(str(error))
                    continue
                for entry in (entry for batch in batches for entry in batch.entries):
                    if first <= entry.index <= last:
                        first = entry.index + 1
                        yield entry


def find_own_timeline(
    url: str, identity_files: Sequence[str], cluster_id: int, log: SalvagedLog, note_file: Path
) -> OwnTimeline:
    """Return the timeline that has the member's newest entries. Raises ArchiveError if it has no timeline."""
    noted, noted_url = Mark(0, ""), ""
    with suppress(OSError, ValueError):
        noted_url, entry, digest = note_file.read_text().rsplit(maxsplit=2)
        noted = Mark(int(entry), digest)
    found: list[tuple[int, OwnTimeline]] = []
    for timeline in open_timelines(url, identity_files, cluster_id):
        marks = {each.end.mark for each in timeline.changes} | {
            each.position.mark for each in timeline.snapshots
        }
        shared, end, is_noted = 0, 0, noted_url.endswith(f"/{timeline.files.name}")
        for mark in sorted(marks):
            own = log.get(mark.entry)
            if own is not None and mark_of(own.index, own.data) != mark:
                end = shared
                break
            if own is not None or mark == noted or (is_noted and mark.entry < noted.entry):
                shared = mark.entry
            end = mark.entry
        if shared:
            found.append((shared, OwnTimeline(timeline, end)))
    if not found:
        raise ArchiveError(
            f"no timeline in {url} shares an entry with this member's log, so it may be another cluster's: "
            "check --archive-url, repair without it, or use `kvorumutl archive restore`"
        )
    return max(found, key=lambda each: each[0])[1]
