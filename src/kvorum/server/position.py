"""The position of a member in the cluster and in the log, which most parts of the server read."""

from collections import deque
from collections.abc import Callable
from typing import Final, final

from kvorum.raft.rawnode import RawNode
from kvorum.raft.reads import confirm_each_other
from kvorum.server.integrity import Integrity

_FORMER_LEADERS: Final = 32


@final
class MemberPosition:
    """The leader, the term and the log indexes. Only the driver and the apply queue change them."""

    def __init__(
        self, member_id: int, raft: RawNode, applied_index: int, now: float, integrity: Integrity
    ) -> None:
        self.member_id: Final = member_id
        self._raft: Final = raft
        self.term = raft.term
        """Raft's term when the member last applied entries or got a leader."""
        self.leader = raft.lead
        """The leader's ID, or 0 if there is no leader."""
        self.leader_since = now
        self.leader_changes = 0
        """How often the member has got a leader, also the same one again. Losing one does not count."""
        self.applied_index = applied_index
        self.integrity: Final = integrity
        self.on_ignored_heartbeat: Callable[[int], None] | None = None
        """Called with the sender of each current heartbeat, while the member may not vote."""
        self.begun_term = 0
        """The last term whose first entry this member has applied as its leader."""
        self.when_term_begins: Final[list[Callable[[], None]]] = []
        """Called when ``begun_term`` has changed."""
        self.when_applied: Final[list[Callable[[int], None]]] = []
        """Called with the applied index after each batch, while the log in memory has the batch."""
        self.when_ticked: Final[list[Callable[[float], None]]] = []
        """Called with the loop's time on each tick of Raft. Work done here needs no wake-up of its own."""
        self.former_leaders: Final[deque[tuple[int, float]]] = deque(maxlen=_FORMER_LEADERS)
        """The last leaders that another one has replaced, each with the time of that."""
        self._last_leader = raft.lead
        self.elections: Final[deque[float]] = deque(maxlen=_FORMER_LEADERS)
        """The times of the last elections, without the first after the start. A leader may have won again."""
        self._elected_term = raft.term if raft.lead else 0

    def set_leader(self, leader: int, now: float) -> None:
        """Record a new leader, or with 0 the loss of the leader."""
        self.leader, self.leader_since = leader, now
        if leader:
            self.leader_changes += 1
            self.term = self._raft.term
        if leader and self._raft.term != self._elected_term:
            if self._elected_term:
                self.elections.append(now)
            self._elected_term = self._raft.term
        if leader and leader != self._last_leader:
            if self._last_leader:
                self.former_leaders.append((self._last_leader, now))
            self._last_leader = leader

    def describe_change(self, leader: int) -> str:
        """Return the log message for a change to this leader. Runbooks search for these words of etcd."""
        if not leader:
            change = f"lost leader {self.leader:x}"
        elif self.leader:
            change = f"changed leader from {self.leader:x} to {leader:x}"
        else:
            change = f"elected leader {leader:x}"
        return f"raft.node: {self.member_id:x} {change} at term {self._raft.term}"

    @property
    def is_leader(self) -> bool:
        """Whether this member believes that it is the leader."""
        return self.leader == self.member_id

    def leads_with(self, member: int, term: int) -> bool:
        """Return whether this member leads in ``term``, has begun it, and is a majority with ``member``."""
        raft = self._raft
        is_current = raft.is_leader and term == raft.term == self.begun_term
        return is_current and confirm_each_other(raft.core.config, self.member_id, member)

    @property
    def leader_and_term(self) -> tuple[int, int]:
        """The leader, or 0, and its term. ``leader`` and ``term`` follow Raft at different moments."""
        raft = self._raft
        return raft.lead, raft.term if raft.lead else self.term

    @property
    def committed_index(self) -> int:
        return self._raft.commit

    @property
    def log_end(self) -> tuple[int, int]:
        """The current term, and the index of the last entry in the log."""
        return self._raft.term, self._raft.last_index
