"""Which times in the archive a step of this member's clock puts in doubt. It does no input or output.

Every member gives times to all entries, but the archive gets only those of the member that uploads them.
An upload counts from its beginning, because one that seems to fail may still arrive.
"""

from typing import Final, final

from kvorum.archive.batches import widened
from kvorum.archive.names import ClockStep, Position


@final
class OwnTimes:
    """The uploads of one run of a member, and the last step that its clock made soon after the start."""

    def __init__(self, last_old_entry: int) -> None:
        self._last_old_entry: Final = last_old_entry
        self._uploads: Final[dict[bool, tuple[int, Position]]] = {}
        """For snapshots (True) and for changes: the index before the first entry, and the last state."""
        self._step: ClockStep | None = None
        self.recorded: Final[list[ClockStep]] = []

    def stepped(self, newest: Position | None, earliest_ms: int, latest_ms: int) -> None:
        """Take a step. ``newest`` is the last state in the backlog, if that has one."""
        newest = newest or max((end for _, end in self._uploads.values()), key=_entry_of, default=None)
        if newest is not None:
            self._step = ClockStep(newest, self._last_old_entry, earliest_ms, latest_ms)

    def uploading_changes(self, after: int, end: Position, batches: list[bytes]) -> list[bytes]:
        """Return the batches to upload. They include the doubt, in case the step is never recorded."""
        self._add(after, end, is_snapshot=False)
        step = self._step
        if step is None or after >= step.position.mark.entry:
            return batches
        return [widened(batch, step) for batch in batches]

    def uploading_snapshot(self, position: Position) -> None:
        """Take a snapshot, whose name has a time of this member."""
        self._add(position.mark.entry - 1, position, is_snapshot=True)

    def _add(self, after: int, end: Position, *, is_snapshot: bool) -> None:
        if end.mark.entry > self._last_old_entry:
            first, last = self._uploads.get(is_snapshot, (after, end))
            self._uploads[is_snapshot] = min(first, after), max(last, end, key=_entry_of)

    @property
    def unrecorded(self) -> ClockStep | None:
        """The next record that the archive needs. Add it to ``recorded`` once it is written."""
        if (step := self._step) is None:
            return None
        for is_snapshot, (after, end) in self._uploads.items():
            own = step._replace(position=min(step.position, end, key=_entry_of), after=max(step.after, after))
            if is_snapshot:  # its name claims no earliest time, and the changes may be another member's
                own = own._replace(earliest_ms=own.latest_ms)
            if own.after < own.position.mark.entry and own not in self.recorded:
                return own
        return None


def _entry_of(position: Position) -> int:
    return position.mark.entry
