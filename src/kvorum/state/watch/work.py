"""How much work on watches is done without returning to the event loop, and what each kind of work costs.

The hub has no clock, so it counts its work. Delivery counts *matches*, where one match is the time to serve
one watcher. Catching up counts *steps*, where one step is the time to read a record or to move a watcher.
"""

from typing import Final, final

from kvorum.base.limits import WATCH_CATCH_UP_BYTES

WATCH_CATCH_UP_STEPS: Final = 1000
"""Records read or watchers moved in one slice of catching up: 2 to 5 ms (etcd ``watcher_group.go``:
``watchBatchMaxRevs`` = 1000 revisions in one response)."""
WATCH_MATCHES_AT_ONCE: Final = 10_000
"""Pairs of a change and a watched key or range that are delivered in one step, which takes some 10 ms."""

_LIST_COST: Final = 4
_BLOCKING_COST: Final = 10
"""How long it takes to begin a subscriber list, or to block a watcher, compared with serving a watcher."""
_BYTES_PER_WATCHER: Final = 1024
"""Copying this many bytes into new memory takes as long as serving a watcher."""


def delivery_matches(watchers: int, blocked: int, copied_bytes: int) -> int:
    """Return the cost of offering events to the watchers of one subscriber list, in matches."""
    return _LIST_COST + watchers + _BLOCKING_COST * blocked + copied_bytes // _BYTES_PER_WATCHER


@final
class WorkLimits:
    """The size of a slice of work, in each unit in which work is counted."""

    __slots__ = ("changes", "matches", "steps")

    def __init__(self, steps: int, matches: int) -> None:
        self.steps: Final = steps
        self.matches: Final = matches
        self.changes: Final = 2 * steps
        """A revision with more changes is large, and is delivered in several slices."""

    def steps_for_matches(self, matches: int) -> int:
        """Return the steps that take the same share of a slice as these matches."""
        return matches * self.steps // self.matches

    def steps_for_reading(self, changes: int, matches: int, size: int) -> int:
        """Return the cost of reading changes of ``size`` bytes from the history, and of matching them."""
        return changes + self.steps_for_matches(matches) + size * self.steps // WATCH_CATCH_UP_BYTES
