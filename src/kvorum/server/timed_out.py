"""Keeps counting proposals whose calls have timed out, until their entries are applied.

Some limits count what this member has proposed and not yet applied. An entry may wait behind slow ones for
much longer than its call. Without this count, a client could exceed the limit again after each timeout.

A follower that gets no entries cannot see its proposals in the log, although the others apply them. So it
first catches up, as for a linearizable read.
"""

from collections import deque
from typing import Final, final

from kvorum import errors
from kvorum.server.position import MemberPosition
from kvorum.server.reads.linearizable import LinearizableReads

_TIMEOUTS: Final = frozenset(
    error.message
    for error in (
        errors.ERR_TIMEOUT,
        errors.ERR_TIMEOUT_DUE_TO_CONNECTION_LOST,
        errors.ERR_TIMEOUT_DUE_TO_LEADER_FAIL,
    )
)


def is_timeout(error: errors.EtcdError | None) -> bool:
    return error is not None and error.message in _TIMEOUTS


@final
class TimedOutProposals:
    """The sum of an amount, such as a size, over proposals that may still wait to be applied."""

    def __init__(self, position: MemberPosition, reads: LinearizableReads) -> None:
        self._position: Final = position
        self._reads: Final = reads
        self._waiting: Final[deque[tuple[int, int]]] = deque()
        """The last index after each catch-up, and the amount. The caller's limit bounds their number."""
        self._unseen = 0
        """The amount of proposals that this member's log may lack."""
        self._is_catching_up = False
        self._total = 0

    def add(self, amount: int) -> None:
        """Count a proposal until this member has caught up, and has applied all entries that it has then."""
        self._unseen += amount
        self._total += amount
        self._catch_up()

    def _catch_up(self) -> None:
        """Wait for the entries that are committed now. If too many reads wait, ``total`` tries again."""
        amount = self._unseen
        if not amount or self._is_catching_up:
            return

        def caught_up(error: errors.EtcdError | None) -> None:
            self._is_catching_up = False
            if error is None:
                self._unseen -= amount
                self._waiting.append((self._position.log_end[1], amount))
            if error is None or is_timeout(error) or error == errors.ERR_LEADER_CHANGED():
                self._catch_up()

        self._is_catching_up = True
        self._reads.wait(caught_up, 0)

    @property
    def total(self) -> int:
        """The sum of the amounts. A new leader may have shortened the log."""
        if not self._total:
            return 0
        self._catch_up()
        position, waiting = self._position, self._waiting
        while waiting and min(waiting[0][0], position.log_end[1]) <= position.applied_index:
            self._total -= waiting.popleft()[1]
        return self._total
