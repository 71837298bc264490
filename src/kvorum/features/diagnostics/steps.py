"""Divides the time of a request into steps, by the member's timeline (``timeline.py``).

The result is a list of periods without gaps, so the steps add up to the whole time.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable
from math import inf
from operator import itemgetter
from typing import Final

from kvorum.server.observe.timeline import MERGED_SECONDS, Timeline

STEPS: Final = ("queue", "consensus", "disk", "apply", "sending")
QUEUE, CONSENSUS, DISK, APPLY, SENDING = range(len(STEPS))
_APPENDED, _SYNCED, _COMMITTED = 1, 2, 3

type Periods = list[tuple[float, float, int]]
"""The beginning, the end and the step of each period."""


def of_write(timeline: Timeline, began: float, proposed: float, now: float, index: int) -> Periods:
    """Divide the time of a write that has waited for the log entry at ``index``.

    If other members have committed the entry before this member has synced it, this disk was no cause.
    """
    appended, synced, committed = (_reached(timeline, one, index) for one in (_APPENDED, _SYNCED, _COMMITTED))
    if committed < synced:
        synced = appended
    ends = (proposed, QUEUE), (appended, CONSENSUS), (synced, DISK), (committed, CONSENSUS), (now, APPLY)
    return _with_delays(timeline, _periods(began, now, ends))


def of_read(timeline: Timeline, began: float, now: float) -> Periods:
    """Divide the time of a linearizable read. It belongs to the first batch that began after it."""
    reads = timeline.reads
    at = bisect_right(reads, began, key=itemgetter(0))
    if at and reads[at - 1][0] == began:  # the loop's clock has whole milliseconds
        at -= 1
    ready = inf
    if at < len(reads):
        _, confirmed, index = reads[at]
        ready = max(confirmed, _reached(timeline, _COMMITTED, index))
    return _with_delays(timeline, _periods(began, now, ((ready, CONSENSUS), (now, APPLY))))


def next_index(timeline: Timeline, moment: float) -> int:
    """Return the index of the first entry that was appended after a moment."""
    at = bisect_left(timeline.marks, moment - MERGED_SECONDS, key=itemgetter(0))
    return int(timeline.marks[at - 1][_APPENDED]) + 1 if at else 0


def overlaid(periods: Periods, began: float, ended: float, steps: Container[int], new: int) -> Periods:
    """Return the periods, with the step ``new`` where one of ``steps`` lies between two times."""
    result: Periods = []
    for start, end, step in periods:
        low, high = max(start, began), min(end, ended)
        if step in steps and low < high:
            parts = (start, low, step), (low, high, new), (high, end, step)
            result += [part for part in parts if part[0] < part[1]]
        else:
            result.append((start, end, step))
    return result


def seconds_of(periods: Periods) -> list[float]:
    seconds = [0.0] * len(STEPS)
    for start, end, step in periods:
        seconds[step] += end - start
    return seconds


def _reached(timeline: Timeline, column: int, index: int) -> float:
    """Return when a column of the marks has reached an index, or infinity."""
    at = bisect_left(timeline.marks, index, key=itemgetter(column))
    return timeline.marks[at][0] if at < len(timeline.marks) else inf


def _periods(began: float, now: float, ends: Iterable[tuple[float, int]]) -> Periods:
    periods: Periods = []
    for end, step in ends:
        if began < (until := min(end, now)):
            periods.append((began, until, step))
            began = until
    return periods


def _with_delays(timeline: Timeline, periods: Periods) -> Periods:
    """Give the time of a late event loop to the queue, and that of a held database to the disk."""
    for spans, steps, new in ((timeline.stalls, (CONSENSUS, DISK), QUEUE), (timeline.held, (APPLY,), DISK)):
        for began, ended in reversed(spans.periods):
            if not periods or ended <= periods[0][0]:
                break
            periods = overlaid(periods, began, ended, steps, new)
    return periods
