"""Timeouts of calls, with few timers."""

import asyncio
from collections.abc import Callable
from typing import Final, final

from kvorum.client import limits
from kvorum.runtime.backoff import backoff
lazy from kvorum.client.transport.calls import SingleCall
lazy from kvorum.client.transport.connection import MemberConnection

_SLOTS_PER_SECOND: Final = 100
_BRIEF_REFUSALS: Final = 30
_BRIEF_REFUSAL_SECONDS: Final = 10.0
"""The longest pause after the first so many refusals, while an operator is probably still at work."""


@final
class Deadlines:
    """Passes calls to ``expired`` at their deadlines.

    Calls whose deadlines are in the same 10 ms form a slot and share a timer. A timer for each call would
    take a third of the call's processor time.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, expired: Callable[[SingleCall, MemberConnection], None]
    ) -> None:
        self._expired: Final = expired
        self._loop: Final = loop
        self._slots: Final[dict[int, dict[SingleCall, MemberConnection]]] = {}
        self._timers: Final[dict[int, asyncio.TimerHandle]] = {}
        self._newest = 0
        """The slot that the next call is likely to share. It may be empty; the others are not."""

    def add(self, call: SingleCall, connection: MemberConnection, deadline: float) -> int:
        """Expire a call at ``deadline`` (loop time), or up to 10 ms later. Returns a slot for ``remove``."""
        number = int(deadline * _SLOTS_PER_SECOND) + 1
        slot = self._slots.get(number)
        if slot is None:
            slot = self._slots[number] = {}
            self._timers[number] = self._loop.call_at(number / _SLOTS_PER_SECOND, self._expire, number)
            previous, self._newest = self._newest, number
            self._drop_if_empty(previous)
        slot[call] = connection
        return number

    def remove(self, call: SingleCall, number: int) -> None:
        slot = self._slots.get(number)
        if slot is not None:
            slot.pop(call, None)
            if not slot and number != self._newest:
                self._drop_if_empty(number)

    def _drop_if_empty(self, number: int) -> None:
        """Forget a slot without calls. With a timeout of hours, there would be a million of them."""
        if number in self._slots and not self._slots[number]:
            del self._slots[number]
            self._timers.pop(number).cancel()

    def _expire(self, number: int) -> None:
        del self._timers[number]
        for call, connection in self._slots.pop(number).items():
            self._expired(call, connection)


def retry_seconds(retries: int) -> float:
    """Return the pause before the next attempt of a call that was repeated this many times."""
    return backoff(retries, limits.FIRST_CALL_RETRY_SECONDS, limits.LONGEST_CALL_RETRY_SECONDS)


def refusal_seconds(refusals: int) -> float:
    """Return the pause after a refusal, which follows so many others. A failed login is costly."""
    longest = _BRIEF_REFUSAL_SECONDS if refusals < _BRIEF_REFUSALS else limits.LONGEST_LOGIN_PAUSE_SECONDS
    return backoff(refusals, limits.LONGEST_CALL_RETRY_SECONDS, longest)
