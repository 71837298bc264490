"""Unary calls that may wait for a long time. Each has its own task; their number is limited.

A call that waits for a lock owns a key in the lock's queue. If the client cancels the call, the key should be
deleted before the client's next request. So ``QueueEntry.leave`` runs at once on cancellation, not when the
task is scheduled.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final, final

from kvorum import errors
from kvorum.api.v3.concurrency.queues import QueueEntry
from kvorum.base import limits
from kvorum.errors import EtcdError
from kvorum.net.grpc.connection import CallConnection
from kvorum.net.grpc.server import StreamCall, UnaryCall
from kvorum.net.http2.streams import CLOSED
from kvorum.runtime.memory import Pool, long_bytes
from kvorum.runtime.tasks import lanes, paced

_End = Callable[[EtcdError], None]
"""Ends a call with an error."""


@final
class BlockingCalls:
    """All unary calls of a member that may wait without a time limit.

    If there are too many, a new call takes the place of the newest one of the connection that has the most,
    unless its own connection has about as many. So a few clients cannot use all places.

    Invariant: no connection in ``_by_connection`` is without calls, and ``total`` counts all calls there.
    """

    def __init__(
        self,
        long_names: Pool,
        *,
        max_total: int = limits.MAX_WAITING_CALLS,
        max_per_connection: int = limits.MAX_WAITING_CALLS_PER_CONNECTION,
    ) -> None:
        self.total = 0
        self._max_total: Final = max_total
        self._max_per_connection: Final = max_per_connection
        self._by_connection: Final[dict[CallConnection, dict[UnaryCall | StreamCall, tuple[_End, int]]]] = {}
        """By call: how to end it, and the size of its name if that is long."""
        self._tasks: Final[dict[UnaryCall, _End]] = {}
        self._stopped = False
        self._long_names: Final = long_names
        """Counts the long names of locks and elections for which calls wait."""

    @contextmanager
    def track(self, call: StreamCall, name_bytes: int = 0) -> Iterator[None]:
        """Count a call, which keeps a name of this length, towards the limits while the ``with`` block runs.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        self._enter(call, lambda error: call.close(error.code, error.message), name_bytes)
        try:
            yield
        finally:
            self._leave(call)

    def _enter(self, call: UnaryCall | StreamCall, end: _End, name_bytes: int) -> None:
        name_bytes = long_bytes(name_bytes)
        if not self._long_names.has_room(name_bytes):
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        count = len(self._by_connection.get(call.connection, ()))
        if count >= self._max_per_connection:
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        if self.total >= self._max_total:
            self._end_another(count)
        self._by_connection.setdefault(call.connection, {})[call] = end, name_bytes
        self.total += 1
        self._long_names.used += name_bytes

    def _end_another(self, count: int) -> None:
        """End a call of the connection with the most calls, for a connection that has ``count``.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS: no connection has clearly more.
        """
        most = max(self._by_connection.values(), key=len)
        if len(most) < count + 2:
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        call, (end, _) = next(reversed(most.items()))
        self._leave(call)
        end(errors.ERR_REQUEST_TOO_MANY_REQUESTS())

    def _leave(self, call: UnaryCall | StreamCall) -> None:
        """Stop counting a call. Does nothing if it was ended for another one."""
        calls = self._by_connection.get(call.connection, {})
        entered = calls.pop(call, None)
        if entered is not None:
            self.total -= 1
            self._long_names.used -= entered[1]
            if not calls:
                del self._by_connection[call.connection]

    def start(
        self,
        call: UnaryCall,
        answer: Coroutine[Any, Any, bytes],
        entry: QueueEntry | None = None,
        result_of: Callable[[asyncio.Task[bytes]], bytes | None] | None = None,
        name_bytes: int = 0,
    ) -> None:
        """Answer ``call`` with the coroutine's result. If the call is cancelled, cancel the coroutine.

        ``result_of`` returns the task's result or raises the error for the client. By default errors lose
        their code. It may also return None and answer the call later. ``name_bytes`` is the length of a name
        that the call keeps while it waits.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED.
        """

        def cancel() -> None:
            task.cancel()
            if entry is not None:
                entry.leave()

        def end(error: EtcdError) -> None:
            call.fail(error.code, error.message)
            cancel()

        try:
            if self._stopped:
                raise errors.ERR_STOPPED
            self._enter(call, end, name_bytes)
        except EtcdError:
            answer.close()
            raise
        task = asyncio.get_running_loop().create_task(paced(lanes().requests, call.connection, answer))
        result = result_of or result_without_code

        def reply() -> None:
            answer = result(task)
            if answer is not None:
                call.reply(answer)

        def done(task: asyncio.Task[bytes]) -> None:
            self._leave(call)
            del self._tasks[call]
            answer.close()  # it has not begun if the task was cancelled at once
            if entry is not None:
                # A closed call has lost its connection, and its cancellation waits for its turn.
                if call.state == CLOSED or task.cancelled() or task.exception() is not None:
                    entry.leave()
                else:
                    entry.answer()
            call.on_cancel = None  # a cycle: ``cancel`` refers to the call
            if not task.cancelled():
                # Reading it marks it as retrieved: if the call is gone, run_deferred does nothing.
                error = task.exception()
                call.run_deferred(reply)
                errors.drop_frames(error)

        self._tasks[call] = end
        call.on_cancel = cancel
        task.add_done_callback(done)

    def end(self, methods: tuple[str, ...], error: EtcdError) -> None:
        """Fail the unary calls whose paths begin with one of ``methods``."""
        for call, end in list(self._tasks.items()):
            if call.method.startswith(methods):
                end(error)

    def stop(self) -> None:
        """Fail all calls and refuse new ones, so that clients retry at another member."""
        self._stopped = True
        for end in list(self._tasks.values()):
            end(errors.ERR_STOPPED())


def result_without_code(task: asyncio.Task[bytes]) -> bytes:
    """Return a task's result. Errors lose their code, as in etcd's inner client; only the text remains.

    Raises:
        EtcdError: UNKNOWN, with the text of the task's error.
    """
    try:
        return task.result()
    except EtcdError as error:
        raise without_code(error) from None


def without_code(error: EtcdError) -> EtcdError:
    """Return an error with its text and the code UNKNOWN, as etcd's inner client does."""
    return EtcdError(errors.UNKNOWN, error.message)
