"""Finds the priority calls in the input that an overloaded member has no time for.

A connection normally runs each request as soon as it has parsed it, which is cheapest. Under overload, its
bytes can therefore wait for seconds, and a renewal or a probe among them would wait as long. So a connection
whose input is overdue *reads ahead*: it parses the requests, runs those with priority
(``net/priority_calls.py``), and queues the others for its next turns. Parsing costs a fraction of running, so
it keeps up.
"""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum.runtime.memory import MemoryBudget
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.timers import Timers

OVERDUE_SECONDS = 0.05  # not final: tests change it
"""A member that is merely saturated handles its input sooner, so that it does not pay for queueing calls."""
_ALWAYS_QUEUED: Final = 4
"""Calls that a connection may queue however little memory is left, so that a quiet client is always heard."""


@final
class ReadAhead:
    """The connections whose input waits, oldest first. Invariant: while there are any, a timer is set."""

    def __init__(self, memory: MemoryBudget) -> None:
        self._calls: Final = memory.calls
        self._requests: Final = memory.grpc_requests
        self._waiting: Final[OrderedDict[object, tuple[float, Callable[[], bool]]]] = OrderedDict()
        self._has_timer = False

    def add(self, timers: Timers, connection: object, step: Callable[[], bool]) -> None:
        """Submit ``step`` once the input of a connection is overdue, unless it is removed before."""
        if connection not in self._waiting:
            self._waiting[connection] = timers.time() + OVERDUE_SECONDS, step
            if not self._has_timer:
                self._set_timer(timers, OVERDUE_SECONDS)

    def remove(self, connection: object) -> None:
        """Forget a connection whose input is handled."""
        self._waiting.pop(connection, None)

    def has_room(self, queued: int) -> bool:
        """Return whether a connection that has queued so many calls may parse another one.

        Full pools close connections, whereas input that is not parsed only slows its sender down.
        """
        calls, requests = self._calls, self._requests
        return queued < _ALWAYS_QUEUED or (calls.used < calls.limit and requests.used < requests.limit // 4)

    def _set_timer(self, timers: Timers, seconds: float) -> None:
        self._has_timer = True
        timers.call_later(seconds, partial(self._submit_overdue, timers))

    def _submit_overdue(self, timers: Timers) -> None:
        self._has_timer = False
        now, lane = timers.time(), scheduler_of(timers).read_ahead
        while self._waiting:
            connection = next(iter(self._waiting))
            due, step = self._waiting[connection]
            if due > now:
                self._set_timer(timers, max(due - now, OVERDUE_SECONDS / 4))
                return
            del self._waiting[connection]
            lane.later(connection, step)
