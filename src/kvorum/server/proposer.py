"""The entrance to the log: every write of a client, or of the member itself, is proposed here."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import final

from kvorum import errors
from kvorum.proto.rpc_pb2 import AlarmRequest, AlarmType
from kvorum.raft.core import ProposalDropped
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.memory import Pool
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import Done, Proposals, ProposeWrite
from kvorum.state import request_numbers
from kvorum.state.apply.alarms import NOSPACE, Alarms
from kvorum.state.apply.applier import Result
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger


def ignore_result(_result: Result) -> None:
    """Do nothing: the callback of a proposal whose result is not needed."""


@final
@dataclass(kw_only=True)
class Proposer:
    """Admits requests to the queue of proposals, unless the member has stopped or is too far behind."""

    proposals: Proposals
    raft: RawNode
    position: MemberPosition
    unapplied: Pool
    """The size of the committed entries that wait to be applied."""
    root: Callable[[], bytes]
    schedule_round: Callable[[], None]
    is_stopped: bool = False

    def propose(
        self, number: int, body: bytes, done: Done, parsed: object = None, identity: bytes = b""
    ) -> None:
        """Propose a request; ``done`` is called with the result of applying it.

        ``parsed`` and ``identity`` are as in ``Applier.apply``. ``parsed`` must not be modified afterwards.
        Raises ERR_REQUEST_TOO_LARGE, ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED, or a refusal.
        """
        self.check_may_acknowledge()
        if self.is_full():
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        gap = self.raft.commit - self.position.applied_index
        self.proposals.propose(number, body, done, gap, parsed, identity)

    def check_may_acknowledge(self) -> None:
        """Raise ERR_STOPPED, or the refusal of a member that may not acknowledge writes."""
        if self.is_stopped:
            raise errors.ERR_STOPPED
        if not self.position.integrity.may_acknowledge:
            raise self.position.integrity.refusal()

    def propose_with_priority(self, number: int, body: bytes, done: Done) -> None:
        """Propose a small request ahead of the queue, however full it is. The caller limits them."""
        data = [self.proposals.register(number, body, done)]
        try:
            self.raft.propose(data)
        except ProposalDropped:
            self.proposals.repeat(data)
        self.schedule_round()

    def is_full(self) -> bool:
        """Return whether so many entries wait to be applied that this member must take no more."""
        return self.unapplied.used > self.unapplied.limit

    def propose_as_leader(self, batch: Sequence[tuple[int, bytes, Done]]) -> None:
        """Append requests to this member's log at once if it leads; else answer them with ERR_NOT_LEADER.

        They must not be forwarded: a newer leader may have newer information.
        """
        data = [self.proposals.register(*request, self.root()) for request in batch]
        try:
            if not self.raft.is_leader or self.raft.term != self.position.begun_term:
                raise ProposalDropped("another member leads, or led until a moment ago")
            self.raft.propose(data)
        except ProposalDropped:
            self.proposals.reject(data)
        else:
            self.schedule_round()


@final
@dataclass(kw_only=True)
class Quota:
    """The size of the database, and its limit ``--quota-backend-bytes``. Source: etcd ``quota.go``."""

    limit_bytes: int
    """0 for no limit."""
    store: Store
    alarms: Alarms
    proposer: Proposer
    log: Logger
    delay: Callable[[int, ProposeWrite | None], ProposeWrite | None] | None = None
    """``WaitingWrites.delay``, while a compaction can be expected to make room."""
    was_exceeded: bool = False
    """Whether this member knows that its NOSPACE alarm is due to its size, and not to an operator."""

    @property
    def size_bytes(self) -> int:
        """The size of the database file, with the pages that the next commit adds."""
        return max(self.file_bytes, self.in_use_bytes)

    @property
    def file_bytes(self) -> int:
        """The size of the database at its last commit. Unlike ``size_bytes``, it takes no time."""
        return self.store.backend.size

    @property
    def in_use_bytes(self) -> int:
        return self.store.backend.size_in_use

    def has_room_for(self, cost_bytes: int) -> bool:
        """Return whether the database may grow by ``cost_bytes``.

        If not, the NOSPACE alarm is proposed before the client gets its error, as in etcd. Transactions
        without a put cost nothing, and always pass. While there is a ``delay``, other requests pass too:
        puts must then go through it, whereas leases and locks are small enough to proceed.
        """
        limit = self.limit_bytes
        if not limit or not cost_bytes or self.store.backend.has_room_for(cost_bytes, limit):
            return True
        if self.delay is not None and not self.alarms.is_raised(NOSPACE):
            return True
        self.raise_alarm()
        return False

    def raise_alarm(self) -> None:
        """Propose this member's NOSPACE alarm, unless the cluster has one."""
        if not self.alarms.is_raised(NOSPACE):
            self.was_exceeded = True
            member_id, action = self.proposer.position.member_id, AlarmRequest.AlarmAction.ACTIVATE
            alarm = AlarmRequest(action=action, memberID=member_id, alarm=AlarmType.NOSPACE)
            self.proposer.propose(request_numbers.ALARM, alarm.SerializeToString(), ignore_result)
            self.log.warn("alarm raised", alarm="NOSPACE", quota_size_bytes=self.limit_bytes)
