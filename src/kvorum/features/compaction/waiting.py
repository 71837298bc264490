"""Delays writes that find the quota full while a compaction can still make room.

No margin is large enough for every writer, and the NOSPACE alarm would stop the whole cluster.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, final

from kvorum import errors
from kvorum.base import limits
from kvorum.runtime.callbacks import call_back
from kvorum.server.node import Node
from kvorum.server.proposals import Done, ProposeWrite
from kvorum.state.apply.applier import Result
from kvorum.state.apply.operations import TxnOp
from kvorum.telemetry.logging import Logger

_POLL_SECONDS: Final = 0.01


class _Write(NamedTuple):
    cost_bytes: int
    memory_bytes: int
    deadline: float
    propose: Callable[[], None]
    done: Done


@final
class WaitingWrites:
    """The writes that wait for room, oldest first. None of them has been proposed."""

    def __init__(self, node: Node, wake_compactor: Callable[[], None], log: Logger) -> None:
        self._node: Final = node
        self._wake_compactor: Final = wake_compactor
        self._log: Final = log
        self._writes: Final[deque[_Write]] = deque()
        self._pool: Final = node.memory.waiting_calls
        """If these writes filled the pool of proposals instead, it would refuse the compaction."""
        self._is_polling = False

    @property
    def needed_bytes(self) -> int:
        """The room that the oldest write needs, or 0 if none waits."""
        return self._writes[0].cost_bytes if self._writes else 0

    def delay(self, cost_bytes: int, through: ProposeWrite | None) -> ProposeWrite | None:
        """Return what proposes a write when it fits, which is ``through`` itself if it fits now."""
        node = self._node
        fits = not self._writes and node.store.backend.has_room_for(cost_bytes, node.quota.limit_bytes)
        if fits or not cost_bytes:
            return through
        return partial(self._add, cost_bytes, through or node.proposer.propose)

    def refuse_all(self, error: errors.EtcdError) -> None:
        while self._writes:
            self._refuse(self._take(), error)

    def _add(
        self,
        cost: int,
        propose: ProposeWrite,
        number: int,
        body: bytes,
        done: Done,
        parsed: object,
        user: bytes,
    ) -> None:
        memory_bytes = limits.WAITING_CALL_BYTES + 2 * len(body)  # the request is kept in both forms
        if isinstance(parsed, TxnOp):
            memory_bytes += parsed.memory_bytes
        # One write always waits, because its size tells the compactor how much room to make.
        if self._writes and not self._pool.has_room(memory_bytes):
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        timers = self._node.timers
        proposal = partial(propose, number, body, done, parsed, user)
        deadline = timers.time() + limits.QUOTA_WAIT_SECONDS
        self._writes.append(_Write(cost, memory_bytes, deadline, proposal, done))
        self._pool.used += memory_bytes
        if not self._is_polling:
            self._is_polling = True
            timers.call_later(0, self._poll)

    def _poll(self) -> None:
        node, writes = self._node, self._writes
        if node.proposer.is_stopped:
            self.refuse_all(errors.ERR_STOPPED())
        free_bytes = node.quota.limit_bytes - node.store.backend.quota_used_bytes if writes else 0
        while writes:
            if writes[0].cost_bytes < free_bytes:
                write = self._take()
                free_bytes -= write.cost_bytes
                try:
                    write.propose()
                except errors.EtcdError as error:
                    errors.drop_frames(error)
                    self._refuse(write, error)
            elif writes[0].deadline <= node.timers.time():
                self._refuse(self._take(), errors.ERR_NO_SPACE())
            else:
                self._wake_compactor()
                node.timers.call_later(_POLL_SECONDS, self._poll)
                return
        self._is_polling = False

    def _take(self) -> _Write:
        write = self._writes.popleft()
        self._pool.used -= write.memory_bytes
        return write

    def _refuse(self, write: _Write, error: errors.EtcdError) -> None:
        call_back(self._log, write.done, Result(0, b"", error))
