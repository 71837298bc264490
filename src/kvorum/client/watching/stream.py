"""The whole responses of one watch, from whichever member works.

If a stream fails, the watch retries, and resumes after the last change that its reader has taken.
"""

import asyncio
import logging
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from copy import copy
from typing import Any, Final, NamedTuple, final

from kvorum.base.golang import MAX_INT64
from kvorum.client import limits
from kvorum.client.errors import CompactedError, EtcdError, FutureRevisionError, error_of
from kvorum.client.interruptions.signals import Finalizer
from kvorum.client.keys import prefix
from kvorum.client.results import Event
from kvorum.client.threads import forks
from kvorum.client.transport.calls import ClientStream, second_reader, wait_readable
from kvorum.client.transport.ends import may_resume
from kvorum.client.transport.session import ClientSession, decode
from kvorum.client.transport.slow_read import patience_seconds
from kvorum.client.watching.attempts import WatchAttempts
from kvorum.client.watching.cursor import ALL_WATCHES, ProgressRequests, WatchCursor
from kvorum.client.watching.progress import is_reliable, leave_if_hung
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
from kvorum.proto import rpc_pb2 as pb

_LOGGER: Final = logging.getLogger("kvorum.client.watch")
_NOT_BEGUN: Final = "the member has not begun the watch in time"
RESTORED: Final = "the history that the watch has seen was replaced, as by the restore of a backup"
_CHECKED_KEYS: Final = 10_000
"""The largest range that a resuming watch searches for unseen writes, because the member reads all of it."""
_PROGRESS_REQUEST: Final = pb.WatchRequest(progress_request=pb.WatchProgressRequest()).SerializeToString()


@final
class _Phase:
    """The life of a watch. Once a member has confirmed it, it is continued for as long as it takes."""

    is_confirmed = False
    is_closed = False


@final
class Failure(NamedTuple):
    """Why ``WatchStream.read`` has no response."""

    error: EtcdError
    call: ClientStream | None
    """The stream that has ended, or None if none could be opened."""
    cancellation: pb.WatchResponse | None
    """The response with which the member has ended the watch, if it has sent one."""


@final
class WatchStream:
    """The part of a watch that ``AsyncWatch``, ``kvorumctl`` and ``kvorum.etcd3`` share.

    Its one reader passes each result of ``read`` back before it reads again: a response to ``take``, which
    moves the cursor, and a failure to ``recover``. Each new stream starts at the cursor, so no event is lost.
    """

    resumes = True
    """False: treat each failure as a restore, because no check reveals all. Recipes then read again."""
    resumes_as_etcdctl = False
    """True: resume even at the compacted revision, or after the greatest one. See ``_first_revision``."""
    read_keys: Callable[[], Awaitable[int]] | None = None
    """If set, each stream starts after the revision that this returns, so the watch needs no history."""

    def __init__(
        self,
        session: ClientSession,
        request: pb.WatchCreateRequest,
        start_revision: int,
        timeout_seconds: float | None,
        max_bytes: int = 0,
    ) -> None:
        self.session: Final = session
        self.request: Final = copy(request)
        self.request.progress_notify = True  # with an old etcd, only these let a watch outlast a compaction
        self._timeout_seconds: Final = timeout_seconds
        self._max_bytes: Final = max_bytes
        self.call: ClientStream | None = None
        """The stream on which a member has responded."""
        self._attempts = WatchAttempts(patience_seconds(timeout_seconds))
        self._finalizer = Finalizer(self._attempts.abandon)
        self.phase: Final = _Phase()
        self.cursor: Final = WatchCursor(self.request, start_revision)
        self.progress: Final = ProgressRequests()
        self.retries: Final = WatchRetries()
        self.outlasts: Callable[[EtcdError], bool] = session.awaits_password
        """Tells which refusals the watch waits through once it has begun."""
        self._written = 0
        """The client's newest write, until a watch from now on has skipped it."""
        self._work: asyncio.Task[None] | None = None
        """What the reader waits for while there is no stream."""
        self._resuming: asyncio.Task[None] | None = None
        """Opens the stream after a failed one."""
        forks.register(self)

    @property
    def has_started(self) -> bool:
        """Whether ``start`` has nothing left to do."""
        return self.phase.is_confirmed and not self._written

    @property
    def keys(self) -> str:
        """The keys as a program would write them, for ``repr`` and the log."""
        start, end = self.request.key, self.request.range_end
        if not end:
            return f"{start!r:.100}"
        if (start, end) == prefix(start):
            return f"prefix({start!r:.100})"
        return f"from_key({start!r:.100})" if end == b"\0" else f"span({start!r:.100}, {end!r:.100})"

    async def start(self, receive: Callable[[], Awaitable[object]]) -> None:
        """Let the reader receive until a member confirms the watch, for at most the client's timeout."""
        if not self.cursor.next:
            self._written = self.session.revision
        try:
            async with asyncio.timeout(self._timeout_seconds):
                while not self.phase.is_confirmed and not self.phase.is_closed:
                    await receive()
                if 0 < self.cursor.next <= self._written and not self.phase.is_closed:
                    await self._unless_closed(self._skip_until(self._written))
                self._written = 0
        except TimeoutError:
            error = self._timeout_error()
            self.close()
            raise error from None
        except EtcdError:
            self.close()
            raise

    async def read(self) -> pb.WatchResponse | Failure | None:
        """Return the next response, and open a stream for it if there is none. None follows ``close``."""
        if self._work is not None or self._attempts.has_reader:
            raise second_reader()
        call, cancellation = self.call, None
        try:
            if call is None:
                call = self.call = await self._open()
            message = None if call is None else await call.read()
            if message is not None:
                response = decode(pb.WatchResponse, message)
                if response.canceled:
                    cancellation = response
                    raise watch_refusal(response)
                if self.session.namespace is not None:
                    self.session.namespace.leave_events(response.events)
                return response
            if self.phase.is_closed:
                return None
            raise error_of(UNAVAILABLE, "the member has ended the watch")
        except EtcdError as error:
            self.call = self._resuming = None
            if call is not None:
                call.cancel()
            return Failure(error, call, cancellation)

    def take(self, response: pb.WatchResponse, converted: Sequence[Event]) -> Sequence[Event]:
        """Return the new events of a response, and act on a confirmation or on progress."""
        events = self.cursor.take(response, converted)
        if response.created:
            if not self.phase.is_confirmed and self.resumes:
                self.keep_current()
            self.phase.is_confirmed = True
            self.session.cluster_id = response.header.cluster_id or self.session.cluster_id
            self.retries.note_success()
            self._attempts.cancel()
            if self.progress.is_wanted:
                self.request_progress()
        elif response.watch_id == ALL_WATCHES:
            if self.resumes:
                is_trusted = self.progress.reliable_stream is self.call
                self.cursor.note_progress(response.header.revision, is_reliable=is_trusted)
                self.progress.note_response()
            else:
                self.progress.ignore_response()
        return events

    async def recover(self, failure: Failure) -> None:
        """Prepare the next attempt after an error that another one may not get. Raise every other error."""
        error, call, _ = failure
        # A watch that reads its keys again needs no history, so losing that is only an outage.
        if self.read_keys is not None and isinstance(error, CompactedError | FutureRevisionError):
            if not self.phase.is_confirmed:
                return
            error, call = error_of(UNAVAILABLE, error.message), None
        self.retries.note_error(error)
        if call is not None and self._asks_for_fragments(error, call):
            return
        if isinstance(error, CompactedError) and self.cursor.pass_compaction(error.compact_revision):
            return
        if self.retries.needs_login(error, self.session.is_stale_token(error), self.session.forget_login):
            self._attempts.cancel()  # they have the same token
        else:
            is_transient = may_resume(error.code, error.message)
            if not is_transient and self.phase.is_confirmed and self.resumes and self.outlasts(error):
                await self._wait_after_refusal(error)
                return
            # Only an unconfirmed watch gives up: if no member is reachable, or instead of a timeout.
            is_last = self._timeout_seconds is None and self.retries.are_exhausted
            if not is_transient or (not self.phase.is_confirmed and (call is None or is_last)):
                self.close()
                raise error
            if call is not None:
                self.session.channel.note_broken(call)
        if (seconds := self.retries.count_failure(asyncio.get_running_loop().time())) is not None:
            await self._unless_closed(asyncio.sleep(seconds))

    def request_progress(self) -> None:
        """Ask for progress on behalf of the reader, as soon as a member has confirmed the watch."""
        self.progress.is_wanted = True
        if self.call is not None and self.phase.is_confirmed:
            self.call.write(_PROGRESS_REQUEST)

    def keep_current(self, responses: int = 0) -> None:
        """Ask for progress at intervals, until the watch is closed or nothing else refers to it.

        Its stream has had ``responses`` messages so far.
        """
        reference = weakref.ref(self)

        def tick() -> None:
            if (stream := reference()) is not None:
                stream._tick(responses)

        asyncio.get_running_loop().call_later(limits.PROGRESS_SECONDS, tick)

    def close(self) -> None:
        """End all streams and pauses, so that a waiting ``read`` or ``recover`` returns."""
        self.phase.is_closed = True
        if self.call is not None:
            self.call.cancel()
        self._attempts.cancel()
        for task in (self._work, self._resuming):
            if task is not None:
                task.cancel()
        self._work = self._resuming = None  # the traceback of a cancelled task refers to the watch
        self._finalizer.cancel()

    # -- within --------------------------------------------------------------------------------------------

    def _after_fork(self) -> None:
        """Leave the streams to the parent. If the child reads, it resumes like after a failure."""
        if self.call or self._attempts.streams or self._work or self._resuming:
            forks.keep(self.call, self._attempts, self._work, self._resuming)
            self.call = self._work = self._resuming = None
        self._attempts = WatchAttempts(patience_seconds(self._timeout_seconds))
        self._finalizer.cancel()
        self._finalizer = Finalizer(self._attempts.abandon)

    def _tick(self, responses: int) -> None:
        if self.phase.is_closed or self.session.closed:
            return
        if (call := self.call) is None or call.is_readable:
            self.keep_current()
            return  # responses must not pile up for a reader that is away
        self.keep_current(call.responses)
        if call.responses == responses and len(self.session.channel.addresses) > 1:
            self.session.renewals.spawn(leave_if_hung(self.session, call, self.request.key or b"\0"))

        async def ask() -> None:
            if await is_reliable(self.session, call.connection):
                self._confirm_position(call)

        self.session.renewals.spawn(ask())

    def _confirm_position(self, call: ClientStream) -> None:
        """Ask a reliable member for progress, without an empty batch for the reader."""
        if call is self.call and self.progress.is_due(call):
            call.write(_PROGRESS_REQUEST)

    async def _open(self) -> ClientStream | None:
        """Ask members for the watch. Return the first stream with an answer, or None after ``close``."""
        while not self.phase.is_closed:
            if self._attempts.needs_another:
                if self._resuming is not None and self._resuming.done():
                    self._resuming.result()  # a reader that polls may never wait long enough for its error
                await self._unless_closed(self._resume() if self.phase.is_confirmed else self._ask_member())
            if self._resuming is not None:
                self._resuming.cancel()  # it has ended, or an earlier attempt has got an answer
                self._resuming = None
            if self._attempts.streams and (call := await self._attempts.take_answered(self.session.channel)):
                return call
        return None

    async def _resume(self) -> None:
        """Wait for the next stream. It also opens while a reader that polls is away."""
        if self._resuming is None:
            self._resuming = asyncio.create_task(self._ask_member())
            self._resuming.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.shield(self._resuming)

    async def _ask_member(self) -> None:
        start_revision = await self._first_revision()
        if self.resumes_as_etcdctl:
            start_revision = min(start_revision, MAX_INT64)  # a broken member may send any number
        call = await self.session.stream("Watch/Watch", self._timeout_seconds, require_leader=True)
        if self._max_bytes:
            call.max_message_bytes = self._max_bytes
        elif call.max_message_bytes < limits.MESSAGE_BYTES:
            self.request.fragment = True  # a large answer would end the stream
        self.cursor.drop_fragments()
        if start_revision != self.request.start_revision:
            self._attempts.cancel()  # whichever attempt wins must start at the same revision
            self.request.start_revision = start_revision
        request = pb.WatchRequest(create_request=self.request)  # a copy, so each attempt gets one prefix
        if self.session.namespace is not None:
            self.session.namespace.enter_watch(request.create_request)
        self._attempts.add(call, request.SerializeToString())

    async def _first_revision(self) -> int:
        """Return the next revision, or the one before it if that was compacted, so that the watch fails.

        etcd before 3.5.16 accepts a watch from the compacted revision, but leaves out its deletions.
        """
        if self.read_keys is not None:
            return await self.read_keys() + 1
        if not self.phase.is_confirmed:
            return self.cursor.next
        # In one history, the store's revision >= reached, and the keys as of `before` match the events.
        is_replaced = not self.resumes
        before, reached = max(self.cursor.next - 1, 1), self.cursor.reached
        try:
            found = await self._range(self.cursor.probe(before))
            has_gone_back = found.header.revision < reached
            is_replaced = (
                is_replaced or self.cursor.contradicts(found) or await self._has_unseen_write(before)
            )
        except CompactedError:
            return self.cursor.next if self.resumes_as_etcdctl else before
        except FutureRevisionError:
            has_gone_back = before <= reached  # otherwise, the watch was meant to start in the future
        except EtcdError as error:
            if may_resume(error.code, error.message) or error.message == ERR_AUTH_FAILED.message:
                raise  # the watch itself reports other errors that concern it
            has_gone_back = False
        if has_gone_back:
            raise FutureRevisionError(ERR_FUTURE_REV.code, ERR_FUTURE_REV.message)
        if is_replaced:
            raise FutureRevisionError(ERR_FUTURE_REV.code, RESTORED)
        return self.cursor.next

    async def _has_unseen_write(self, revision: int) -> bool:
        """Return whether a key, as of a revision, has a write that the watch has passed as progress."""
        create, quiet_since = self.request, self.cursor.quiet_since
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
        return await self.session.call(
            "KV/Range", request, pb.RangeResponse, self._timeout_seconds, repeatable=True
        )

    def _timeout_error(self) -> EtcdError:
        """Return the error for a watch that has not begun in time, and avoid its members."""
        self._attempts.avoid_members(self.session.channel)
        if self.call is not None:
            self.session.channel.avoid(self.call.connection)
        if self.retries.last_error:
            return error_of(*self.retries.last_error)
        if self.call is None and not self._attempts.streams:
            return self.session.channel.no_answer()
        return error_of(UNAVAILABLE, _NOT_BEGUN)

    async def _skip_until(self, written: int) -> None:
        """Skip the events up to a revision that this client has written, which the member did not have yet.

        A read confirms that the cluster has this revision. It may have been restored from an older backup.
        """
        now = await self._range(self.cursor.probe())
        if now.header.revision >= written:
            self.cursor.next = written + 1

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

    async def _wait_after_refusal(self, error: EtcdError) -> None:
        """Pause, since the program may be about to call ``set_password``, or an operator to grant a role."""
        if not self.retries.refusals:
            _LOGGER.warning("the watch of %s was refused, and retries: %s", self.keys, error.message)
        self._attempts.cancel()
        await self._unless_closed(asyncio.sleep(self.retries.count_refusal()))

    def _asks_for_fragments(self, error: EtcdError, call: ClientStream) -> bool:
        """Ask for fragments from now on if a stream ended in a large response. Return whether to retry now.

        By default, a watch begins without them. The time that etcd needs for a fragment grows with the square
        of its events: a deletion of 150,000 keys takes minutes in fragments, and a second without them.
        """
        is_too_large = error.code == RESOURCE_EXHAUSTED and not may_resume(error.code, error.message)
        is_large = is_too_large or call.need > limits.FRAGMENT_BYTES
        if self.request.fragment or self._max_bytes or not is_large:
            return False
        self.request.fragment = True
        self._attempts.cancel()
        return is_too_large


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
