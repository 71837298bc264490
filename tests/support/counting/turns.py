"""Counts the work that a member does in each turn of its event loop.

The measures are calls, including those of built-in functions, and bytes. A long string counts with its length
when a function first returns it, alone or in a tuple, or when one of its methods is first called.
Other work within a built-in function is not visible; ``python -m bench.turns`` times such requests.

The scheduler ends steps by the clock. So the counted work also drives the member's clock, and a step has the
same length on each machine. That clock is the one of a slow machine, so that small inputs take many turns.
What arrives in the same turn still varies, and a limit must allow for all of it arriving together.

Compiled modules report no calls, so the tests need the marker ``interpreted``.
"""

import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, Final, final

from kvorum.runtime import scheduler
from tests.support.inside import Inside

MB: Final = 1_000_000
_SECONDS_PER_CALL: Final = 2e-6
_SECONDS_PER_BYTE: Final = 4e-9
_LONG: Final = 1024


@final
class Turns:
    """The highest counts of a turn so far, and the counts of all turns."""

    def __init__(self) -> None:
        self.calls = self.most_calls = self._earlier_calls = 0
        self.size = self.most_size = self._earlier_size = 0
        self.builtins: Final[dict[str, int]] = defaultdict(int)
        """The calls of built-in functions in all turns, by name."""
        self.long_methods: Final[set[str]] = set()
        """The names of the methods that were called on a long string."""
        self._strings: Final[dict[int, object]] = {}
        """The counted strings are kept, so that no other one gets the same address."""

    def check(self, calls: int = 20_000, size: int = 6 * MB) -> None:
        """Fail if a turn had more calls or bytes. The defaults allow for a few lanes and their steps."""
        assert 0 < self.most_calls <= calls, f"a turn had {self.most_calls} calls, and may have {calls}"
        assert self.most_size <= size, f"a turn had {self.most_size} bytes, and may have {size}"

    def seconds(self) -> float:
        """Return the simulated time of all work."""
        return self.calls * _SECONDS_PER_CALL + self.size * _SECONDS_PER_BYTE

    def end_turn(self) -> None:
        self.most_calls = max(self.most_calls, self.calls - self._earlier_calls)
        self.most_size = max(self.most_size, self.size - self._earlier_size)
        self._earlier_calls, self._earlier_size = self.calls, self.size

    def count(self, frame: FrameType, event: str, value: Any) -> None:
        """Count an event of ``sys.setprofile``."""
        if event == "c_call":
            self.calls += 1
            name, value = value.__name__, value.__self__
            self.builtins[name] += 1
        elif event == "return":
            self.calls += 1
            if value is None or frame.f_code.co_name == "__iter__":  # which copies nothing
                return
            if type(value) is tuple:
                for item in value:
                    if (type(item) is bytes or type(item) is str) and len(item) >= _LONG:
                        self._count_string(item)
        else:
            return
        if (type(value) is bytes or type(value) is str) and len(value) >= _LONG:
            self._count_string(value)
            if event == "c_call":
                self.long_methods.add(name)

    def _count_string(self, string: bytes | str) -> None:
        if id(string) not in self._strings:
            self._strings[id(string)] = string
            self.size += len(string)


@contextmanager
def watched_turns(inside: Inside) -> Iterator[Turns]:
    """Count the work of a member's loop. The counts are complete after the block."""
    assert scheduler.__file__.endswith(".py"), "the test lacks the marker `interpreted`"
    turns = Turns()

    def begin() -> None:
        inside.loop.drive_clock(turns)
        sys.setprofile(turns.count)

    def end() -> None:
        sys.setprofile(None)
        turns.end_turn()
        turns._strings.clear()
        inside.loop.drive_clock(None)

    inside.call(begin)
    try:
        yield turns
    finally:
        inside.call(end)
