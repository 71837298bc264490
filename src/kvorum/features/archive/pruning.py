"""What ``kvorumutl archive prune`` deletes: the expired beginning of a timeline, or a timeline that is named.

Files expire by the members' rule (``retention.py``). A listing cannot show whether a cluster still runs,
because an idle one uploads nothing. Neither can it prove that a later timeline has the data of an earlier
one. So a timeline never expires as a whole.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import batched
from math import inf
from typing import Final, NamedTuple

from kvorum.features.archive import names, snapshots
from kvorum.features.archive.catalogue import ArchivedTimeline
from kvorum.features.archive.errors import ArchiveError, DamagedError
from kvorum.features.archive.names import FullSnapshot
from kvorum.features.archive.restore.replay import BeginStep, read_ahead
from kvorum.features.archive.retention import seconds_left

_DELETED_AT_ONCE: Final = 1000
"""S3's limit for one request."""


class Pruning(NamedTuple):
    """The files of one timeline that are to be deleted."""

    timeline: ArchivedTimeline
    unneeded: list[str]
    problems: list[str]
    """A sentence for each damaged snapshot, because of which earlier files stay."""
    lacks_snapshots: bool = False
    """Whether files that are old enough stay, because too few snapshots follow them."""

    @property
    def rest(self) -> ArchivedTimeline:
        """The timeline without these files."""
        unneeded = set(self.unneeded)
        return ArchivedTimeline(
            self.timeline.files, [each for each in self.timeline.listed if each not in unneeded]
        )


def expired(
    timeline: ArchivedTimeline, now_ms: int, retention_ms: int, interval: float, step: BeginStep
) -> Pruning:
    """Return what only moments before the retention period need. Raises ArchiveError.

    The snapshot that becomes the first is read, because a restore can no longer use an earlier one instead.
    """
    old = list(_old_snapshots(timeline, now_ms, retention_ms, interval))
    first = (old or timeline.snapshots)[:1]
    by_age = next(_old_snapshots(timeline, now_ms, retention_ms, inf), None)
    lacks_snapshots = by_age is not None and by_age.position.mark.entry > first[0].position.mark.entry
    problems = []
    for snapshot in old:
        unneeded = names.ending_before(timeline.listed, snapshot.position.mark.entry)
        if not unneeded:
            break
        try:
            _check(timeline, snapshot, step)
        except DamagedError as error:
            problems.append(f"{error}, so the files before this snapshot stay")
        else:
            return Pruning(timeline, unneeded, problems, lacks_snapshots)
    return Pruning(timeline, [], problems, lacks_snapshots)


def _old_snapshots(
    timeline: ArchivedTimeline, now_ms: int, retention_ms: int, interval: float
) -> Iterator[FullSnapshot]:
    """Yield the snapshots from which the whole retention period can be restored, newest first."""
    if timeline.end is None or not timeline.snapshots:
        return
    # This machine's clock may be ahead, so only changes after the last snapshot show that time has passed.
    last_ms = max(each.position.time_ms for each in timeline.snapshots)
    since_last = min(max(0, timeline.end.time_ms - last_ms) / 1000, interval)
    for snapshot, left in seconds_left(timeline.snapshots, now_ms, retention_ms / 1000, interval, since_last):
        entry = snapshot.position.mark.entry
        around = (span for span in timeline.spans if span.start.mark.entry < entry <= span.end.mark.entry)
        if left <= 0 and all(snapshot in span.snapshots for span in around):
            yield snapshot


def _check(timeline: ArchivedTimeline, snapshot: FullSnapshot, step: BeginStep) -> None:
    blocks = [snapshot.block(number) for number in range(snapshots.describe(timeline.files, snapshot).blocks)]
    with (
        step("Checking the oldest snapshot that stays", len(blocks), str) as progress,
        closing(read_ahead(timeline.files.check, blocks)) as checks,
    ):
        for check in checks:
            check.result()
            progress.add()


def objections(
    timeline: ArchivedTimeline, others: Sequence[ArchivedTimeline], now_ms: int, retention_ms: int
) -> list[str]:
    """Return the reasons against deleting a whole timeline. ``others`` are the timelines that stay."""
    end = timeline.end
    if end is None:
        return []
    positions = [*(each.position for each in timeline.snapshots), *(each.end for each in timeline.changes)]
    last_ms = max(each.time_ms for each in sorted(positions, key=lambda each: each.mark.entry)[-2:])
    later = [each for each in others if each.end is not None and each.end.time_ms > last_ms]
    newest_ms = max((each.end.time_ms for each in later if each.end is not None), default=last_ms)
    reasons = []
    if not later:
        reasons.append("no other timeline has later changes, so its cluster may still be running")
    elif last_ms > min(now_ms, newest_ms) - retention_ms:
        reasons.append("it has changes within the retention period, and its cluster may still be running")
    # A restored cluster has another ID, and begins with the revision that it was restored to.
    cluster = names.cluster_of(timeline.files.name)
    heirs = [each for each in later if each.is_complete and names.cluster_of(each.files.name) != cluster]
    if timeline.spans and not any(each.spans[0].start.revision >= end.revision for each in heirs):
        reasons.append(
            f"it may be the only copy of its data: no later cluster began with revision {end.revision}"
        )
    return reasons


def delete(pruning: Pruning, step: BeginStep) -> None:
    """Delete the files, and check that they are gone. Raises ArchiveError.

    Descriptions go first and the newest changes last. So an interruption leaves no snapshot without its data,
    and the rest of a timeline remains visible.
    """
    files = pruning.timeline.files
    described = [each.name for each in pruning.timeline.snapshots]
    changes = [each.name for each in pruning.timeline.changes]
    unneeded = set(pruning.unneeded)
    groups = [
        [name for name in described if name in unneeded],
        sorted(unneeded.difference(described, changes)),
        [name for name in changes if name in unneeded],
    ]
    with step("Deleting files", len(unneeded), str) as progress:
        for group in filter(None, groups):
            for some in batched(group, _DELETED_AT_ONCE, strict=False):
                files.delete(some)
                progress.add(len(some))
            if left := set(group).intersection(files.names()):
                raise ArchiveError(
                    f"the archive's storage has confirmed the deletion of {min(left)}, but still lists it"
                )
