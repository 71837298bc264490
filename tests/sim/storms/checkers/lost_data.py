"""Raft's safety properties among members that lose synced data, or are forced into a new cluster."""

from typing import TYPE_CHECKING, Any, Final

from kvorum.raft.core import Raft
from kvorum.raft.types import (
    MSG_APP_RESP,
    MSG_VOTE,
    MSG_VOTE_RESP,
    Message,
)
from kvorum.sim.checkers.raft_invariants import RaftChecker, SyncedLog, is_quorum, raft_of
from kvorum.sim.trace import ViolationError

if TYPE_CHECKING:
    from kvorum.sim.member import SimulatedMember
    from tests.sim.storms.member import StormMember


class HistoryLostError(Exception):
    """The faults have taken a committed entry from all disks. The run ends, but has not failed."""


class StormRaftChecker(RaftChecker):
    """Lets a harmed member start with less than it had synced, if nothing relies on what it has lost."""

    _members: dict[int, StormMember]  # type: ignore[assignment]

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.harmed: Final[set[int]] = set()
        """The members whose files a fault has changed. They may start with less than they had synced."""
        self.former_leaders: Final[set[int]] = set()
        """Leaders that were rolled back. Their loss is harmless once another one is elected without them."""
        self._losses: Final[dict[int, str]] = {}
        self._floors: Final[dict[int, tuple[int, int]]] = {}
        """For the members that have recovered, the end of the shortest log for which they vote."""

    def sent(self, member: SimulatedMember, message: Message) -> None:
        """Check a message, and that its sender has not lost what it has promised."""
        kind = message.type
        if (
            member.id in self._losses
            and kind in (MSG_VOTE, MSG_VOTE_RESP, MSG_APP_RESP)
            and not message.reject
        ):
            what = "acknowledges" if kind == MSG_APP_RESP else "votes"
            raise ViolationError("lost-promise", f"{self._losses[member.id]}, but {what} under its old ID")
        super().sent(member, message)

    def _recovered(
        self, member: SimulatedMember, before: SyncedLog, found: SyncedLog, is_durable: bool
    ) -> None:
        raft = raft_of(member.require())
        try:
            self._compare(member, before, found)
        except ViolationError as loss:
            if member.id not in self.harmed:
                raise
            if member.id in self.former_leaders and max(self.leaders) > before.term == found.term:
                self.former_leaders.remove(member.id)
                is_durable = True
            elif self._is_covered(member, raft, before) or self._recovers(member, raft, found):
                self._losses.pop(member.id, None)
                is_durable = True
            else:
                self._losses[member.id], is_durable = str(loss).removeprefix("recovery: "), False
        if is_durable:
            self.held[member.id] = found

    def _lacking(self, index: int, term: int) -> set[int]:
        protected = {one for one, floor in self._floors.items() if floor >= (term, index)}
        return super()._lacking(index, term) - protected

    def excuse(self, member_id: int, last_index: int) -> None:
        """Allow a member to lose the entries after an index, because no other member relies on them."""
        held = self.held[member_id]
        del held.terms[max(0, last_index - held.base) :]

    def newest_entry(self, member_id: int) -> tuple[int, int]:
        """Return term and index of the last entry that is certainly on a member's disk."""
        held = self.held[member_id]
        return held.last_term, held.last

    def forget_uncommitted(self, survivor_id: int) -> None:
        """Forget uncommitted entries, because the members that had them never come back.

        A member that continues alone may write other entries with the same term and index. It may also lead
        a term that it has not heard of.
        """
        for term in [term for term in self.leaders if term > self.held[survivor_id].term]:
            del self.leaders[term]
        for term, index in list(self._entries):
            if index > self.last_committed:
                del self._entries[term, index]

    def _is_covered(self, member: SimulatedMember, raft: Raft, before: SyncedLog) -> bool:
        """Return whether a quorum without a member has what that has lost, and no leader counts on it."""
        term, index = max(self.leaders, default=0), min(before.last, self.last_committed)
        if self.leaders.get(term, member.id) == member.id:
            return False
        config = raft.config
        if (leader := self._members[self.leaders[term]].running) is not None:
            config, progress = raft_of(leader).config, leader.parts.raft.status().progress.get(member.id)
            if progress is not None and progress.match > raft.log.last_index:
                return False
        holders = {
            one
            for one, held in self.held.items()
            if held.last_term >= term and held.has(index, self.committed.get(index, 0))
        }
        return is_quorum(config, holders - {member.id, *self._losses})

    def _recovers(self, member: SimulatedMember, raft: Raft, found: SyncedLog) -> bool:
        """Return whether a member begins in a later term, and votes only for logs with all commits.

        Raises:
            HistoryLostError: no voter has the last committed entry any more.
        """
        if raft.term <= found.term:
            return False
        needed = self.committed[self.last_committed], self.last_committed
        if raft.log.lost_end >= needed:
            self._floors[member.id] = raft.log.lost_end
            return True
        if all(self._readable_end(one) < needed for one in raft.config.voters & self.held.keys()):
            raise HistoryLostError(f"no disk has the entry {self.last_committed} any more")
        return False

    def _readable_end(self, member_id: int) -> tuple[int, int]:
        """Return the term and index of the last entry that a voter could still contribute."""
        member = self._members[member_id]
        if member_id not in self.harmed:
            return self.newest_entry(member_id)
        return member.volume.log_end() if member.id == member_id else (0, 0)
