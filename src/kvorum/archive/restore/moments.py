"""Finds the log entry that a cluster had reached at a time, or refuses with the candidates.

The times in names only say where to look, because members raise them so that they never go back. The times
of the batches decide (``base/time_search.py``), widened by the recorded steps of clocks.
The search reads the files around the time, and all files
whose names were raised, because only those can show that a clock has gone back.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from typing import Final, NamedTuple, final

from kvorum.archive.batches import batches_in
from kvorum.archive.catalogue import ArchivedTimeline, Span, Target
from kvorum.archive.errors import ArchiveError, DamagedError, EncryptedError
from kvorum.archive.names import ChangesFile, ClockStep, clock_steps_in
from kvorum.archive.restore.replay import read_ahead
from kvorum.base.limits import CLOCK_SETTLE_SECONDS
from kvorum.base.time_search import candidates_at
from kvorum.base.utc import time_text
from kvorum.server import requests

_FILES_AROUND: Final = 8
"""Files that are read on each side of one that the search needs. The number doubles with each round."""


class _State(NamedTuple):
    """The state after a batch, after a file that was not read, or at the first snapshot of a span."""

    earliest_ms: int
    latest_ms: int
    entry: int
    revision: int
    is_change: bool = True
    file: int = -1
    """The number of its file in the search; -1 for a snapshot."""

    def __str__(self) -> str:
        return f"revision {self.revision} at {time_text(self.latest_ms)}"


def find(
    timeline: ArchivedTimeline, target: Target, warn: Callable[[str], None] | None = None
) -> tuple[Span, Target]:
    """Return the span that has a moment, and the target, with its entry for a time. Raises ArchiveError."""
    by_names = timeline.span_at(target)
    if not target.time_ms or not timeline.spans:
        if by_names is None:
            raise ArchiveError(timeline.why_not(target))
        return by_names, target
    search = _Search(timeline)
    states, first, last = search.around(target.time_ms)
    later = [state for state in states[first + 1 : last + 1] if state.is_change]
    is_outside = first < 0 or any(state.file < 0 for state in later)
    is_after_end = not later and last == len(states) - 1 and target.time_ms > states[last].latest_ms
    is_doubtful = any(0 < state.earliest_ms < target.time_ms for state in later) or any(
        step.after < states[0].entry and step.earliest_ms <= target.time_ms < states[0].latest_ms
        for step in search.steps
    )
    if by_names is None and ((is_outside and not is_doubtful) or is_after_end):
        raise ArchiveError(timeline.why_not(target))
    refusal = f"cannot restore {target} from {timeline.files.url}"
    if first < 0:
        raise ArchiveError(
            f"{refusal}: a clock was wrong, so the state at that time is older than the archive, or one from"
            f" revision {states[0].revision} to {states[max(last, 0)].revision}. Choose one with"
            " --to-revision"
        )
    found = states[first]
    for state in (found, *later[:1]):
        if damage := search.damaged.get(state.file):
            before = next(one for one in reversed(states[: first + 1]) if one.file not in search.damaged)
            raise ArchiveError(f"{damage}; the last moment before it that can be restored is {before}")
    rivals = search.with_hints(target.time_ms, found)
    if later:
        revisions = [state.revision for state in (found, *later, *rivals)]
        raise ArchiveError(
            f"the state at {target} is one from revision {min(revisions)} to {max(revisions)}: the member"
            " that stored these changes had restarted or was behind, or a clock was wrong. Choose one with"
            " --to-revision"
        )
    if is_after_end:
        raise ArchiveError(f"{refusal}: its last change is {found}; without a target, that is restored")
    if warn and rivals:
        warn(
            "a member's clock stepped after a later reboot of its host. If it was already wrong before that"
            f" reboot, the state at {target} is one from revision {rivals[0].revision} to"
            f" {rivals[-1].revision}. Check the data, or choose one with --to-revision"
        )
    span = next(span for span in reversed(timeline.spans) if span.start.mark.entry <= found.entry)
    return span, target._replace(entry=found.entry)


@final
class _Search:
    """The files of all spans in the order of the log, and the states of those that were read."""

    def __init__(self, timeline: ArchivedTimeline) -> None:
        self._timeline: Final = timeline
        self._files: Final[list[ChangesFile]] = []
        self._numbers: Final[list[range]] = []
        """The files of each span. The first may end at the snapshot, and then only gives its time."""
        ends = {each.end.mark: each for each in timeline.changes}
        for span in timeline.spans:
            start = len(self._files)
            self._files.extend([*filter(None, [ends.get(span.start.mark)]), *span.changes])
            self._numbers.append(range(start, len(self._files)))
        self.steps: Final = list(_steps_of(timeline))
        self._read: Final[dict[int, list[_State]]] = {}
        self.damaged: Final[dict[int, str]] = {}

    def around(self, time_ms: int, *, needs_keys: bool = True) -> tuple[list[_State], int, int]:
        """Return all states, and the first and the last candidate, whose files have been read."""
        times = [each.end.time_ms for each in self._files]
        raised = [at for at in range(1, len(times)) if times[at] <= times[at - 1] + 1]
        self._load({*raised, *(at - 1 for at in raised)})
        reach = _FILES_AROUND
        while True:
            states = self._widened(list(self._states()))
            first, last = _candidates(states, time_ms)
            if self.steps and not all(self._numbers):
                # The doubted name of a snapshot may be right, and the only sign that the times went back.
                others = _candidates(self._widened(list(self._states(doubts_names=False))), time_ms)
                first, last = min(first, others[0]), max(last, others[1])
            needed = {state.file for state in states[max(first, 0) : first + 2]}
            needed |= {state.file for state in states[max(last, 0) : last + 2]}
            needed |= {self._numbers[at].start for at in self._spans_at(states[max(first, 0)])}
            unread = {at for at in needed if 0 <= at < len(times) and at not in self._read}
            if not unread:
                return states, first, last
            try:
                self._load(unread, reach)
            except EncryptedError:
                if needs_keys:
                    raise
                return states, first, last
            reach *= 2

    def with_hints(self, time_ms: int, found: _State) -> list[_State]:
        """Return the candidates if clocks were wrong before their reboots, unless that changes nothing."""
        if not (hints := list(_steps_of(self._timeline, hints=True))):
            return []
        self.steps.extend(hints)
        states, first, last = self.around(time_ms, needs_keys=False)
        at = bisect_right([state.entry for state in states], found.entry) - 1
        rivals = states[max(0, min(first, at)) : max(last, at) + 1]
        return rivals if any(state.is_change for state in rivals[1:]) else []

    def _widened(self, recorded: list[_State]) -> list[_State]:
        states, entries = list(recorded), [state.entry for state in recorded]
        for step in self.steps:
            for at in range(
                bisect_right(entries, step.after), bisect_right(entries, step.position.mark.entry)
            ):
                (low, high), state = step.widen(*recorded[at][:2]), states[at]
                states[at] = _State(min(low, state.earliest_ms), max(high, state.latest_ms), *state[2:])
        return states

    def _spans_at(self, state: _State) -> list[int]:
        """Return the number of the span that begins with a state, if there is one."""
        spans = enumerate(self._timeline.spans)
        return [at for at, span in spans if state.file < 0 and span.start.mark.entry == state.entry]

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
                except EncryptedError:
                    if at in needed:  # a file that is only read ahead may have another key
                        raise

    def _named(self, at: int) -> _State:
        end = self._files[at].end
        return _State(end.time_ms, end.time_ms, end.mark.entry, end.revision, file=at)

    def _ends_of_doubt(self, entry: int) -> list[int]:
        """Return the times from which names are reliable again, for each step before an entry."""
        before = (step for step in self.steps if step.position.mark.entry <= entry)
        return [step.latest_ms + int(1000 * CLOCK_SETTLE_SECONDS) for step in before]

    def _states(self, *, doubts_names: bool = True) -> Iterator[_State]:
        for span, numbers in zip(self._timeline.spans, self._numbers, strict=True):
            time_ms, revision, (entry, _) = span.start
            own = [one for at in numbers[:1] for one in self._read.get(at, ()) if one.entry >= entry]
            # Soon after a step, the time in a snapshot's name may be too early, but not that of a batch.
            own = [one for one in own[:1] if one.entry == entry or self.steps]
            bounds = [one.latest_ms for one in own]
            if doubts_names and not numbers:
                bounds = self._ends_of_doubt(entry)
            yield _State(0, max([time_ms, *bounds]), entry, revision)
            for at in numbers:
                for state in self._read.get(at) or [self._named(at)]:
                    if state.entry > entry:  # two files may have the same entries
                        entry = state.entry
                        yield state


def _candidates(states: list[_State], time_ms: int) -> tuple[int, int]:
    earliest, latest = [one.earliest_ms for one in states], [one.latest_ms for one in states]
    return candidates_at(earliest, latest, time_ms, is_listed=_is_listed(states, time_ms))


def _is_listed(states: list[_State], time_ms: int) -> bool:
    """Return whether a snapshot or the end of a file has this time. Lists and errors show only those."""
    ends = {state.file: state for state in states}
    return any(one.latest_ms == time_ms and (one.file < 0 or ends[one.file] is one) for one in states)


def _steps_of(timeline: ArchivedTimeline, *, hints: bool = False) -> Iterator[ClockStep]:
    """Yield the recorded steps. For an empty or damaged file, the range in its name applies."""
    steps = clock_steps_in(timeline.listed, hints=hints)
    with closing(read_ahead(timeline.files.read, [step.name for step in steps])) as bodies:
        for step, body in zip(steps, bodies, strict=True):
            error_ms = None
            with suppress(DamagedError, EncryptedError, ValueError):
                earlier_ms, later_ms = map(int, body.result().split())
                error_ms = earlier_ms, later_ms
            yield step._replace(error_ms=error_ms)


def _states_in(body: bytes, file: int) -> Iterator[_State]:
    for batch in batches_in(body):
        if mark := batch.last_mark():
            is_change = any(map(requests.changes_data, batch.entries))
            yield _State(batch.earliest_ms, batch.time_ms, mark.entry, batch.revision, is_change, file)
