"""Keeps counting proposals whose calls have timed out, until their entries are applied.

Some limits count what this member has proposed and not yet applied. An entry may wait behind slow ones for
much longer than its call. Without this count, a client could exceed the limit again after each timeout.

A follower that gets no entries for longer than a timeout cannot see its proposals in the log. It stops
counting them, so its clients can add as much again after each timeout.
"""

from collections import deque
from typing import Final, Protocol, final

from kvorum import errors

_TIMEOUTS: Final = frozenset(
    error.message
    for error in (
        errors.ERR_TIMEOUT,
        errors.ERR_TIMEOUT_DUE_TO_CONNECTION_LOST,
        errors.ERR_TIMEOUT_DUE_TO_LEADER_FAIL,
    )
)


def is_timeout(error: errors.EtcdError | None) -> bool:
    """Return whether the result of a proposal is a timeout."""
    return error is not None and error.message in _TIMEOUTS


class LogPositions(Protocol):
    """How far a member has got in the log (``node.Node``)."""

    applied_index: int

    @property
    def log_end(self) -> tuple[int, int]:
        """The current term, and the index of the last entry in the log."""


@final
class TimedOutProposals:
    """The sum of an amount, such as a size, over proposals that may still wait to be applied."""

    def __init__(self, member: LogPositions) -> None:
        self._member: Final = member
        self._waiting: Final[deque[tuple[int, int]]] = deque()
        """The last index at each timeout, and the amount. The caller's limit bounds their number."""
        self._total = 0

    def add(self, amount: int) -> None:
        """Count a proposal until all entries that are in the log now are applied."""
        if amount:
            self._waiting.append((self._member.log_end[1], amount))
            self._total += amount

    @property
    def total(self) -> int:
        """The sum of the amounts. A new leader may have shortened the log."""
        member, waiting = self._member, self._waiting
        while waiting and min(waiting[0][0], member.log_end[1]) <= member.applied_index:
            self._total -= waiting.popleft()[1]
        return self._total
