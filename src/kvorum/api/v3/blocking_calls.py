"""Unary calls that may wait for a long time. Most have their own task; the memory budget limits them.

A call that waits for a lock owns a key in the lock's queue. If the client cancels the call, the key should be
deleted before the client's next request. So ``Waiter.leave`` runs at once on cancellation, not when the
task is scheduled.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final, Protocol, final

from kvorum import errors
from kvorum.base import limits
from kvorum.errors import EtcdError
from kvorum.net.grpc.connection import CallConnection
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2.streams import CLOSED
from kvorum.net.priority_calls import PRIORITY_METHODS
from kvorum.runtime.memory import MemoryBudget, long_bytes
from kvorum.runtime.tasks import drop_cancellation, lanes, paced

type _End = Callable[[EtcdError], None]
"""Ends a call with an error."""


class Waiter(Protocol):
    """A call's place in the queue of a lock or an election."""

    def answer(self) -> None:
        """Note that the client has its response."""

    def leave(self) -> None:
        """Give up the place."""


@final
class BlockingCalls:
    """All unary calls of a member that may wait without a time limit.

    Invariant: no connection in ``_by_connection`` is without calls, and ``total`` counts all calls there.
    """

    def __init__(
        self, memory: MemoryBudget, *, max_per_connection: int = limits.MAX_WAITING_CALLS_PER_CONNECTION
    ) -> None:
        self.total = 0
        self._pool: Final = memory.waiting_calls
        self._max_per_connection: Final = max_per_connection
        self._by_connection: Final[dict[CallConnection, int]] = {}
        self._tasks: Final[dict[UnaryCall, _End]] = {}
        self._stopped = False
        self._long_names: Final = memory.long_keys
        """Counts the long names of locks and elections for which calls wait."""

    @contextmanager
    def track(self, call: StreamCall, name_bytes: int = 0) -> Iterator[None]:
        """Count a call, which keeps a name of this length, towards the limits while the ``with`` block runs.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        self._enter(call, name_bytes)
        try:
            yield
        finally:
            self._leave(call, name_bytes)

    def _enter(self, call: UnaryCall | StreamCall, name_bytes: int) -> None:
        count = self._by_connection.get(call.connection, 0)
        fits = count < limits.ASSURED_WAITING_CALLS or self._pool.has_room(limits.WAITING_CALL_BYTES)
        if (
            not fits
            or count >= self._max_per_connection
            or not self._long_names.has_room(long_bytes(name_bytes))
        ):
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        self._by_connection[call.connection] = count + 1
        self.total += 1
        self._pool.used += limits.WAITING_CALL_BYTES
        self._long_names.used += long_bytes(name_bytes)

    def _leave(self, call: UnaryCall | StreamCall, name_bytes: int) -> None:
        if count := self._by_connection.pop(call.connection) - 1:
            self._by_connection[call.connection] = count
        self.total -= 1
        self._pool.used -= limits.WAITING_CALL_BYTES
        self._long_names.used -= long_bytes(name_bytes)

    def add(self, call: UnaryCall, end: _End) -> None:
        """Count a call without a task, until ``remove``. ``end`` must fail it. Raises as ``start``."""
        if self._stopped:
            raise errors.ERR_STOPPED
        self._enter(call, 0)
        self._tasks[call] = end

    def remove(self, call: UnaryCall) -> None:
        self._leave(call, 0)
        del self._tasks[call]

    def start(
        self,
        call: UnaryCall,
        answer: Coroutine[Any, Any, bytes],
        entry: Waiter | None = None,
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
            self._enter(call, name_bytes)
        except EtcdError:
            answer.close()
            raise
        lane = lanes().logins if call.method in PRIORITY_METHODS else lanes().requests
        task = asyncio.get_running_loop().create_task(paced(lane, call.connection, answer))
        result = result_of or result_without_code

        def reply() -> None:
            answer = result(task)
            if answer is not None:
                call.reply(answer)

        def done(task: asyncio.Task[bytes]) -> None:
            self._leave(call, name_bytes)
            del self._tasks[call]
            answer.close()  # it has not begun if the task was cancelled at once
            if entry is not None:
                # A closed call has lost its connection, and its cancellation waits for its turn.
                if call.state == CLOSED or task.cancelled() or task.exception() is not None:
                    entry.leave()
                else:
                    entry.answer()
            call.on_cancel = None  # a cycle: ``cancel`` refers to the call
            drop_cancellation(task)
            if not task.cancelled():
                # Reading it marks it as retrieved: if the call is gone, run_deferred does nothing.
                error = task.exception()
                call.run_deferred(reply)
                errors.drop_frames(error)

        self._tasks[call] = end
        call.on_cancel = cancel
        task.add_done_callback(done)

    def end(self, is_affected: Callable[[UnaryCall], bool], error: EtcdError) -> None:
        for call, end in list(self._tasks.items()):
            if is_affected(call):
                end(error)

    def stop(self) -> None:
        """Fail all calls and refuse new ones, so that clients retry at another member."""
        self._stopped = True
        self.end(lambda _: True, errors.ERR_STOPPED())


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
