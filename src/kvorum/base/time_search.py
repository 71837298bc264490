"""Finds a time among the recorded times of changes, for ``--to-time``.

The changes are in the order of the log. The answer is the last change before the first one that was recorded
after the time, as in PostgreSQL's point-in-time recovery. If the times around it show that a clock was wrong,
the answer is a range of changes, and the caller must not choose among them.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from kvorum.base.limits import CLOCK_TOLERANCE_MS
from kvorum.base.utc import both_zones

EARLIEST_MS: Final = 1_577_836_800_000
"""No member ran before 2020, so an earlier time comes from a clock that was not set."""
_UNSET_MS: Final = 30 * 86_400_000
"""A clock that is further from the time than this, and later corrected, was not set when its host booted."""


class PlacedStep(NamedTuple):
    """A step of a clock after the change at a place."""

    place: int
    from_ms: int
    to_ms: int


def answers_at(times: Sequence[int], time_ms: int, steps: Sequence[PlacedStep] = ()) -> list[int]:
    """Return the place of the answer, or of the first and the last candidate. -1 precedes all changes."""
    jumps = [one for one in steps if one.from_ms <= time_ms < one.to_ms]
    places = crossings(times, time_ms, {one.place for one in jumps})
    first, last = _before_doubt(times, time_ms, places[0]), _after_doubt(times, time_ms, places[-1])
    for jump in jumps:
        if jump.place in places:
            before, after = _around_jump(times, time_ms, jump)
            first, last = min(first, before), max(last, after)
    for place, from_ms, to_ms in steps:
        # A step back counts like a change at its new time, unless a jump over the time has undone it.
        if time_ms - _UNSET_MS <= to_ms < from_ms and last < place and to_ms < times[last + 1]:
            later = (one for one in jumps if one.place >= place and one.from_ms >= to_ms)
            if not any(max(times[place + 1 : one.place + 1], default=0) <= time_ms for one in later):
                last = place
    for start, end, error_ms in _corrected_periods(times, steps):
        while start < first <= end and times[first] > time_ms + error_ms:
            first -= 1
        while start <= last < end and times[last + 1] <= time_ms + error_ms:
            last += 1
    return sorted({first, last})


def _corrected_periods(times: Sequence[int], steps: Sequence[PlacedStep]) -> Iterator[tuple[int, int, int]]:
    """Yield the places after which a clock went wrong and a step corrected it, and how far it was ahead."""
    start, start_ms = 0, 0
    for place, from_ms, to_ms in sorted((one for one in steps if one.to_ms), key=lambda one: one.place):
        error_ms = from_ms - to_ms
        boots = (
            at for at in range(place - 1, start - 1, -1) if times[at] > times[at + 1] + CLOCK_TOLERANCE_MS
        )
        if start_ms and abs(error_ms - start_ms) <= CLOCK_TOLERANCE_MS:
            yield start, place, error_ms
            error_ms = 0
        elif error_ms < 0 and (boot := next(boots, None)) is not None:
            yield boot, place, error_ms
            error_ms = 0
        start, start_ms = max(place, 0), -error_ms


def _around_jump(times: Sequence[int], time_ms: int, jump: PlacedStep) -> tuple[int, int]:
    """Return the places of a time that a clock has skipped, if it was wrong before that step, or after it."""
    before = after = jump.place
    size_ms, limit_ms = jump.to_ms - jump.from_ms, jump.from_ms
    while before >= 0 and time_ms - size_ms < times[before] <= limit_ms:
        before, limit_ms = before - 1, times[before]
    if jump.from_ms >= EARLIEST_MS and (before < 0 or times[before] <= limit_ms):  # it may have been right
        while after + 1 < len(times) and jump.to_ms <= times[after + 1] <= time_ms + size_ms:
            after += 1
    return before, after


def crossings(times: Sequence[int], time_ms: int, jumps: set[int]) -> list[int]:
    """Return the places after which the times pass a time.

    ``jumps`` are the places after which a member saw its clock step over the time. That clock never showed
    the time there, and neither did one that was not set, so these places yield to any other.
    """
    first = next((at for at, each in enumerate(times) if each > time_ms), len(times)) - 1
    least_ms = (times[first] if first >= 0 else time_ms) - _UNSET_MS
    if time_ms >= EARLIEST_MS:
        least_ms = max(least_ms, EARLIEST_MS)
    again = (at for at in range(first + 2, len(times)) if least_ms <= times[at] <= time_ms)
    places = [first, *(at for at in again if at + 1 == len(times) or times[at + 1] > time_ms)]
    shown = (at for at in places if at == places[-1] or times[at + 1] <= time_ms + _UNSET_MS)
    return [at for at in shown if at not in jumps] or [first]


def _before_doubt(times: Sequence[int], time_ms: int, place: int) -> int:
    """Go back over the changes whose clock was behind an earlier one, because they may follow the time."""
    peak_ms = max((each for each in times[: place + 1] if each <= time_ms), default=0)
    if peak_ms < EARLIEST_MS <= time_ms:
        return -1
    while place >= 0 and times[place] != peak_ms:
        place -= 1
    return place


def _after_doubt(times: Sequence[int], time_ms: int, place: int) -> int:
    """Go on over the changes whose clock was ahead of a later one, because they may precede the time."""
    least_ms = min((each for each in times[place + 1 :] if each > time_ms), default=0)
    return times.index(least_ms, place + 1) - 1 if least_ms else place


def choice_text(time_ms: int, chosen: tuple[int, int], following: tuple[int, int] | None) -> str:
    """Return the lines that show what a time selects. A change is a revision and its time, or 0."""

    def change(revision: int, made_ms: int) -> str:
        return f"revision {revision}, recorded at {both_zones(made_ms) if made_ms else 'an unknown time'}"

    return (
        f"--to-time is {both_zones(time_ms)}\n  selected: {change(*chosen)}\n"
        f"  next:     {change(*following) if following else 'no later revision is recorded'}"
    )


def step_text(revision: int, time_ms: int, step_ms: int, by: str = "by") -> str:
    """Return the warning about a step of a clock after a revision. 0 means that its size is unknown."""
    size = f" {'forward' if step_ms > 0 else 'back'} {by} {abs(step_ms) / 1000:.1f} s" if step_ms else ""
    return (
        f"a member's clock stepped{size} after revision {revision}, near {both_zones(time_ms)}, so the times"
        " that it recorded before or after that may be wrong"
    )
