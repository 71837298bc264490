"""Reads of keys at a member that hangs. Such a member gives no error, so the client also asks others."""

from collections.abc import Callable, Collection
from functools import partial
from math import inf
from typing import Final, final

from kvorum.client import limits
from kvorum.client.transport.calls import SingleCall
from kvorum.client.transport.connection import MemberConnection
from kvorum.net.http2.client import End

type Sent = tuple[MemberConnection, SingleCall]


def patience_seconds(timeout_seconds: float | None) -> float:
    """Return how long a read or a new watch waits for a silent member before another one gets it."""
    return min(limits.READ_PATIENCE_SECONDS, (timeout_seconds or inf) / 4)


def is_silent(connection: MemberConnection, waited_seconds: float) -> bool:
    """Return whether a member has sent nothing lately. A busy member would have sent other answers."""
    return connection.silent_seconds >= min(limits.SILENT_SECONDS, waited_seconds / 2)


@final
class SlowRead:
    """Sends a read to one more member each time its patience ends, while all that have it are silent.

    A member that sends other answers is only busy. More reads would make the cluster slower. The first answer
    ends the read, and the end of the read cancels all other calls.

    Args:
        connection: The connection of the first call.
        call: The first call. It gets the answer, from whichever member.
        send: Sends the read over a connection that is not among the given ones. Returns None without one.
        is_final: Returns whether the end of a call is an answer, which another member would give as well.
    """

    def __init__(
        self,
        connection: MemberConnection,
        call: SingleCall,
        send: Callable[[Collection[MemberConnection]], Sent | None],
        is_final: Callable[[End], bool],
    ) -> None:
        self._first: Final = call
        self._calls: Final = {connection: call}
        self._send: Final = send
        self._is_final: Final = is_final
        self._loop: Final = call.future.get_loop()
        self._timer = self._loop.call_soon(self._ask_another)
        call.future.add_done_callback(self._end)

    def _ask_another(self) -> None:
        if self._first.future.done():
            return
        seconds = self._first.patience_seconds
        self._timer = self._loop.call_later(seconds, self._ask_another)
        if not all(is_silent(connection, seconds) for connection in self._calls):
            return
        if sent := self._send(self._calls):
            connection, call = sent
            self._calls[connection] = call
            call.future.add_done_callback(partial(self._answered, connection))

    def _answered(self, connection: MemberConnection, _future: object) -> None:
        """Pass the answer of another member to the first call. After a failure, it may be asked again."""
        call = self._calls.pop(connection, None)
        if call is not None and not self._first.future.done() and self._is_final(call.future.result()):
            self._first.answer = call.answer
            self._first.ended(call.future.result())

    def _end(self, _future: object) -> None:
        self._timer.cancel()
        while self._calls:
            connection, call = self._calls.popitem()
            connection.cancel(call)
