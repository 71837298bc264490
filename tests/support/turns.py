"""Measures how long a member blocks its event loop, by the processor time of each turn.

On a busy machine, elapsed time is not a usable measure. The processor time of the loop's thread is better.
But other processes slow that thread down as well, so the limit is relative to the time of a fixed piece of
work.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, final

from tests.remeasure import CpuTimeError
from tests.support.inside import Inside

_LOOKUPS: Final = 150_000


def check_cpu_time(used: float, allowed: float) -> None:
    """Fail unless ``used`` is below ``allowed``. ``tests.remeasure`` then repeats the test."""
    if used >= allowed:
        raise CpuTimeError(f"the CPU time is {used:.3g}, and must be below {allowed:.3g}")


def fixed_work() -> float:
    """Return the processor time of a piece of work that takes some 25 ms on an idle machine."""
    names = {b"%d" % number: number for number in range(50_000)}
    keys = list(names)
    started = time.thread_time()
    for at in range(_LOOKUPS):
        names[keys[at * 7919 % 50_000]] = at
    return time.thread_time() - started


def least_time(work: Callable[[], object]) -> float:
    """Return the processor time of the fastest of three runs. A garbage collection may slow down one."""
    times = []
    for _ in range(3):
        started = time.thread_time()
        work()
        times.append(time.thread_time() - started)
    return min(times)


@final
class Turns:
    """``longest`` is the highest processor time of a turn so far, in seconds. ``allowed`` is the limit."""

    def __init__(self, inside: Inside) -> None:
        self._loop = inside.loop
        self._last = 0.0
        self.longest = 0.0
        self.allowed = 0.0
        self._ended = False

    def begin(self) -> None:
        self._last = time.thread_time()
        self._loop.call_soon(self._turn)

    def check(self) -> None:
        """Fail if a turn took longer than allowed."""
        check_cpu_time(self.longest, self.allowed)

    def end(self) -> None:
        self._turn()
        self._ended = True

    def _turn(self) -> None:
        now = time.thread_time()
        self.longest = max(self.longest, now - self._last)
        self._last = now
        if not self._ended:
            self._loop.call_soon(self._turn)


@contextmanager
def watched_turns(inside: Inside) -> Iterator[Turns]:
    """Measure the turns of a member's loop. ``longest`` is complete after the block."""
    turns = Turns(inside)
    inside.call(turns.begin)
    try:
        yield turns
    finally:
        inside.call(turns.end)
        turns.allowed = fixed_work()
