"""A watch delivers each change of its keys once, in the order of revisions.

If its stream fails, the client retries, and the watch resumes after the last change that it has received.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import suppress
from enum import Enum
from itertools import islice, repeat
from typing import Any, Final, final

from kvorum.client import limits
from kvorum.client.errors import CompactedError, EtcdError, FutureRevisionError, error_of
from kvorum.client.expiry import Seconds, seconds_of
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.interruptions.signals import Finalizer
from kvorum.client.keys import Keys, key_range, prefix
from kvorum.client.results import Event, key_value
from kvorum.client.threads import forks
from kvorum.client.transport.calls import ClientStream, second_reader, wait_readable
from kvorum.client.transport.ends import may_resume
from kvorum.client.transport.session import decode
from kvorum.client.transport.slow_read import patience_seconds
from kvorum.client.transport.watch_start import WatchStart
from kvorum.client.watching.attempts import WatchAttempts
from kvorum.client.watching.cursor import ALL_WATCHES, ProgressRequests, WatchCursor
from kvorum.client.watching.progress import keep_current
from kvorum.client.watching.retries import WatchRetries
from kvorum.errors import (
    CODE_NAMES,
    ERR_AUTH_FAILED,
    ERR_COMPACTED,
    ERR_FUTURE_REV,
    RESOURCE_EXHAUSTED,
    UNAVAILABLE,
    UNKNOWN,
)
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.client.transport.session import ClientSession

_LOGGER: Final = logging.getLogger(__name__)
_NOT_BEGUN: Final = "the member has not begun the watch in time"
_RESTORED: Final = "the history that the watch has seen was replaced, as by the restore of a backup"
_CHECKED_KEYS: Final = 10_000
"""The largest range that a resuming watch searches for unseen writes, because the member reads all of it."""
_DELETE: Final = kv_pb2.Event.DELETE
_PROGRESS_REQUEST: Final = pb.WatchRequest(progress_request=pb.WatchProgressRequest()).SerializeToString()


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
        self._rest: Final = _events_of(response.events, previous=previous)

    def convert_some(self) -> bool:
        """Convert the next events. Return whether all are converted."""
        self.events.extend(islice(self._rest, limits.EVENTS_PER_TURN))
        return len(self.events) == len(self.response.events)


@final
class _Phase(Enum):
    """The life of a watch. Once a member has confirmed it, it is continued for as long as it takes."""

    STARTING = False, False
    ACTIVE = True, False
    CLOSED = True, True
    CLOSED_EARLY = False, True

    def __init__(self, has_begun: bool, is_closed: bool) -> None:
        self.has_begun = has_begun
        self.is_closed = is_closed

    def after_confirmation(self) -> _Phase:
        return _Phase.CLOSED if self.is_closed else _Phase.ACTIVE

    def after_close(self) -> _Phase:
        return _Phase.CLOSED if self.has_begun else _Phase.CLOSED_EARLY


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
    _resumes = True
    """False: treat each failure as a restore, because no check reveals all. Recipes then read again."""

    def __init__(
        self,
        session: ClientSession,
        keys: Keys,
        start_revision: int,
        *,
        previous: bool,
        puts: bool,
        deletes: bool,
        max_bytes: int,
        timeout_seconds: float | None,
    ) -> None:
        self._call: ClientStream | None = None
        """The stream on which a member has responded."""
        self._attempts = WatchAttempts(patience_seconds(timeout_seconds))
        self._finalizer = Finalizer(self._attempts.abandon)
        self._session: Final = session
        self._timeout_seconds: Final = timeout_seconds
        self._max_bytes: Final = max_bytes
        self._create: Final = _create_request(keys, previous=previous, puts=puts, deletes=deletes)
        self._phase = _Phase.STARTING
        self._cursor: Final = WatchCursor(self._create, start_revision)
        self._progress: Final = ProgressRequests()
        self._retries: Final = WatchRetries()
        self._written = 0
        """The client's newest write, until a watch from now on has skipped it."""
        self._work: asyncio.Task[None] | None = None
        """What the reader waits for while there is no stream."""
        self._resuming: asyncio.Task[None] | None = None
        """Opens the stream after a failed one."""
        self._outlasts: Callable[[EtcdError], bool] = session.awaits_password
        """Tells which refusals the watch waits through once it has begun."""
        self._answer: _Answer | None = None
        """The response whose events are being converted."""
        self._events: Final[deque[Event]] = deque()
        """The unread events. The thread of a blocking reader may take the first of them at any time."""
        self._taken_events: Final = map(deque.popleft, repeat(self._events))  # raises IndexError without one
        self._refusal: Exception | None = None
        """Why the watch could not begin, until its block or its first read has raised that."""
        self._start: WatchStart | None = None
        """Set until a watch from now on is entered or read."""
        if not start_revision:
            self._start = WatchStart(session._settings.addresses, session.revision)
            self._start.run_soon(self._begin_unread)
        forks.register(self)

    def __repr__(self) -> str:
        state = "closed" if self._phase.is_closed else "active" if self._phase.has_begun else "not begun"
        return f"<AsyncWatch {self._keys} revision={max(self.revision, 0)} {state}>"

    @property
    def revision(self) -> int:
        """The revision up to which all events were read. A new watch can begin at the next one.

        See ``request_progress`` for old releases of etcd.
        """
        with suppress(IndexError):  # no event waits
            return self._events[0].revision - 1
        return self._cursor.revision

    @property
    def closed(self) -> bool:
        """Whether the watch has ended, and all its events were read."""
        return self._phase.is_closed and not self._events and self._refusal is None

    async def __aenter__(self) -> AsyncWatch:
        await self._wait_begun(is_block=True)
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
        answers = self._progress.answers
        if self._start is not None or self._refusal is not None or not self._phase.has_begun or self._written:
            await self._wait_begun(is_block=False)
        start = self._cursor.next
        try:
            async with asyncio.timeout(seconds) as waiting:
                while not self._events and not self._phase.is_closed and self._cursor.next == start:
                    if self._progress.answers > answers:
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
        self._progress.want()
        if self._call is not None and self._phase.has_begun:
            self._call.write(_PROGRESS_REQUEST)

    def close(self) -> None:
        """End the watch. Events that have arrived can still be read, but a huge response may be lost."""
        self._phase, self._refusal = self._phase.after_close(), None
        if self._call is not None:
            self._call.cancel()
        self._attempts.cancel()
        for task in (self._work, self._resuming):
            if task is not None:
                task.cancel()
        self._work = self._resuming = None  # the traceback of a cancelled task refers to the watch
        self._finalizer.cancel()

    # -- within --------------------------------------------------------------------------------------------

    @property
    def _keys(self) -> str:
        """The keys as a program would write them, for ``repr`` and the log."""
        start, end = self._create.key, self._create.range_end
        if not end:
            return f"{start!r:.100}"
        if (start, end) == prefix(start):
            return f"prefix({start!r:.100})"
        return f"from_key({start!r:.100})" if end == b"\0" else f"span({start!r:.100}, {end!r:.100})"

    async def _wait_begun(self, *, is_block: bool) -> None:
        """Return when a member watches, or raise why none does."""
        if self._is_awaited:
            raise second_reader()
        start, self._is_awaited = self._start, True
        try:
            if start is not None:
                if is_block:
                    start.end()  # the program waits by itself, so the writes of other tasks need not
                await start.take_over()
            if (refusal := self._refusal) is not None:
                self._refusal = None
                raise refusal
            await self._establish()
        except asyncio.CancelledError:
            if start is not None:
                start.is_late = True
            raise
        finally:
            self._is_awaited = False
            if start is not None:
                start.end()
        self._start = None
        if start is not None and not is_block:
            start.warn_of_gap(self._cursor.next - 1)

    async def _begin_unread(self) -> None:
        """Begin the watch before it has a reader, and keep an error for that reader."""
        try:
            await self._establish()
        except (EtcdError, RuntimeError) as error:
            self.close()
            self._refusal = error

    async def _establish(self) -> None:
        """Ask members until one confirms the watch, for at most the client's timeout."""
        if not self._cursor.next:
            self._written = self._session.revision
        try:
            async with asyncio.timeout(self._timeout_seconds):
                while not self._phase.has_begun and not self._phase.is_closed:
                    self._events.extend(await self._receive())
                if 0 < self._cursor.next <= self._written and not self._phase.is_closed:
                    await self._unless_closed(self._skip_until(self._written))
                self._written = 0
        except TimeoutError:
            error = self._timeout_error()
            self.close()
            raise error from None
        except EtcdError:
            self.close()
            raise

    def _after_fork(self) -> None:
        """Leave the streams to the parent. If the child reads, it resumes like after a failure."""
        if self._start is not None:
            self._start.leave_to_parent()
        if self._call or self._attempts.streams or self._work or self._resuming:
            forks.keep(self._call, self._attempts, self._work, self._resuming)
            self._call = self._work = self._resuming = None
        self._attempts = WatchAttempts(patience_seconds(self._timeout_seconds))
        self._finalizer.cancel()
        self._finalizer = Finalizer(self._attempts.abandon)
        self._is_awaited = False

    def _confirm_position(self, call: ClientStream) -> None:
        """Ask a reliable member for progress, without an empty batch for the reader."""
        if call is self._call and self._progress.is_due(call):
            call.write(_PROGRESS_REQUEST)

    def _unread(self, event: Event) -> None:
        """Return an event once more, because its reader was interrupted."""
        self._events.appendleft(event)

    def _unread_batch(self, events: Sequence[Event]) -> None:
        self._events.extendleft(reversed(events))

    async def _receive(self) -> Sequence[Event]:
        """Return the events of the next response. Continue the watch at another member if it has ended."""
        if self._work is not None or self._attempts.has_reader:
            raise second_reader()
        if self._answer is not None:
            return await self._continue_response(self._answer)
        call = self._call
        try:
            if call is None:
                call = self._call = await self._open()
            message = None if call is None else await call.read()
            if message is not None:
                response = decode(pb.WatchResponse, message)
                if response.canceled:
                    raise self._error_of(response)
                if self._session.namespace is not None:
                    self._session.namespace.leave_events(response.events)
                self._answer = _Answer(response, previous=self._create.prev_kv)
                return await self._continue_response(self._answer)
            if self._phase.is_closed:
                return ()
            raise error_of(UNAVAILABLE, "the member has ended the watch")
        except EtcdError as error:
            self._call = self._resuming = None
            if call is not None:
                call.cancel()
            await self._recover(error, call)
            return ()

    def _error_of(self, cancellation: pb.WatchResponse) -> EtcdError:
        return watch_refusal(cancellation)

    async def _continue_response(self, answer: _Answer) -> Sequence[Event]:
        """Return the events of an answer. After a cancellation, the next reader continues with it."""
        while not answer.convert_some():  # noqa: ASYNC110 - it lets other tasks run, and waits for nothing
            await asyncio.sleep(0)
        if self._answer is not answer:
            raise second_reader()
        self._answer = None
        return self._take(answer.response, answer.events)

    async def _open(self) -> ClientStream | None:
        """Ask members for the watch. Return the first stream with an answer, or None after ``close``."""
        while not self._phase.is_closed:
            if self._attempts.needs_another:
                if self._resuming is not None and self._resuming.done():
                    self._resuming.result()  # a reader that polls may never wait long enough for its error
                await self._unless_closed(self._resume() if self._phase.has_begun else self._begin())
            if self._resuming is not None:
                self._resuming.cancel()  # it has ended, or an earlier attempt has got an answer
                self._resuming = None
            if self._attempts.streams and (call := await self._attempts.take_answered(self._session.channel)):
                return call
        return None

    async def _resume(self) -> None:
        """Wait for the next stream. It also opens while a reader that polls is away."""
        if self._resuming is None:
            self._resuming = asyncio.create_task(self._begin())
            self._resuming.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.shield(self._resuming)

    async def _begin(self) -> None:
        start_revision = await self._first_revision()
        call = await self._session.stream("Watch/Watch", self._timeout_seconds, require_leader=True)
        if self._max_bytes:
            call.max_message_bytes = self._max_bytes
        elif call.max_message_bytes < limits.MESSAGE_BYTES:
            self._create.fragment = True  # a large answer would end the stream
        self._cursor.drop_fragments()
        if start_revision != self._create.start_revision:
            self._attempts.cancel()
            self._create.start_revision = start_revision
        request = pb.WatchRequest(create_request=self._create)  # a copy, so each attempt gets one prefix
        if self._session.namespace is not None:
            self._session.namespace.enter_watch(request.create_request)
        self._attempts.add(call, request.SerializeToString())

    async def _first_revision(self) -> int:
        """Return the next revision, or the one before it if that was compacted, so that the watch fails.

        etcd before 3.5.16 accepts a watch from the compacted revision, but leaves out its deletions.
        """
        if not self._phase.has_begun:
            return self._cursor.next
        is_replaced = not self._resumes
        before, reached = max(self._cursor.next - 1, 1), self._cursor.reached
        try:
            found = await self._range(self._cursor.probe(before))
            has_gone_back = found.header.revision < reached
            is_replaced = (
                is_replaced or self._cursor.contradicts(found) or await self._has_unseen_write(before)
            )
        except CompactedError:
            return before
        except FutureRevisionError:
            has_gone_back = before <= reached
        except EtcdError as error:
            if may_resume(error.code, error.message) or error.message == ERR_AUTH_FAILED.message:
                raise  # the watch itself reports other errors that concern it
            has_gone_back = False
        if has_gone_back:
            raise FutureRevisionError(ERR_FUTURE_REV.code, ERR_FUTURE_REV.message)
        if is_replaced:
            raise FutureRevisionError(ERR_FUTURE_REV.code, _RESTORED)
        return self._cursor.next

    async def _has_unseen_write(self, revision: int) -> bool:
        """Return whether a key, as of a revision, has a write that the watch has passed as progress."""
        create, quiet_since = self._create, self._cursor.quiet_since
        if not quiet_since or pb.WatchCreateRequest.NOPUT in create.filters:
            return False
        request = pb.RangeRequest(
            key=create.key or b"\0", range_end=create.range_end, revision=revision, count_only=True, limit=1
        )
        if not 0 < (await self._range(request)).count <= _CHECKED_KEYS:
            return False
        request.count_only, request.keys_only, request.min_mod_revision = False, True, quiet_since
        return any(quiet_since <= kv.mod_revision <= revision for kv in (await self._range(request)).kvs)

    async def _range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        return await self._session.call(
            "KV/Range", request, pb.RangeResponse, self._timeout_seconds, repeatable=True
        )

    def _timeout_error(self) -> EtcdError:
        """Return the error for a watch that has not begun in time, and avoid its members."""
        self._attempts.avoid_members(self._session.channel)
        if self._call is not None:
            self._session.channel.avoid(self._call.connection)
        if self._retries.last_error:
            return error_of(*self._retries.last_error)
        if self._call is None and not self._attempts.streams:
            return self._session.channel.no_answer()
        return error_of(UNAVAILABLE, _NOT_BEGUN)

    async def _skip_until(self, written: int) -> None:
        """Skip the events up to a revision that this client has written, which the member did not have yet.

        A read confirms that the cluster has this revision. It may have been restored from an older backup.
        """
        now = await self._range(self._cursor.probe())
        if now.header.revision >= written:
            self._cursor.move_to(written + 1)

    async def _unless_closed(self, work: Coroutine[Any, Any, None]) -> None:
        """Do something that ends early after ``close``, or if an earlier attempt gets an answer."""
        task = self._work = asyncio.create_task(work)
        try:
            await wait_readable([*self._attempts.streams.values()], task)
        finally:
            self._work = None
            task.cancel()
        if task.done() and not task.cancelled():
            task.result()

    async def _recover(self, error: EtcdError, call: ClientStream | None) -> None:
        """Prepare the next attempt after an error that another one may not get. Raise every other error."""
        self._retries.note_error(error)
        if call is not None and self._asks_for_fragments(error, call):
            return
        if isinstance(error, CompactedError) and self._cursor.pass_compaction(error.compact_revision):
            return
        if self._retries.needs_login(error, self._session.is_stale_token(error), self._session.forget_login):
            self._attempts.cancel()  # they have the same token
        else:
            is_transient = may_resume(error.code, error.message)
            if not is_transient and self._phase.has_begun and self._resumes and self._outlasts(error):
                await self._wait_after_refusal(error)
                return
            is_last = self._timeout_seconds is None and self._retries.are_exhausted
            if not is_transient or (not self._phase.has_begun and (call is None or is_last)):
                self.close()
                raise error
            if call is not None:
                self._session.channel.note_broken(call)
        if (seconds := self._retries.count_failure(asyncio.get_running_loop().time())) is not None:
            await self._unless_closed(asyncio.sleep(seconds))

    async def _wait_after_refusal(self, error: EtcdError) -> None:
        """Pause, since the program may be about to call ``set_password``, or an operator to grant a role."""
        if not self._retries.refusals:
            _LOGGER.warning("the watch of %s was refused, and retries: %s", self._keys, error.message)
        self._attempts.cancel()
        await self._unless_closed(asyncio.sleep(self._retries.count_refusal()))

    def _asks_for_fragments(self, error: EtcdError, call: ClientStream) -> bool:
        """Ask for fragments from now on if a stream ended in a large response. Return whether to retry now.

        By default, a watch begins without them. The time that etcd needs for a fragment grows with the square
        of its events: a deletion of 150,000 keys takes minutes in fragments, and a second without them.
        """
        is_too_large = error.code == RESOURCE_EXHAUSTED and not may_resume(error.code, error.message)
        if (
            self._create.fragment
            or self._max_bytes
            or not (is_too_large or call.need > limits.FRAGMENT_BYTES)
        ):
            return False
        self._create.fragment = True
        self._attempts.cancel()
        return is_too_large

    def _take(self, response: pb.WatchResponse, converted: Sequence[Event]) -> Sequence[Event]:
        """Return the new events of a response, and act on a confirmation or on progress."""
        events = self._cursor.take(response, converted)
        if response.created:
            if not self._phase.has_begun and self._resumes:
                keep_current(self)
            self._phase = self._phase.after_confirmation()
            self._session.cluster_id = response.header.cluster_id or self._session.cluster_id
            self._retries.note_success()
            self._attempts.cancel()
            if self._progress.is_wanted:
                self.request_progress()
        elif response.watch_id == ALL_WATCHES:
            if self._resumes:
                is_reliable = self._progress.reliable_stream is self._call
                self._cursor.note_progress(response.header.revision, is_reliable=is_reliable)
                self._progress.note_response()
            else:
                self._progress.ignore_response()
        return events


async def begun(create: Callable[[], AsyncWatch]) -> AsyncWatch:
    """Return a new watch when it has begun, for ``Client.watch``. Its block or its reader gets any error."""
    watch = create()
    if (start := watch._start) is not None:
        watch._start = None
        start.end()
        await start.take_over()
        await watch._begin_unread()
    return watch


def _create_request(keys: Keys, *, previous: bool, puts: bool, deletes: bool) -> pb.WatchCreateRequest:
    start, end = key_range(keys)
    request = pb.WatchCreateRequest(key=start, range_end=end, prev_kv=previous, progress_notify=True)
    if not puts:
        request.filters.append(pb.WatchCreateRequest.NOPUT)
    if not deletes:
        request.filters.append(pb.WatchCreateRequest.NODELETE)
    return request


def _events_of(messages: Iterable[kv_pb2.Event], *, previous: bool) -> Iterator[Event]:
    """Yield messages as values. ``previous`` is whether the watch has asked for previous key-values."""
    for message in messages:
        event: Any = _DraftEvent()
        event.kv = key_value(message.kv)
        event.deleted = message.type == _DELETE
        event.previous = key_value(message.prev_kv) if previous and message.HasField("prev_kv") else None
        event.__class__ = Event
        yield event


def watch_refusal(response: pb.WatchResponse) -> EtcdError:
    """Return the error of a watch that the member has cancelled, which is a text of Go's gRPC library."""
    if response.compact_revision:
        compacted = CompactedError(ERR_COMPACTED.code, ERR_COMPACTED.message)
        compacted.compact_revision = response.compact_revision
        return compacted
    code, _, message = response.cancel_reason.removeprefix("rpc error: code = ").partition(" desc = ")
    if message and code in CODE_NAMES:
        return error_of(CODE_NAMES.index(code), message)
    return error_of(UNKNOWN, response.cancel_reason or "the member has cancelled the watch")
