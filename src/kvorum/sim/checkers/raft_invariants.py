"""Raft's safety properties, checked across all members after every step (Raft Figure 3, and what they rely
on).

| checker | property | Raft |
|---|---|---|
| ``member-invariants`` | ``RawNode.check_invariants`` of the member that ran, on a sample of steps | |
| ``election-safety`` | one leader per term; one vote per member and term, even across crashes | §5.2 |
| ``log-matching`` | same term and index: same entry, and same log before it | §5.3 |
| ``leader-completeness`` | a new leader has every committed entry | §5.4 |
| ``commit-rule`` | what a leader commits is synced on a majority of disks, and of its own term | §5.4.2 |
| ``persist-before-send`` | a vote or an acknowledgement is sent only after its content is synced | Fig. 2 |
| ``state-machine-safety`` | all members apply the same entry at an index, each once and in order | §5.4.3 |
| ``recovery`` | a restart finds everything that was synced: term, vote and entries | Fig. 2 |
| ``database-behind-log`` | a commit of the database is synced only after the log has synced its entries | |
| ``configuration`` | one change at a time; every member that applied one has the same configuration | §6 |
| ``read-context`` | no two ReadIndex requests have the same context, which etcd's leaders rely on | |
| ``reported-leader`` | a member whose Ready loop has no work reports the leader that its Raft follows | |

"Synced" means that the simulated disk has completed the sync (``machine.SimulatedWriter``), whatever the
member believes.
"""

from collections.abc import Sequence
from typing import Final, final

from kvorum.raft.confchange import Configuration
from kvorum.raft.core import LEADER, Raft
from kvorum.raft.types import (
    ENTRY_NORMAL,
    MSG_APP_RESP,
    MSG_READ_INDEX,
    MSG_VOTE,
    MSG_VOTE_RESP,
    NONE,
    ConfState,
    Entry,
    Message,
)
from kvorum.sim.platform.machine import WrittenBatch
from kvorum.sim.trace import Trace, ViolationError
lazy from kvorum.sim.member import Running, SimulatedMember


def is_quorum(config: Configuration, members: set[int]) -> bool:
    """Return whether these members have a majority of the voters and, if any, of the outgoing voters."""
    halves = (config.voters, config.voters_outgoing)
    return all(2 * len(members & half) > len(half) for half in halves if half)


SAMPLE: Final = 8
"""A member's own invariants are checked once in this many steps."""


def raft_of(running: Running) -> Raft:
    return running.parts.raft.core


def _is_idle(running: Running) -> bool:
    """Return whether the Ready loop of a member has done all its work."""
    return not (running.parts.raft.has_ready() or running.failed.done())


@final
class SyncedLog:
    """The synced part of a member's log: what its disk certainly holds."""

    def __init__(self) -> None:
        self.term = 0
        self.vote = NONE
        self.base = 0
        self.base_term = 0
        self.terms: list[int] = []
        """Terms of the entries after ``base``."""
        self.reached: Final[dict[int, int]] = {}
        """The highest index of an entry that was synced, for each term of the member."""

    @property
    def last(self) -> int:
        return self.base + len(self.terms)

    @property
    def last_term(self) -> int:
        return self.terms[-1] if self.terms else self.base_term

    def has(self, index: int, term: int) -> bool:
        """Return whether the disk has the entry, in the log or in a snapshot."""
        if index <= self.base:
            return True
        return index <= self.last and self.terms[index - self.base - 1] == term

    def add(self, written: WrittenBatch) -> None:
        if written.marker is not None and written.marker.index > self.base:
            self.base, self.base_term, self.terms = written.marker.index, written.marker.term, []
        if written.entries:
            first = written.entries[0].index
            del self.terms[max(0, first - self.base - 1) :]
            self.terms += [entry.term for entry in written.entries if entry.index > self.base]
        if written.hard_state is not None:
            self.term, self.vote = written.hard_state.term, written.hard_state.vote
        self.note_reached()

    def note_reached(self) -> None:
        self.reached[self.term] = max(self.reached.get(self.term, 0), self.last)


@final
class _LastCheck:
    def __init__(self) -> None:
        self.key: tuple[int, ...] = ()
        self.committed = 0
        self.applied = 0
        self.acknowledged = 0
        self.config = Configuration()
        self.steps = 0
        self.terms: dict[int, int] = {}


class RaftChecker:
    def __init__(self, trace: Trace, members: dict[int, SimulatedMember], founders: int) -> None:
        self._trace: Final = trace
        self._members = members
        self._founders: Final = founders
        self.leaders: Final[dict[int, int]] = {}
        self.committed: Final[dict[int, int]] = {}
        self.last_committed = 0
        self.applied: Final[dict[int, tuple[int, int, bytes]]] = {}
        self._entries: Final[dict[tuple[int, int], tuple[int, bytes, int]]] = {}
        self._votes: Final[dict[tuple[int, int], int]] = {}
        self._read_terms: Final[dict[bytes, int]] = {}
        self._configurations: Final[dict[int, ConfState]] = {}
        self.held: Final[dict[int, SyncedLog]] = {}
        self._seen: Final[dict[int, _LastCheck]] = {}
        self.steps = self.messages = 0

    # --- steps of a member ----------------------------------------------------------------------------------

    def check(self, member: SimulatedMember) -> None:
        running = member.running
        if running is None:
            return
        self.steps += 1
        seen = self._seen[member.id]
        raft = raft_of(running)
        reported = running.node.position.leader
        if reported != raft.lead and _is_idle(running):
            raise ViolationError(
                "reported-leader",
                f"{member.name} reports {reported:x}, and follows {raft.lead:x}",
            )
        log = raft.log
        key = (
            raft.term, raft.role, raft.vote, log.last_index, log.last_term, log.offset, log.committed,
            log.applied, log.stable,
        )  # fmt: skip
        if key == seen.key:
            return
        seen.key = key
        seen.steps += 1
        if seen.steps % SAMPLE == 0:
            self._own_invariants(member, running)
        self._log_matching(member, raft, seen)
        if raft.role == LEADER and raft.term not in self.leaders:
            self._new_leader(member, raft)
        elif raft.role == LEADER and self.leaders[raft.term] != member.id:
            other = self._members[self.leaders[raft.term]]
            raise ViolationError(
                "election-safety", f"term {raft.term} is led by {other.name} and by {member.name}"
            )
        if log.committed > seen.committed:
            self._commits(member, raft, seen)
        seen.config = raft.config

    def _own_invariants(self, member: SimulatedMember, running: Running) -> None:
        try:
            running.parts.raft.check_invariants()
            running.parts.wal.check_invariants()
        except AssertionError as error:
            raise ViolationError("member-invariants", f"{member.name}: {error!r}") from error

    def _log_matching(self, member: SimulatedMember, raft: Raft, seen: _LastCheck) -> None:
        log = raft.log
        terms = seen.terms
        for index in range(log.last_index, log.offset, -1):
            term = log.term(index)
            if terms.get(index) == term:
                break
            terms[index] = term
            (entry,) = log.slice(index, index + 1)
            if entry.type != ENTRY_NORMAL and (term, index) not in self._entries:
                self._one_change_at_a_time(member, raft, index)
            said = (entry.type, entry.data, log.term(index - 1))
            if self._entries.setdefault((term, index), said) != said:
                raise ViolationError(
                    "log-matching", f"{member.name} has another entry {term}/{index}, or behind another one"
                )
        for index in range(log.last_index + 1, log.last_index + 1 + len(terms)):
            if terms.pop(index, None) is None:
                break

    def _one_change_at_a_time(self, member: SimulatedMember, raft: Raft, index: int) -> None:
        """Check that the previous membership change was committed before this one (thesis §4.1)."""
        log = raft.log
        if raft.role != LEADER:
            return
        for before in range(max(self.last_committed, log.committed) + 1, index):
            if log.slice(before, before + 1)[0].type != ENTRY_NORMAL:
                raise ViolationError(
                    "configuration",
                    f"{member.name} logs a membership change at {index}, while {before} is not committed",
                )

    def _new_leader(self, member: SimulatedMember, raft: Raft) -> None:
        self.leaders[raft.term] = member.id
        self._trace.note(f"{member.name} leads term {raft.term}")
        log = raft.log
        for index in range(self.last_committed, 0, -1):
            if index <= log.offset:
                break
            term = self.committed[index]
            if term <= raft.term and log.term(index) != term:
                raise ViolationError(
                    "leader-completeness",
                    f"{member.name} leads term {raft.term} and lacks {term}/{index}, which is committed",
                )

    def _vote(self, term: int, voter: int, candidate: int) -> None:
        if candidate == NONE:
            return
        before = self._votes.setdefault((term, voter), candidate)
        if before != candidate:
            raise ViolationError(
                "election-safety", f"{voter:x} votes for {before:x} and for {candidate:x} in term {term}"
            )

    def _commits(self, member: SimulatedMember, raft: Raft, seen: _LastCheck) -> None:
        log = raft.log
        for index in range(max(seen.committed, log.offset) + 1, log.committed + 1):
            term = log.term(index)
            known = self.committed.get(index)
            if known is None:
                self.committed[index] = term
                self.last_committed = max(self.last_committed, index)
            elif known != term:
                raise ViolationError(
                    "state-machine-safety",
                    f"{member.name} commits {term}/{index}, where {known}/{index} was committed",
                )
        if raft.role == LEADER and log.committed > log.offset:
            self._on_majority(member, raft, log.committed, seen)
        seen.committed = log.committed

    def _on_majority(self, member: SimulatedMember, raft: Raft, index: int, seen: _LastCheck) -> None:
        term = raft.log.term(index)
        on_disk = {m for m, held in self.held.items() if held.has(index, term)}
        # If the member committed and applied in one step, the entry itself may have changed the
        # configuration.
        if not any(is_quorum(config, on_disk) for config in (raft.config, seen.config)):
            raise ViolationError(
                "commit-rule", f"{member.name} commits {term}/{index}, which is on no majority of disks"
            )
        if term != raft.term:
            raise ViolationError(
                "commit-rule", f"{member.name} commits {term}/{index} by counting, in term {raft.term}"
            )

    # --- messages -----------------------------------------------------------------------------------------

    def sent(self, member: SimulatedMember, message: Message) -> None:
        self.messages += 1
        kind = message.type
        held = self.held[member.id]
        if kind == MSG_VOTE_RESP and not message.reject:
            self._vote(message.term, member.id, message.to)
            self._is_durable(member, held, message.term, message.to)
        elif kind == MSG_VOTE:
            self._vote(message.term, member.id, member.id)
            self._is_durable(member, held, message.term, member.id)
        elif kind == MSG_APP_RESP and not message.reject and message.index:
            self._is_held(member, held, message)
        elif kind == MSG_READ_INDEX and message.from_ == member.id and member.running is not None:
            self._is_new_read(member, raft_of(member.running).term, message.entries[0].data)

    def _is_new_read(self, member: SimulatedMember, term: int, context: bytes) -> None:
        """Check the context of a ReadIndex request. In a later term, others may forward a request back."""
        if self._read_terms.get(context) == term:
            raise ViolationError("read-context", f"{member.name} asks twice with the context {context.hex()}")
        self._read_terms.setdefault(context, term)

    def _is_held(self, member: SimulatedMember, held: SyncedLog, message: Message) -> None:
        """Check that the member has synced the entry in the message's term or later.

        The message may be sent when a new leader has already replaced the entry. That is safe: the members
        that elected this leader did not have the entry, so it was on no majority. If both leaders' entries
        arrive before one sync, the replaced entry never reaches the disk.
        """
        raft, seen = raft_of(member.require()), self._seen[member.id]
        if raft.term == message.term:  # so no entry was replaced since
            for index in range(
                max(min(seen.acknowledged, seen.committed), raft.log.offset) + 1, message.index + 1
            ):
                if not held.has(index, raft.log.term(index)):
                    raise ViolationError(
                        "persist-before-send",
                        f"{member.name} acknowledges entry {message.index}; its disk lacks"
                        f" {raft.log.term(index)}/{index}",
                    )
            seen.acknowledged = message.index
        reached = max((last for term, last in held.reached.items() if term >= message.term), default=0)
        if reached < message.index and held.last_term <= message.term:
            raise ViolationError(
                "persist-before-send",
                f"{member.name} acknowledges entry {message.index} in term {message.term}; synced are"
                f" {held.last} and {held.term}",
            )

    def _is_durable(self, member: SimulatedMember, held: SyncedLog, term: int, vote: int) -> None:
        if (held.term == term and held.vote != vote) or held.term < term:
            raise ViolationError(
                "persist-before-send",
                f"{member.name} sends its vote of term {term} for {vote:x}; synced is {held.vote:x} of"
                f" term {held.term}",
            )

    # --- the disk -----------------------------------------------------------------------------------------

    def durable(self, member: SimulatedMember, batches: Sequence[WrittenBatch]) -> None:
        held = self.held[member.id]
        for written in batches:
            held.add(written)

    def syncs_database(self, member: SimulatedMember, index: int) -> None:
        """Check a member that begins to make its database durable up to a log index."""
        if index and not self.held[member.id].has(index, self.applied[index][0]):
            raise ViolationError(
                "database-behind-log",
                f"{member.name} syncs its database at {index}, which its log on disk lacks",
            )

    def started(self, member: SimulatedMember, is_durable: bool) -> None:
        """Check a restarted member. ``is_durable``: no power cut can undo what it has recovered."""
        running = member.require()
        raft = raft_of(running)
        log = raft.log
        on_disk = running.parts.raft._hard_state
        found = SyncedLog()
        found.term, found.vote = on_disk.term, on_disk.vote
        found.base, found.base_term = log.offset, log.offset_term
        found.terms = [log.term(index) for index in range(log.offset + 1, log.stable + 1)]
        found.note_reached()
        before = self.held.setdefault(member.id, SyncedLog())
        self._recovered(member, before, found, is_durable)
        seen = self._seen[member.id] = _LastCheck()
        seen.committed = log.offset
        seen.applied = running.parts.store.applied.index
        self.check(member)
        self._still_committed(member)

    def _recovered(
        self, member: SimulatedMember, before: SyncedLog, found: SyncedLog, is_durable: bool
    ) -> None:
        self._compare(member, before, found)
        if is_durable:
            self.held[member.id] = found

    def _compare(self, member: SimulatedMember, before: SyncedLog, found: SyncedLog) -> None:
        """Check that a member recovered what it had synced, or what an unfinished write replaced it with."""
        if found.term < before.term or (
            found.term == before.term and before.vote != NONE and found.vote != before.vote
        ):
            raise ViolationError(
                "recovery",
                f"{member.name} had synced its vote for {before.vote:x} in term {before.term}, and finds"
                f" {found.vote:x} in term {found.term}",
            )
        if (found.last_term, found.last) < (before.last_term, before.last):
            raise ViolationError(
                "recovery",
                f"{member.name} had synced its log to {before.last_term}/{before.last}, and finds"
                f" {found.last_term}/{found.last}",
            )

    def _still_committed(self, member: SimulatedMember) -> None:
        """Check that members without the newest committed entry on disk cannot form a quorum.

        Every founder writes the first entries by itself, so they are never lost.
        """
        index = self.last_committed
        if index <= self._founders:
            return
        term = self.committed[index]
        without = self._lacking(index, term)
        for other in self._members.values():
            if other.running is None or other.running.node.position.applied_index < index:
                continue
            if is_quorum(raft_of(other.running).config, without):
                raise ViolationError(
                    "commit-rule",
                    f"{term}/{index} was committed, and since {member.name} came back a majority of disks"
                    " lacks it",
                )
            return

    def _lacking(self, index: int, term: int) -> set[int]:
        """Return the members that could vote for a log without an entry."""
        return {m for m, held in self.held.items() if not held.has(index, term)}

    # --- the state machine --------------------------------------------------------------------------------

    def apply(self, member: SimulatedMember, entry: Entry) -> bool:
        """Check an entry that a member applies. Returns whether this member is the first to apply it."""
        member.require()
        seen = self._seen[member.id]
        if entry.index != seen.applied + 1:
            raise ViolationError(
                "state-machine-safety",
                f"{member.name} applies {entry.index} after {seen.applied}: each entry once, and in order",
            )
        seen.applied = entry.index
        said = (entry.term, entry.type, entry.data)
        first = entry.index not in self.applied
        if self.applied.setdefault(entry.index, said) != said:
            raise ViolationError(
                "state-machine-safety",
                f"{member.name} applies {entry!r} where {self.applied[entry.index]} was applied",
            )
        if self.committed.get(entry.index, entry.term) != entry.term:
            raise ViolationError("state-machine-safety", f"{member.name} applies what is not committed")
        return first

    def installed(self, member: SimulatedMember, index: int) -> None:
        self._seen[member.id].applied = index

    def configured(self, member: SimulatedMember, index: int) -> None:
        """Compare a member's configuration at ``index`` with that of the other members.

        The log begins with one entry for each founder. Founders have the whole configuration before they
        apply these entries; other members build it from them one by one.
        """
        running = member.running
        if running is None or index < self._founders:
            return
        state = raft_of(running).config.conf_state()
        if self._configurations.setdefault(index, state) != state:
            raise ViolationError(
                "configuration",
                f"{member.name} has {state} at {index}, another {self._configurations[index]}",
            )
