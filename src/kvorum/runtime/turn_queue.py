"""A queue of callbacks, of which a limited number runs in each turn of the loop.

One event can end or wake thousands of calls: a connection is lost, a leader is elected, the keys of 10,000
waiting locks are deleted. If all of them ran in the same turn, other requests would wait for half a second.
Clients take turns, so that a client with one call doesn't wait for the thousands of another one.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable
from itertools import repeat
from typing import Final, final


@final
class TurnQueue:
    """Callbacks, of which at most ``per_turn`` run in one turn of the loop. Each owner's run in order.

    Invariant: the next turn is scheduled (``_scheduled``) while callbacks wait, and after any callback.
    """

    __slots__ = ("_left", "_per_turn", "_scheduled", "_waiting")

    def __init__(self, per_turn: int) -> None:
        self._per_turn: Final = per_turn
        self._left = 0
        """How many callbacks may still run in this turn, if ``_scheduled``."""
        self._scheduled = False
        self._waiting: Final[OrderedDict[object, deque[Callable[[], object]]]] = OrderedDict()
        """The callbacks of each owner. The first owner is next."""

    def add(self, callback: Callable[[], object], owner: object = None) -> None:
        """Run a callback at once. If others wait or this turn has run enough, run it in a later turn.

        ``owner`` is the client's connection, if clients should take turns.
        """
        if not self._scheduled:
            self._begin_turn()
        if self._left and not self._waiting:
            self._left -= 1
            callback()
        else:
            self._waiting.setdefault(owner, deque()).append(callback)

    def add_repeated(self, callback: Callable[[], object], count: int, owner: object) -> None:
        """Add a callback this many times. That is fast also for thousands."""
        while count and not self._waiting:
            count -= 1
            self.add(callback, owner)
        if count:
            self._waiting.setdefault(owner, deque()).extend(repeat(callback, count))

    def finish(self) -> None:
        """Run all callbacks now, because the server stops."""
        while self._waiting:
            self._take()()

    def _take(self) -> Callable[[], object]:
        """Remove and return the next callback. Its owner is then the last one."""
        owner, callbacks = self._waiting.popitem(last=False)
        callback = callbacks.popleft()
        if callbacks:
            self._waiting[owner] = callbacks
        return callback

    def _begin_turn(self) -> None:
        self._scheduled = True
        self._left = self._per_turn
        asyncio.get_running_loop().call_soon(self._turn)

    def _turn(self) -> None:
        self._scheduled = False
        if self._waiting:
            self._begin_turn()
        while self._waiting and self._left:
            self._left -= 1
            self._take()()


@final
class TurnTime:
    """The time that one kind of work may take in each turn of the loop, counted from its first part."""

    __slots__ = ("_seconds", "_until")

    def __init__(self, seconds: float) -> None:
        self._seconds: Final = seconds
        self._until: float | None = None

    def end(self, loop: asyncio.AbstractEventLoop, now: float) -> float:
        """Return until when parts of the work may begin in this turn."""
        if self._until is None:
            self._until = now + self._seconds
            loop.call_soon(self._renew)
        return self._until

    def _renew(self) -> None:
        self._until = None
