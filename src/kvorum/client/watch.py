"""A watch delivers each change of its keys once, in the order of revisions.

``watching/stream.py`` gets the responses, also after a failure. This module hands their events to the reader.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice, repeat
from typing import Any, Final, final

from kvorum.client import limits
from kvorum.client.errors import EtcdError
from kvorum.client.expiry import Seconds, seconds_of
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.results import Event, key_value
from kvorum.client.threads import forks
from kvorum.client.transport.calls import second_reader
from kvorum.client.transport.watch_start import WatchStart
from kvorum.client.watching.stream import Failure, WatchStream
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb

_DELETE: Final = kv_pb2.Event.DELETE


@final
class _DraftEvent:
    """Has the layout of an ``Event``, and becomes one when its fields are set.

    The constructor of a frozen dataclass takes three times as long, because it cannot assign to its fields.
    """

    __slots__ = ("deleted", "kv", "previous")


@final
class _Answer:
    """A response, and those of its events that are converted already."""

    __slots__ = ("_rest", "events", "response")

    def __init__(self, response: pb.WatchResponse, *, previous: bool) -> None:
        self.response: Final = response
        self.events: Final[list[Event]] = []
        self._rest: Final = events_of(response.events, previous=previous)

    def convert_some(self) -> bool:
        """Convert the next events. Return whether all are converted."""
        self.events.extend(islice(self._rest, limits.EVENTS_PER_TURN))
        return len(self.events) == len(self.response.events)


@final
@guarded_async
class AsyncWatch:
    """The changes of a key or a range, as an asynchronous iterator.

        async with client.watch(prefix("jobs/")) as events:
            async for event in events:
                ...

    Once the block is entered, the watch is active, so that no later change is missed. The block also closes
    the watch. ``watch`` explains when one without a block begins.

    Guarantees: events come in the order of their revisions, each one once. If the connection or the member
    fails, the watch continues at another member where it stopped. A slow reader delays only its own events.
    If its login is refused then, it logs a warning and keeps trying, so that it survives a new password.

    The watch asks for progress every 5 s, so that it can resume after a compaction although its keys are
    quiet. With etcd before 3.5.13 or its gRPC proxy, it relies on their notification every ten minutes.

    Reading it may fail.

    Raises:
        CompactedError: Events that the watch may need were compacted, for example while it had no member.
        FutureRevisionError: The cluster was restored from a backup: it has an older revision or another ID,
            lacks the last event, or has a write that the watch has passed without seeing it. Only a restore
            that bumps the revision is certain to end the watch, because that last check sees no deletions,
            and no ranges of more than 10,000 keys.
        EtcdError: The user may not read the keys, or the member refuses the watch for another reason.
    """

    _is_awaited = False
    """Whether a task waits for the watch to begin."""

    def __init__(self, stream: WatchStream) -> None:
        self._stream: Final = stream
        self._take: Callable[[WatchStream, pb.WatchResponse, Sequence[Event]], Sequence[Event]]
        self._take = WatchStream.take
        """Returns the events of a response that the reader gets."""
        self._answer: _Answer | None = None
        """The response whose events are being converted."""
        self._events: Final[deque[Event]] = deque()
        """The unread events. The thread of a blocking reader may take the first of them at any time."""
        self._taken_events: Final = map(deque.popleft, repeat(self._events))  # raises IndexError without one
        self._refusal: Exception | None = None
        """Why the watch could not begin, until its block or its first read has raised that."""
        self._start: WatchStart | None = None
        """Set until a watch from now on is entered or read."""
        if not stream.cursor.next:
            self._start = WatchStart(stream.session._settings.addresses, stream.session.revision)
            self._start.run_soon(self._start_unread)
        forks.register(self)

    def __repr__(self) -> str:
        phase = self._stream.phase
        state = "closed" if phase.is_closed else "active" if phase.is_confirmed else "not begun"
        return f"<AsyncWatch {self._stream.keys} revision={max(self.revision, 0)} {state}>"

    @property
    def revision(self) -> int:
        """The revision up to which all events were read. A new watch can begin at the next one.

        See ``request_progress`` for old releases of etcd.
        """
        with suppress(IndexError):  # no event waits
            return self._events[0].revision - 1
        return self._stream.cursor.revision

    @property
    def closed(self) -> bool:
        """Whether the watch has ended, and all its events were read."""
        return self._stream.phase.is_closed and not self._events and self._refusal is None

    async def __aenter__(self) -> AsyncWatch:
        await self._wait_started(is_block=True)
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Event:
        while True:
            try:
                return self._events.popleft()
            except IndexError:
                if self.closed:
                    raise StopAsyncIteration from None
            self._events.extend(await self.batch())

    async def batch(self, *, wait_seconds: Seconds | None = None) -> Sequence[Event]:
        """Return the events that arrived together. It contains all changes of each revision in it.

        An empty batch means that the watch is ``closed``, that the member has reported progress, or that
        ``wait_seconds`` have passed. None means no limit. If the watch has not begun yet, the call first
        waits for that, up to the client's timeout.

        The watch waits through an outage, so an empty batch does not prove that the keys are unchanged.
        ``revision`` tells how far the watch has got.
        """
        seconds = seconds_of(wait_seconds)
        if self.closed:
            await asyncio.sleep(0)  # a loop that does not check it must not block other tasks
        stream = self._stream
        answers = stream.progress.answers
        if self._start is not None or self._refusal is not None or not stream.has_started:
            await self._wait_started(is_block=False)
        start = stream.cursor.next
        try:
            async with asyncio.timeout(seconds) as waiting:
                while not self._events and not stream.phase.is_closed and stream.cursor.next == start:
                    if stream.progress.answers > answers:
                        break
                    if events := await self._receive():
                        return events
        except TimeoutError:
            if not waiting.expired():
                raise
        found = []
        with suppress(IndexError):  # another thread has taken the last event
            while self._events:
                found.append(self._events.popleft())
        return tuple(found)

    def request_progress(self) -> None:
        """Ask the member how far the watch has got. The response is an empty batch, and sets ``revision``.

        etcd's gRPC proxy does not ask the member.
        etcd may ignore the request while the watch is behind. Before 3.4.25 and 3.5.8 it responds at once,
        and older events may still follow. So the watch does not resume from such a response.
        """
        self._stream.request_progress()

    def close(self) -> None:
        """End the watch. Events that have arrived can still be read, but a huge response may be lost."""
        self._refusal = None
        self._stream.close()

    # -- within --------------------------------------------------------------------------------------------

    async def _wait_started(self, *, is_block: bool) -> None:
        """Return when a member watches, or raise why none does."""
        if self._is_awaited:
            raise second_reader()
        start, self._is_awaited = self._start, True
        try:
            if start is not None:
                if is_block:
                    start.stop()  # the program waits by itself, so the writes of other tasks need not
                await start.take_over()
            if (refusal := self._refusal) is not None:
                self._refusal = None
                raise refusal
            await self._stream.start(self._keep_events)
        except asyncio.CancelledError:
            if start is not None:
                start.is_late = True
            raise
        finally:
            self._is_awaited = False
            if start is not None:
                start.stop()
        self._start = None
        if start is not None and not is_block:
            start.warn_of_gap(self._stream.cursor.next - 1)

    async def _start_unread(self) -> None:
        """Start the watch before it has a reader, and keep an error for that reader."""
        try:
            await self._stream.start(self._keep_events)
        except (EtcdError, RuntimeError) as error:
            self.close()
            self._refusal = error

    def _after_fork(self) -> None:
        if self._start is not None:
            self._start.leave_to_parent()
        self._is_awaited = False

    def _unread(self, event: Event) -> None:
        """Return an event once more, because its reader was interrupted."""
        self._events.appendleft(event)

    def _unread_batch(self, events: Sequence[Event]) -> None:
        self._events.extendleft(reversed(events))

    async def _keep_events(self) -> None:
        self._events.extend(await self._receive())

    async def _receive(self) -> Sequence[Event]:
        """Return the events of the next response. After a cancellation, the next reader continues with it."""
        stream = self._stream
        if self._answer is None:
            response = await stream.read()
            if isinstance(response, Failure):
                await stream.recover(response)
            if not isinstance(response, pb.WatchResponse):
                return ()
            self._answer = _Answer(response, previous=stream.request.prev_kv)
        answer = self._answer
        while not answer.convert_some():  # noqa: ASYNC110 - it lets other tasks run, and waits for nothing
            await asyncio.sleep(0)
        if self._answer is not answer:
            raise second_reader()
        self._answer = None
        return self._take(stream, answer.response, answer.events)


async def started(create: Callable[[], AsyncWatch]) -> AsyncWatch:
    """Return a new watch when it has begun, for ``Client.watch``. Its block or its reader gets any error."""
    watch = create()
    if (start := watch._start) is not None:
        watch._start = None
        start.stop()
        await start.take_over()
        await watch._start_unread()
    return watch


def events_of(messages: Iterable[kv_pb2.Event], *, previous: bool) -> Iterator[Event]:
    """Yield messages as values. ``previous`` is whether the watch has asked for previous key-values."""
    for message in messages:
        event: Any = _DraftEvent()
        event.kv = key_value(message.kv)
        event.deleted = message.type == _DELETE
        event.previous = key_value(message.prev_kv) if previous and message.HasField("prev_kv") else None
        event.__class__ = Event
        yield event
