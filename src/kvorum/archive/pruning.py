"""What ``kvorumutl archive prune`` deletes: the expired beginning of a timeline, or a timeline that is named.

Every time may be wrong, both this machine's and those in the names. So a file expires only if several times
agree. A listing cannot show whether a cluster still runs, because an idle one uploads nothing. Neither can it
prove that a later timeline has the data of an earlier one. So a timeline never expires as a whole.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing
from math import inf
from typing import Final, NamedTuple

from kvorum.archive import names, snapshots
from kvorum.archive.catalogue import ArchivedTimeline
from kvorum.archive.errors import ArchiveError, DamagedError
from kvorum.archive.names import ClockStep, FullSnapshot, Position
from kvorum.archive.restore.replay import BeginStep, read_ahead

_DELETED_AT_ONCE: Final = 1000
"""S3's limit for one request."""


class Pruning(NamedTuple):
    """The files of one timeline that are to be deleted."""

    timeline: ArchivedTimeline
    unneeded: list[str]
    problems: list[str]
    """A sentence for each damaged snapshot, because of which earlier files stay."""

    @property
    def rest(self) -> ArchivedTimeline:
        """The timeline without these files."""
        unneeded = set(self.unneeded)
        return ArchivedTimeline(
            self.timeline.files, [each for each in self.timeline.listed if each not in unneeded]
        )


def expired(timeline: ArchivedTimeline, now_ms: int, retention_ms: int, step: BeginStep) -> Pruning:
    """Return what only moments before the retention period need. Raises ArchiveError.

    The snapshot that becomes the first is read, because a restore can no longer use an earlier one instead.
    """
    problems = []
    for snapshot in reversed(list(_old_snapshots(timeline, now_ms, retention_ms))):
        unneeded = names.ending_before(timeline.listed, snapshot.position.mark.entry)
        if not unneeded:
            break
        try:
            _check(timeline, snapshot, step)
        except DamagedError as error:
            problems.append(f"{error}, so the files before this snapshot stay")
        else:
            return Pruning(timeline, unneeded, problems)
    return Pruning(timeline, [], problems)


def _positions(timeline: ArchivedTimeline) -> list[Position]:
    found = [*(each.position for each in timeline.snapshots), *(each.end for each in timeline.changes)]
    return sorted(found, key=lambda each: each.mark.entry)


def _past_steps(timeline: ArchivedTimeline, now_ms: int) -> list[ClockStep]:
    """Return the steps of clocks. One after a reboot counts too, because it may correct an older error."""
    steps = [*names.clock_steps_in(timeline.listed), *names.clock_steps_in(timeline.listed, hints=True)]
    return [step for step in steps if step.latest_ms <= now_ms]


def _old_snapshots(timeline: ArchivedTimeline, now_ms: int, retention_ms: int) -> Iterator[FullSnapshot]:
    """Yield the snapshots from which the whole retention period can be restored, oldest first.

    The period ends with the timeline, in case this machine's clock is ahead. A snapshot is old only if all
    files before it and the one after it are too, in case a member's clock was behind. A time in the future
    is ignored, because it would keep its file and all later ones for ever. What a step of a clock has put in
    doubt is as young as that step. A snapshot that claims to be older than an earlier one has no known age.
    """
    positions = _positions(timeline)
    if not positions:
        return
    cutoff_ms = min(now_ms, positions[-1].time_ms) - retention_ms
    young = next((each.mark.entry for each in positions if cutoff_ms < each.time_ms <= now_ms), inf)
    steps = _past_steps(timeline, now_ms)
    young = min([young, *(step.after + 1 for step in steps if cutoff_ms < step.latest_ms)])
    old = (each.mark.entry for each in positions if each.time_ms <= cutoff_ms and each.mark.entry < young)
    last_old = max(old, default=0)
    reached_ms = 0
    for snapshot in timeline.snapshots:
        entry, time_ms = snapshot.position.mark.entry, snapshot.position.time_ms
        if time_ms <= now_ms:
            reached_ms = max(reached_ms, time_ms)
        around = (span for span in timeline.spans if span.start.mark.entry < entry <= span.end.mark.entry)
        is_old = entry < last_old and reached_ms <= time_ms <= cutoff_ms
        if is_old and all(snapshot in span.snapshots for span in around):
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
    last_ms = max(each.time_ms for each in _positions(timeline)[-2:])
    last_ms = max([last_ms, *(step.latest_ms for step in _past_steps(timeline, now_ms))])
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
            for at in range(0, len(group), _DELETED_AT_ONCE):
                some = group[at : at + _DELETED_AT_ONCE]
                files.delete(some)
                progress.add(len(some))
            if left := set(group).intersection(files.names()):
                raise ArchiveError(
                    f"the archive's storage has confirmed the deletion of {min(left)}, but still lists it"
                )
