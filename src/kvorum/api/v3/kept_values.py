"""Limits the proposed puts with ``ignore_value``. Further ones wait for their turn.

Such a put is short, but it stores the key's value again. The quota is checked before a request is proposed,
so it cannot count that value. Thousands of proposed puts could fill the disks of all members.
"""

from collections import deque
from functools import partial
from typing import Final, NamedTuple, final

from kvorum import errors
from kvorum.base import limits
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.runtime.memory import Pool
from kvorum.runtime.tasks import lanes
from kvorum.server.proposals import Done, ProposeWrite
from kvorum.server.proposer import Quota
from kvorum.server.timed_out import TimedOutProposals, is_timeout
from kvorum.state.apply.applier import Result

_ALLOWED_BYTES: Final = 1 << 30
"""What the proposed puts may add if each keeps a value of the largest size, unless the quota is larger."""
_ALLOWED_PUTS: Final = 64
"""So many may be proposed, however large values may be."""
_PUT_BYTES: Final = 400
"""The memory of a parsed put, without its key."""


def unless_cancelled(
    call: UnaryCall, propose: ProposeWrite, number: int, body: bytes, done: Done, parsed: object, user: bytes
) -> None:
    if call.cancelled:
        raise errors.ERR_STOPPED  # a timeout would mean that the write may yet be applied
    propose(number, body, done, parsed, user)


class _Write(NamedTuple):
    call: UnaryCall
    puts: int
    number: int
    body: bytes
    done: Done
    parsed: object
    user: bytes

    @property
    def memory_bytes(self) -> int:
        """The memory of the call, with its request in both forms."""
        return limits.WAITING_CALL_BYTES + 2 * len(self.body) + self.puts * _PUT_BYTES


@final
class ValueKeepingPuts:
    """Counts the puts with ``ignore_value`` that this member has proposed and not yet applied.

    Invariant: while writes wait, another awaits room or its result, or ``_continue`` is scheduled.
    """

    def __init__(
        self, timed_out: TimedOutProposals, quota: Quota, pool: Pool, max_request_bytes: int
    ) -> None:
        self._quota: Final = quota
        self._pool: Final = pool
        largest_values = max(quota.limit_bytes, _ALLOWED_BYTES) // max(max_request_bytes, 1)
        self._max_puts: Final = max(largest_values, _ALLOWED_PUTS)
        self._puts = 0
        self._timed_out: Final = timed_out
        self._waiting: Final[deque[_Write]] = deque()

    def propose(
        self, call: UnaryCall, puts: int, number: int, body: bytes, done: Done, parsed: object, user: bytes
    ) -> None:
        """Propose a request with this many such puts, like ``Proposer``, or let it wait."""
        write = _Write(call, puts, number, body, done, parsed, user)
        if not self._waiting and self._fits(puts):
            self._take_turn(write, self._quota.proposer.propose)
        elif self._pool.has_room(write.memory_bytes):
            self._pool.used += write.memory_bytes
            self._waiting.append(write)
            lanes().requests.later(self, self._continue)
        else:
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS

    def _fits(self, puts: int) -> bool:
        """Return whether so many more puts may be proposed. One request always fits."""
        proposed = self._puts + self._timed_out.total
        return not proposed or proposed + puts <= self._max_puts or not self._quota.limit_bytes

    def _continue(self) -> bool:
        """Propose or refuse the oldest waiting write. Returns False if there is none, or it must wait on."""
        if not self._waiting or (self._puts and not self._fits(self._waiting[0].puts)):
            return False
        write, quota = self._waiting.popleft(), self._quota
        self._pool.used -= write.memory_bytes
        try:
            if write.call.cancelled or quota.proposer.is_stopped:
                raise errors.ERR_STOPPED
            if not quota.has_room_for(len(write.body)):
                raise errors.ERR_NO_SPACE
            if not self._fits(write.puts):  # earlier puts have timed out
                raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
            propose: ProposeWrite = partial(unless_cancelled, write.call, quota.proposer.propose)
            if quota.delay is not None:
                # Earlier puts may have filled the quota. This one claims a single byte, because a write
                # whose permission is unchecked must not cost any history.
                propose = quota.delay(1, propose) or propose
            self._take_turn(write, propose)
        except errors.EtcdError as error:
            errors.drop_frames(error)
            write.done(Result(0, b"", error))
        return True

    def _take_turn(self, write: _Write, propose: ProposeWrite) -> None:
        puts, done = write.puts, write.done

        def applied(result: Result) -> None:
            nonlocal puts
            self._puts -= puts
            self._quota.store.backend.count_uncommitted()
            if is_timeout(result.error):
                self._timed_out.add(puts)
            puts = 0  # this is called again if ``done`` raises
            if self._waiting:
                lanes().requests.later(self, self._continue)
            done(result)

        propose(write.number, write.body, applied, write.parsed, write.user)
        self._puts += puts
