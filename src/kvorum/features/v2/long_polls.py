"""Long polls: requests that wait for one event of a key, or for all events.

The headers are sent at once, so that the client knows the index from which it waits. Events arrive while
their log entry is applied. They are written at the end of the event loop's turn. The JSON of an event is
created once for all clients.

Each event is one HTTP chunk, as in etcd, because some clients parse chunk by chunk. An event with a long
value is first measured and then written, one piece in each step.

If a streaming client doesn't read, its events stay in the watcher. Their values count for the limit on
answers that are not read. A watcher with too many events is closed. Then the response ends, and the client
continues from the last index that it has seen.

A poll whose user loses the permission ends without an event, since its status has been sent. The client asks
again, and is refused then.

    waiting --event--> writing --one event wanted--> ended
      |                  `--stream, client reads--> waiting
      `--client gone--> removed
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, final
from weakref import WeakValueDictionary

from kvorum.features.v2.responses import KEYS, V2Responses
from kvorum.net.http1.types import HttpRequest
from kvorum.runtime.callbacks import call_back
from kvorum.runtime.tasks import lanes
from kvorum.server.v2.store import V2Server
from kvorum.storage.v2.event import LONG_VALUE, V2Event
from kvorum.storage.v2.hub import V2Watcher
from kvorum.storage.v2.request import V2Request
from kvorum.telemetry.logging import Logger


@final
class LongPolls:
    """Begins long polls, and shares the JSON of an event between them."""

    def __init__(self, v2: V2Server, responses: V2Responses, log: Logger) -> None:
        self._log: Final = log
        self._v2: Final = v2
        self._responses: Final = responses
        self._scheduled: Final[deque[LongPoll]] = deque()
        """The polls with events to write, each at most once."""
        self.open: Final[dict[LongPoll, Callable[[], bool]]] = {}
        """All polls, each with the check of its permission."""
        self.lane: Final = lanes().events
        self._last: V2Event | None = None
        self._last_json = b""
        self._lengths: Final[WeakValueDictionary[int, LineLength]] = WeakValueDictionary()
        """Those of the long events that are being written, by the identity of the event."""

    def begin(self, request: HttpRequest, parsed: V2Request, is_allowed: Callable[[], bool]) -> None:
        """Start a long poll.

        Raises:
            V2Error: EVENT_INDEX_CLEARED.
        """
        watcher = self._v2.watch(parsed.path, parsed.recursive, parsed.stream, parsed.since)
        poll = LongPoll(self, request, watcher)
        self.open[poll] = is_allowed
        request.on_cancel = poll.remove
        self._responses.begin_stream(request, watcher.start_index)
        watcher.wake = poll.wake
        if watcher.events or watcher.closed:
            poll.wake()

    def end_forbidden(self) -> None:
        """End the polls whose users have lost the permission."""
        for poll, is_allowed in list(self.open.items()):
            if not is_allowed():
                poll.forbid()

    def add(self, poll: LongPoll) -> None:
        """Schedule a long poll's events for writing at the end of the turn, or in one of the next turns."""
        self._scheduled.append(poll)
        self.lane.later(self, self._write_scheduled)

    def _write_scheduled(self) -> bool:
        while self._scheduled:
            poll = self._scheduled.popleft()
            if not call_back(self._log, poll.write_events):
                poll.abort()
            if not self.lane.has_time():
                break
        return bool(self._scheduled)

    def json(self, event: V2Event) -> bytes:
        """Return an event's line, to write it now. The last one is cached for the next client."""
        if event is not self._last:
            self._last, self._last_json = event, event.to_json(KEYS, "\n")
        return self._last_json

    def length(self, event: V2Event) -> LineLength:
        """Return the length of a long event's line. The clients that write it share the measuring."""
        return self._lengths.setdefault(id(event), LineLength(event))


@final
class LineLength:
    """The bytes of an event's line. ``size`` is complete when ``unmeasured`` has ended."""

    def __init__(self, event: V2Event) -> None:
        self.event: Final = event
        self.unmeasured: Final = event.in_pieces(KEYS)
        self.size = len(b"\n")


def _as_one_chunk(length: LineLength, request: HttpRequest) -> Iterator[str]:
    """Yield an empty piece for each step of measuring an event, and then its JSON."""
    for piece in length.unmeasured:
        length.size += len(piece.encode())
        yield ""
    request.chunk_size = length.size
    yield from length.event.in_pieces(KEYS)


@final
class LongPoll:
    """One waiting request."""

    __slots__ = ("_held", "_is_scheduled", "_pieces", "_polls", "_request", "_watcher")

    def __init__(self, polls: LongPolls, request: HttpRequest, watcher: V2Watcher) -> None:
        self._polls: Final = polls
        self._request: Final = request
        self._watcher: Final = watcher
        self._pieces: Iterator[str] | None = None
        """The rest of an event with a long value."""
        self._held = 0
        """The size of that event."""
        self._is_scheduled = False

    def wake(self) -> None:
        """Schedule the writing of new events or the end. Called while a log entry is applied."""
        if self._request.on_writable is not None:
            self._note_unsent()
        elif not self._is_scheduled:
            self._is_scheduled = True
            self._polls.add(self)

    def _note_unsent(self) -> None:
        """Note the size of all events that a client without room for them has not got yet."""
        self._request.note_unsent(self._held + self._watcher.size_bytes)

    def _resume(self) -> None:
        """Continue in one of the next turns, because many clients may have read at the same time."""
        self._request.on_writable = None
        self._request.note_unsent(0)
        self.wake()

    def remove(self) -> None:
        self._watcher.remove()
        self._polls.open.pop(self, None)
        self._request.on_cancel = None

    def forbid(self) -> None:
        """Drop the unsent events, which a snapshot may have brought together with the loss, and end."""
        self.remove()
        while self._watcher.take() is not None:
            pass
        self.wake()

    def abort(self) -> None:
        """End the response after an internal error, so that the client can retry."""
        if self._request.chunk_rest:
            self._request.abort()
        else:
            self._end(b"")

    def write_events(self) -> None:
        """Write the events until the client stops reading, or the turn is over."""
        self._is_scheduled = False
        request, watcher, polls = self._request, self._watcher, self._polls
        while not request.cancelled and (piece := self._next_piece()) is not None:
            if watcher.closed and not watcher.events and self._pieces is None:
                self._end(piece)
                return
            if piece and not request.send(piece):
                request.on_writable = self._resume
                self._note_unsent()
                return
            if (watcher.events or self._pieces is not None) and not polls.lane.has_time():
                self.wake()
                return
        if watcher.closed and not request.cancelled:
            self._end(b"")

    def _next_piece(self) -> bytes | None:
        if self._pieces is None:
            event = self._watcher.take()
            if event is None or event.value_size < LONG_VALUE:
                return None if event is None else self._polls.json(event)
            self._pieces = _as_one_chunk(self._polls.length(event), self._request)
            self._held = event.value_size
        self._polls.lane.spend()
        piece = next(self._pieces, None)
        if piece is None:
            self._pieces, self._held = None, 0
            return b"\n"
        return piece.encode()

    def _end(self, last: bytes) -> None:
        self.remove()
        self._request.end(last)
