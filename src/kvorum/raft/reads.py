"""ReadIndex: linearizable reads without a log entry (thesis §6.4).

The leader records its commit index, then has a majority confirm that it is still the leader. After that, the
requesting member may read its own state machine, once it has applied the recorded index. Requests are
numbered. A heartbeat contains the newest number, and its response confirms that request and all earlier ones.
So any number of reads costs one round of heartbeats.

A follower's read needs no heartbeat if the follower and the leader are a majority. The answer has the
leader's term, and the follower ignores it if its own term is higher. So both were still in that term after
the read began, and no later leader can have committed anything by then.

Clock-based leases are intentionally not supported: a paused process would return stale data.
"""

from typing import Final, final

from kvorum.raft import quorum
from kvorum.raft.confchange import Configuration
from kvorum.raft.types import Message

_CONTEXT_BYTES: Final = 8


@final
class ReadState:
    """A confirmed read: it may run once ``index`` is applied. ``context`` is the one from the request."""

    __slots__ = ("context", "index")

    def __init__(self, index: int, context: bytes) -> None:
        self.index = index
        self.context = context

    def __repr__(self) -> str:
        return f"ReadState({self.index}, {self.context!r})"


def confirm_each_other(config: Configuration, leader: int, reader: int) -> bool:
    """Return whether the leader and another member that reads are a majority."""
    both = {leader: True, reader: True}
    return quorum.joint_vote_result(config.voters, config.voters_outgoing, both) == quorum.VOTE_WON


@final
class PendingReads:
    """The leader's reads of the current term that wait for a majority, oldest first.

    Invariants::

        request number n is pending ⇔ confirmed < n ≤ confirmed + |pending|
        every acks[v] ≤ confirmed + |pending|
        the commit index recorded for a request is never lower than for an earlier one
    """

    __slots__ = ("_acks", "_confirmed", "_pending")

    def __init__(self) -> None:
        self._pending: list[tuple[int, Message]] = []
        self._confirmed = 0
        self._acks: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._pending)

    def __bool__(self) -> bool:
        return len(self._pending) > 0

    def add(self, committed: int, request: Message) -> None:
        self._pending.append((committed, request))

    def context(self) -> bytes:
        """Return the newest request's number for the next heartbeat, or nothing without requests."""
        if not self._pending:
            return b""
        return (self._confirmed + len(self._pending)).to_bytes(_CONTEXT_BYTES, "little")

    def acknowledge(self, member: int, context: bytes) -> None:
        """Record that ``member`` has answered a heartbeat of this term with this ``context``."""
        if len(context) != _CONTEXT_BYTES:
            return
        number = int.from_bytes(context, "little")
        if self._acks.get(member, 0) < number <= self._confirmed + len(self._pending):
            self._acks[member] = number

    def take_confirmed(self, config: Configuration) -> list[tuple[int, Message]]:
        """Remove the reads that a majority has confirmed, and return them as ``(index, request)``."""
        if not self._pending:
            return []
        number = quorum.joint_committed_index(config.voters, config.voters_outgoing, self._acks)
        count = min(number - self._confirmed, len(self._pending))
        if count <= 0:
            return []
        confirmed = self._pending[:count]
        del self._pending[:count]
        self._confirmed += count
        return confirmed
