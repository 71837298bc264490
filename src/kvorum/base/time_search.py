"""Finds a time among changes whose recorded times come from clocks that may have been wrong.

The changes are in the order of the log, which is always right. Each has an earliest time (0 if it is unknown)
and a latest time. If a change claims to be older than one before it, the times *go back*. Then a clock was
ahead before that place, or behind after it, by at least that much, and there are two cases:

- A member has seen its clock step, and the ranges in between cover both times. The wrong period then began or
  ended with a jump forward, so the nearest pause of that length on each side bounds the doubtful changes.
- No member has seen a step: a clock was wrong from its start, or two members disagree. Nothing tells how long
  that has lasted, so all earlier changes may be older, and all later ones newer, by that much. Where the
  clock has also jumped forward, those in between may be wrong by the whole jump.

If the times never go back, all ranges count as true, so a change is no older than those before it. A host
that boots in 1970 and is corrected therefore leaves no doubt about the times before that boot.
"""

from collections.abc import Iterator, MutableSequence, Sequence
from typing import NamedTuple

from kvorum.base.limits import CLOCK_TOLERANCE_MS


class Candidates(NamedTuple):
    """The state at a time is that after one of the changes ``first`` to ``last``. -1 means before all."""

    first: int
    last: int


def candidates_at(
    earliest: Sequence[int], latest: Sequence[int], time_ms: int, slack_ms: int = 0, *, is_listed: bool = True
) -> Candidates:
    """Return the changes that may be the last one at a time.

    A change that was made at most ``slack_ms`` before the time may count as later. ``is_listed`` says that
    the user may have copied the time from a list of changes. It then selects even a change of unknown age.
    """
    low, high = list(earliest), list(latest)
    is_overlap = False
    unseen: list[tuple[int, int, int]] = []
    steps_back = list(_steps_back(earliest, latest))
    for peak, back in steps_back:
        ms = earliest[peak] - latest[back]
        between = range(peak + 1, back)
        if not any(0 < earliest[at] <= latest[back] and latest[at] >= earliest[peak] for at in between):
            unseen.append((back, peak, ms))
        elif not _widen_to_pauses(low, high, latest, peak, back, ms):
            is_overlap |= latest[back] <= time_ms < earliest[peak]
    if unseen:
        ms = max(ms for _, _, ms in unseen)
        low[: unseen[-1][0]] = [max(min(each, 1), each - ms) for each in low[: unseen[-1][0]]]
        high[unseen[0][0] :] = [each + ms for each in high[unseen[0][0] :]]
    for back, peak, ms in unseen:
        _widen_to_pauses(low, high, latest, peak, back, ms)
    places = range(len(low) - 1, -1, -1)
    first = next((at for at in places if high[at] <= time_ms), -1)
    certainly_later = (at for at in range(first + 1, len(low)) if low[at] > time_ms)
    end = len(low) if steps_back else next(certainly_later, len(low))
    last = next((at for at in range(end - 1, first, -1) if 0 < low[at] < time_ms - slack_ms), first)
    while last + 1 < len(low) and low[last + 1] <= 0:
        last += 1
    if is_overlap:
        first = next(at for at, each in enumerate(high) if each > time_ms) - 1
    elif first >= 0 and high[first] == time_ms and not unseen:
        is_blurred = low[first] < time_ms - CLOCK_TOLERANCE_MS and (low[first] > 0 or not is_listed)
        last = last if is_blurred else first  # a listed time means the change that it was listed for
    return Candidates(first, last)


def _steps_back(earliest: Sequence[int], latest: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield the change with the highest time, and the later one that contradicts it, for each such pair."""
    peak = peak_ms = 0
    for at, (low, high) in enumerate(zip(earliest, latest, strict=True)):
        is_back = high < peak_ms - CLOCK_TOLERANCE_MS
        if is_back:
            yield peak, at
        if is_back or low >= peak_ms:
            peak, peak_ms = at, low


def _widen_to_pauses(
    low: MutableSequence[int],
    high: MutableSequence[int],
    latest: Sequence[int],
    peak: int,
    back: int,
    ms: int,
) -> bool:
    """Widen the times that a clock may have got wrong by ``ms`` or more. Returns whether there are any."""
    began = next((at for at in range(peak, 0, -1) if latest[at] - latest[at - 1] >= ms), None)
    ended = next((at for at in range(back + 1, len(latest)) if latest[at] - latest[at - 1] >= ms), None)
    if began is not None:
        pause = latest[began] - latest[began - 1]
        for at in range(began, back):
            low[at] = max(min(low[at], 1), min(low[at], latest[at] - pause))
    if ended is not None:
        pause = latest[ended] - latest[ended - 1]
        for at in range(back, ended):
            high[at] = max(high[at], latest[at] + pause)
    return began is not None or ended is not None
