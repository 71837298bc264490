"""Events that are delivered to very many watchers in steps.

Between the steps, watches may begin and end. If a watcher is removed from a list, the last one takes its
place. So each list is served from its end. A watcher that was served needs a later revision, so it is not
served again after it has moved. The same holds for a new watcher.
"""

from collections.abc import Iterable
from typing import Final, final

from kvorum.state.watch.response import EventBatch
from kvorum.state.watch.watcher import Watcher


@final
class LongDelivery:
    """Subscriber lists, each with its events.

    Args:
        matched: the lists of one group. They may be searched during the delivery.
        revision: a watcher is served if it needs this revision or an earlier one.
        next_revision: what the watchers need next after they were served.
    """

    __slots__ = ("_current", "_left", "_matched", "is_complete", "next_revision", "revision")

    def __init__(
        self, matched: Iterable[tuple[list[Watcher], EventBatch]], revision: int, next_revision: int
    ) -> None:
        self._matched: Final = iter(matched)
        self._current = next(self._matched, None)
        self.revision: Final = revision
        self.next_revision: Final = next_revision
        self.is_complete = False
        self._left = len(self._current[0]) if self._current is not None else 0
        """Number of watchers of the current list that were not served yet."""

    def take(self, most: int) -> tuple[list[Watcher], EventBatch] | None:
        """Return up to ``most`` watchers to serve now, with their events; None if all were served."""
        while self._current is not None:
            subscribers, batch = self._current
            end = min(self._left, len(subscribers))
            if end:
                self._left = max(end - most, 0)
                return subscribers[self._left : end], batch
            self._current = next(self._matched, None)
            self._left = len(self._current[0]) if self._current is not None else 0
        self.is_complete = True
        return None
