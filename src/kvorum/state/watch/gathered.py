"""The events of several revisions, gathered so that each watcher gets them in one response.

A busy member applies many log entries in one pass. Queueing and writing a response costs more than building
an event, and it is repeated for each watcher. etcd sends several revisions in one response when a watcher
catches up, so clients expect that.
"""

from typing import Final, final

from kvorum.state.watch.response import Event, PreviousValues
from kvorum.state.watch.watcher import NO_DELETE, NO_PUT, PREV_KV, Watcher

GATHERED_BYTES = 256 * 1024  # not final: tests change it
"""The most that several gathered events take, with their previous values. Such a response needs no fragments,
and is far below the 4 MiB that gRPC clients accept by default."""
GATHERED_LISTS: Final = 16
"""An event with more subscriber lists is not gathered, because each list would need its own response."""

_EVENT_OVERHEAD_BYTES: Final = 16
"""The most that the tags and lengths around a KeyValue take."""


@final
class GatheredEvents:
    """Subscriber lists of synced watchers, each with the events that it has yet to receive.

    Invariant: a watcher needs either all events of its list, or none.
    """

    __slots__ = ("_first_revision", "_lists", "_size_bytes", "watchers")

    def __init__(self) -> None:
        self._lists: dict[int, tuple[list[Watcher], list[Event]]] = {}
        self._first_revision = self._size_bytes = 0
        self.watchers = 0
        """The number of watchers in the lists; 0 if nothing is gathered."""

    def add(self, event: Event, subscriber_lists: list[list[Watcher]], past: PreviousValues) -> bool:
        """Add the only event of a revision. Returns False if the earlier events must be delivered first."""
        first = self._first_revision if self._lists else event.revision
        unwanted, variants = NO_DELETE if event.deleted else NO_PUT, 0
        for subscribers in subscriber_lists:
            for watcher in subscribers:
                if first < watcher.next_revision <= event.revision:
                    return False
                if not watcher.variant & unwanted:
                    variants |= watcher.variant
        size = len(event.field(True, past)) if variants & PREV_KV else len(event.kv) + _EVENT_OVERHEAD_BYTES
        if self._lists and self._size_bytes + size > GATHERED_BYTES:
            return False
        self._first_revision = first
        self._size_bytes += size
        for subscribers in subscriber_lists:
            known = self._lists.get(id(subscribers))
            if known is not None:
                known[1].append(event)
            elif subscribers:  # the delivery of the earlier events may have blocked all of them
                self._lists[id(subscribers)] = subscribers, [event]
                self.watchers += len(subscribers)
        return True

    def take(self) -> list[tuple[list[Watcher], list[Event]]]:
        taken = list(self._lists.values())
        self._lists.clear()
        self._size_bytes = self.watchers = 0
        return taken
