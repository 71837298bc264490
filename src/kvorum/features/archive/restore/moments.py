"""Finds the log entry that a cluster had reached at a time, by the rule of ``base/time_search.py``.

The times in names only say where to look, because members raise them so that they never go back. The times
of the batches decide. The search reads the files around the time, and those in which the times may go back:
the files whose names were raised, and those at the recorded steps of clocks.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from typing import Final, NamedTuple, final

from kvorum.base.limits import CLOCK_LEAP_MS, CLOCK_SETTLE_SECONDS
from kvorum.base.time_search import PlacedStep, answers_at, choice_text, step_text
from kvorum.base.utc import both_zones, time_text
from kvorum.features.archive.batches import batches_in
from kvorum.features.archive.catalogue import ArchivedTimeline, Span, Target
from kvorum.features.archive.errors import ArchiveError, DamagedError, EncryptedError
from kvorum.features.archive.names import ChangesFile, clock_steps_in
from kvorum.features.archive.restore.replay import read_ahead
from kvorum.server import requests

_FILES_AROUND: Final = 8
"""Files that are read on each side of one that the search needs. The number doubles with each round."""
_SHOWN_STEPS: Final = 10


class Moment(NamedTuple):
    """What to restore. For a time, the target has its entry."""

    span: Span
    target: Target
    choice: str = ""
    """The revision that the time has selected, and the next one."""
    ends_revision: bool = True
    """Whether ``--to-revision`` certainly gives the same state. Not every change makes a revision."""


@final
class TwoAnswersError(ArchiveError):
    """The recorded times do not decide between several moments."""

    def __init__(self, text: str, first: Moment, last: Moment, first_revision: int) -> None:
        super().__init__(text)
        self.first, self.last, self.first_revision = first, last, first_revision


class _State(NamedTuple):
    """The state after a batch, after a file that was not read, or at the first snapshot of a span."""

    earliest_ms: int
    latest_ms: int
    entry: int
    revision: int
    changes: int = -1
    """The entries of the batch that may change data; -1 if that is unknown."""
    file: int = -1
    """The number of its file in the search; -1 for a snapshot."""

    def __str__(self) -> str:
        return f"revision {self.revision} at {time_text(self.latest_ms)}"


def find(timeline: ArchivedTimeline, target: Target, warn: Callable[[str], None] = lambda _: None) -> Moment:
    """Return the moment of a target. Raises ArchiveError.

    A time can fit several states: ``again`` if a clock showed it more than once, and ``late`` if changes were
    recorded after they were made. A guess could restore the wrong data, so that raises TwoAnswersError.
    """
    by_names = timeline.span_at(target)
    if not target.time_ms or not timeline.spans:
        if by_names is None:
            raise ArchiveError(timeline.why_not(target))
        return Moment(by_names, target)
    search = _Search(timeline, target.time_ms)
    states, (first, *again) = search.run()
    for text in search.warnings(states, first):
        warn(text)

    def outside(reason: str) -> ArchiveError:
        text = f"cannot restore {target} from {timeline.files.url}: {reason}"
        return ArchiveError(text if by_names or again else timeline.why_not(target))

    if first < 0:
        if again:
            raise outside(
                f"a clock was wrong, so the state precedes the archive, or is one from revision"
                f" {states[0].revision} to {states[again[0]].revision}. Choose one with --to-revision"
            )
        raise outside(f"the first moment after it is {states[0]}")
    found, late = states[first], _late_after(states, first, target.time_ms)
    for at in (first, *late[:1]):
        if damage := search.damaged.get(states[at].file):
            before = next(one for one in reversed(states[: first + 1]) if one.file not in search.damaged)
            raise ArchiveError(f"{damage}; the last moment before it that can be restored is {before}")
    if any(states[at].file < 0 for at in late):
        raise outside(f"the last moment before it that can be restored is {found}")
    if first == len(states) - 1 and target.time_ms > found.latest_ms:
        raise outside(f"its last change is {found}; without a target, that is restored")
    again = [at for at in again if any(one.changes for one in states[first + 1 : at + 1])]
    moment, last = _moment(timeline, target, states, first), max([first, *late, *again])
    if last == first:
        return moment
    other = states[last]
    reason = "a clock was wrong" if again else "a member had restarted or was behind"
    raise TwoAnswersError(
        f"the state at {target} is one from revision {found.revision} to {other.revision}: {reason}, so it"
        f" may be revision {found.revision} at {both_zones(found.latest_ms)}, or revision {other.revision} at"
        f" {both_zones(other.latest_ms)}. Choose one with --to-revision",
        moment,
        _moment(timeline, target, states, last),
        found.revision,
    )


def _late_after(states: list[_State], at: int, time_ms: int) -> list[int]:
    """Return the changes after a place that were recorded late, and may have been made before a time."""
    if states[at].latest_ms == time_ms and all(
        one.file != states[at].file for one in states[at + 1 : at + 2]
    ):
        return []  # the time was copied from a list of the archive, or from an error
    end = next((one for one in range(at + 1, len(states)) if states[one].earliest_ms > time_ms), len(states))
    return [one for one in range(at + 1, end) if states[one].changes]


def _ends_of_revision(states: list[_State], at: int) -> tuple[int, int]:
    """Return the place that made the revision of another place, and the one that made the next revision."""
    revisions = [one.revision for one in states]
    return bisect_left(revisions, revisions[at]), bisect_right(revisions, revisions[at])


def _moment(timeline: ArchivedTimeline, target: Target, states: list[_State], at: int) -> Moment:
    found, (made, end) = states[at], _ends_of_revision(states, at)
    following, revisions = None, 0
    if end < len(states):
        after, revisions = states[end], states[end].revision - found.revision
        following = after.revision if after.file < 0 else found.revision + 1, after.latest_ms
    return Moment(
        next(span for span in reversed(timeline.spans) if span.start.mark.entry <= found.entry),
        target._replace(entry=found.entry),
        choice_text(target.time_ms, (found.revision, states[made].latest_ms), following),
        [one.changes for one in states[at + 1 : end + 1] if one.changes] == [revisions] * bool(revisions),
    )


@final
class _Search:
    """The files of all spans in the order of the log, and the states of those that were read."""

    def __init__(self, timeline: ArchivedTimeline, time_ms: int) -> None:
        self._timeline: Final = timeline
        self._time_ms: Final = time_ms
        self._files: Final[list[ChangesFile]] = []
        self._numbers: Final[list[range]] = []
        """The files of each span. The first may end at the snapshot, and then only gives its time."""
        ends = {each.end.mark: each for each in timeline.changes}
        for span in timeline.spans:
            start = len(self._files)
            self._files.extend([*filter(None, [ends.get(span.start.mark)]), *span.changes])
            self._numbers.append(range(start, len(self._files)))
        self._steps: Final = clock_steps_in(timeline.listed)
        self._read: Final[dict[int, list[_State]]] = {}
        self._without_key: Final[dict[int, EncryptedError]] = {}
        self.damaged: Final[dict[int, str]] = {}

    def run(self) -> tuple[list[_State], list[int]]:
        """Return all states, and the places of the answers, whose files have been read."""
        times = [each.end.time_ms for each in self._files]
        raised = {
            one for at in range(1, len(times)) if times[at] <= times[at - 1] + 1 for one in (at - 1, at)
        }
        ends = [each.end.mark.entry for each in self._files]
        self._load(raised)
        for step in self._steps.values():
            start = stop = bisect_right(ends, step.position.mark.entry)
            if step.to_ms - step.from_ms > CLOCK_LEAP_MS:  # the names do not show the new time yet
                stop = bisect_right(times, step.from_ms + 1000 * CLOCK_SETTLE_SECONDS)
            self._load({start, *range(start, stop)}, 1)
        reach = _FILES_AROUND
        while True:
            states = list(self._states())
            steps = [
                PlacedStep(_place_of(position.mark.entry, states), from_ms, to_ms)
                for position, from_ms, to_ms in self._steps.values()
            ]
            answers = answers_at([one.latest_ms for one in states], self._time_ms, steps)
            around = [states[max(at, 0) : at + 2] for at in answers]
            needed = {one.file for pair in around for one in pair} - {-1}
            shown = {
                at for one in answers for at in _ends_of_revision(states, max(one, 0)) if at < len(states)
            }
            wanted = needed | {states[at].file for at in shown} - {-1}
            if any(pair[0].file < 0 for pair in around):  # a batch has the exact time of a snapshot
                wanted |= {numbers.start for numbers in self._numbers if numbers}
            if not (unread := wanted - self._read.keys()):
                break
            self._load(unread, reach)
            reach *= 2
        for at in sorted((needed | raised) & self._without_key.keys()):
            raise self._without_key[at]
        return states, answers

    def warnings(self, states: list[_State], near: int) -> list[str]:
        """Return a sentence for each recorded step of a clock, or for those nearest to a place."""
        steps = {}
        for name, step in self._steps.items():
            step_ms, at = step.to_ms - step.from_ms, max(0, _place_of(step.position.mark.entry, states))
            if not step_ms:
                with suppress(DamagedError, EncryptedError, ValueError):
                    earlier_ms, later_ms = map(int, self._timeline.files.read(name).split())
                    step_ms = max(later_ms, -earlier_ms, key=abs)
            by = "by" if step.to_ms else "by up to"  # release 0.2.0 added up the steps since a boot
            steps[step_text(states[at].revision, step.to_ms or states[at].latest_ms, step_ms, by)] = at
        shown = sorted(steps, key=lambda text: abs(steps[text] - near))[:_SHOWN_STEPS]
        rest = [f"{len(steps) - len(shown)} more steps of clocks are recorded"] * (len(steps) > len(shown))
        return [*sorted(shown, key=steps.__getitem__), *rest]

    def _load(self, needed: set[int], reach: int = 0) -> None:
        every = range(len(self._files))
        wanted = sorted(
            {one for at in needed for one in every[max(0, at - reach) : at + reach + 1]} - self._read.keys()
        )
        with closing(
            read_ahead(self._timeline.files.read, [self._files[at].name for at in wanted])
        ) as bodies:
            for at, body in zip(wanted, bodies, strict=True):
                try:
                    self._read[at] = list(_states_in(body.result(), at))
                except DamagedError as error:
                    self.damaged[at] = str(error)
                    self._read[at] = [self._named(at)._replace(earliest_ms=0)]
                except EncryptedError as error:  # a file that is only read ahead may have another key
                    self._without_key[at], self._read[at] = error, []

    def _named(self, at: int) -> _State:
        end = self._files[at].end
        return _State(end.time_ms, end.time_ms, end.mark.entry, end.revision, file=at)

    def _states(self) -> Iterator[_State]:
        for span, numbers in zip(self._timeline.spans, self._numbers, strict=True):
            time_ms, revision, (entry, _) = span.start
            own = [one for at in numbers[:1] for one in self._read.get(at, ()) if one.entry >= entry]
            # Soon after a step, the time in a snapshot's name may be too early, but not that of a batch.
            bounds = [one.latest_ms for one in own[:1] if one.entry == entry or self._steps]
            yield _State(0, max([time_ms, *bounds]), entry, revision)
            for at in numbers:
                for state in self._read.get(at) or [self._named(at)]:
                    if state.entry > entry:  # two files may have the same entries
                        entry = state.entry
                        yield state


def _place_of(entry: int, states: list[_State]) -> int:
    return bisect_right(states, entry, key=lambda state: state.entry) - 1


def _states_in(body: bytes, file: int) -> Iterator[_State]:
    for batch in batches_in(body):
        if mark := batch.last_mark():
            changes = sum(map(requests.changes_data, batch.entries))
            yield _State(batch.earliest_ms, batch.time_ms, mark.entry, batch.revision, changes, file)
