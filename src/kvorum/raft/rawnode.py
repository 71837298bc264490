"""One Raft member, and the protocol for handling its output (as etcd's ``AsyncStorageWrites``).

The output has two parts, and the caller handles them independently. A ``Ready`` never waits for the disk::

    if node.has_ready():
        ready = node.ready()
        send ready.messages
        apply ready.committed_entries
            for each membership change: node.apply_conf_change(codec.conf_change_of(entry))
        node.applied_to(index of the last applied entry)

A ``Write`` has what must become durable, and the messages that wait for that. One is in progress at a time,
and the next one collects everything that arrives meanwhile::

    if node.has_write():
        write = node.take_write()
        start writing write.snapshot, write.entries and write.hard_state, if write.must_sync
        ... once synced:
        apply write.snapshot, and report it with node.applied_to
        node.written()
        send write.messages

A committed entry is on the disks of a majority, but perhaps not yet on this member's. The caller must not
make its state machine durable beyond ``durable_index``.

A MsgSnap in the messages contains the last snapshot that was created. The caller instead sends the state
machine of that or a later moment, with its own index, term and configuration (etcd
``createMergedSnapshotMessage``). The reason: the receiver may have joined after the last snapshot, and would
then refuse it. The caller must report the result by ``report_snapshot``; until then, nothing more is sent to
the receiver.

All other methods may be called while a Write is in progress. ``applied_to`` must be called in log order. A
snapshot counts as applied up to its index. Until a snapshot is reported as applied, no committed entries are
returned.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import final

from kvorum.raft import codec
from kvorum.raft.config import RaftConfig
from kvorum.raft.core import ROLE_NAMES, ProposalDropped, Raft
from kvorum.raft.log import RaftLog
from kvorum.raft.progress import STATE_NAMES
from kvorum.raft.reads import ReadState
from kvorum.raft.types import (
    CONF_CHANGE_ADD_NODE,
    EMPTY_SNAPSHOT,
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    MSG_APP_RESP,
    MSG_HEARTBEAT_RESP,
    MSG_PRE_VOTE_RESP,
    MSG_PROP,
    MSG_READ_INDEX,
    MSG_SNAP_STATUS,
    MSG_TRANSFER_LEADER,
    MSG_UNREACHABLE,
    MSG_VOTE_RESP,
    NONE,
    ConfChange,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
)
from kvorum.raft.validity import is_plausible, is_valid

_RESPONSES = frozenset((MSG_APP_RESP, MSG_VOTE_RESP, MSG_HEARTBEAT_RESP, MSG_PRE_VOTE_RESP))


@final
class SoftState:
    """The state that need not be stored: the leader, and this member's role (FOLLOWER, CANDIDATE, ...)."""

    __slots__ = ("lead", "role")

    def __init__(self, lead: int, role: int) -> None:
        self.lead = lead
        self.role = role

    def __repr__(self) -> str:
        return f"SoftState(lead={self.lead:x}, {ROLE_NAMES[self.role]})"


@final
class Ready:
    """The work that does not wait for the disk; immutable.

    - ``soft_state``: None if unchanged.
    - ``committed_entries``: apply these in order.
    - ``messages``: send these at once.
    - ``read_states``: reads that may run once their index is applied.
    """

    __slots__ = ("committed_entries", "messages", "read_states", "soft_state")

    def __init__(
        self,
        soft_state: SoftState | None,
        committed_entries: list[Entry],
        messages: list[Message],
        read_states: list[ReadState],
    ) -> None:
        self.soft_state = soft_state
        self.committed_entries = committed_entries
        self.messages = messages
        self.read_states = read_states


@final
class Write:
    """What must become durable together; immutable.

    - ``snapshot``: a snapshot from the leader, which replaces the state machine and the whole log; or the
      empty one.
    - ``entries``: write these before ``hard_state``. They replace all entries on disk from their first index
      on.
    - ``hard_state``: None if unchanged.
    - ``must_sync``: False if there is nothing to write, because earlier Writes had it all.
    - ``messages``: votes and acknowledgements. Send these once the Write is durable.
    """

    __slots__ = ("entries", "hard_state", "messages", "must_sync", "snapshot")

    def __init__(
        self, snapshot: Snapshot, entries: list[Entry], hard_state: HardState | None, messages: list[Message]
    ) -> None:
        self.snapshot = snapshot
        self.entries = entries
        self.hard_state = hard_state
        self.must_sync = hard_state is not None or bool(entries) or snapshot is not EMPTY_SNAPSHOT
        self.messages = messages


@final
@dataclass(frozen=True)
class ProgressStatus:
    """The leader's view of one member."""

    match: int
    next: int
    state: str
    is_learner: bool
    is_paused: bool
    recent_active: bool
    pending_snapshot: int


@final
@dataclass(frozen=True)
class Status:
    """A summary of a member's state. Only the leader fills ``progress``."""

    id: int
    term: int
    vote: int
    commit: int
    applied: int
    lead: int
    role: int
    lead_transferee: int
    first_index: int
    last_index: int
    conf_state: ConfState
    progress: Mapping[int, ProgressStatus]

    @property
    def role_name(self) -> str:
        """etcd's name for the role, such as ``StateLeader``."""
        return ROLE_NAMES[self.role]

    def fields(self) -> dict[str, object]:
        """Return the fields that etcd shows, with its names."""
        return {
            "id": f"{self.id:x}",
            "term": self.term,
            "vote": f"{self.vote:x}",
            "commit": self.commit,
            "lead": f"{self.lead:x}",
            "raftState": self.role_name,
            "applied": self.applied,
            "progress": {
                f"{member:x}": {"match": progress.match, "next": progress.next, "state": progress.state}
                for member, progress in self.progress.items()
            },
            "leadtransferee": f"{self.lead_transferee:x}",
        }


@final
class RawNode:
    """One Raft member; the module's docstring shows how to use it.

    Args:
        config: the member's parameters.
        snapshot: the newest snapshot on disk. Its data is only needed if it is sent to lagging members.
        hard_state: the last one on disk.
        entries: the entries on disk; those covered by the snapshot are ignored.
        applied: the last index that the state machine has applied; 0 for the snapshot's index.
        conf_state: the configuration at ``applied``; None for the snapshot's configuration.

    Raises:
        LogLostError: the arguments contradict each other, so the disk has lost data.
        ConfChangeError: the configuration is invalid.
    """

    __slots__ = (
        "_error",
        "_hard_state",
        "_is_writing",
        "_lead",
        "_raft",
        "_role",
        "_self_votes",
        "synced_state",
    )

    def __init__(
        self,
        config: RaftConfig,
        *,
        snapshot: Snapshot = EMPTY_SNAPSHOT,
        hard_state: HardState | None = None,
        entries: Sequence[Entry] = (),
        applied: int = 0,
        conf_state: ConfState | None = None,
    ) -> None:
        hard_state = hard_state or HardState()
        log = RaftLog(snapshot, hard_state, entries, applied)
        conf = snapshot.metadata.conf_state if conf_state is None else conf_state
        self._raft = Raft(config, log, hard_state, conf)
        self._error = config.error
        self._hard_state = hard_state
        self.synced_state = hard_state
        """The hard state of the last Write that is durable."""
        self._lead = self._raft.lead
        self._role = self._raft.role
        self._is_writing = False
        self._self_votes: list[Message] = []

    @classmethod
    def bootstrap(cls, config: RaftConfig, peers: Sequence[tuple[int, bytes]]) -> RawNode:
        """Create a member of a new cluster, with a committed AddNode entry for each peer ``(id, context)``.

        All members must start with the same log, so ``peers`` must be identical everywhere, including its
        order. The configuration takes effect at once, so that a single voter may ``campaign`` before the
        first Write. The entries are still returned to be applied (etcd ``raft/bootstrap.go``).
        """
        if not peers:
            raise ValueError("must provide at least one peer to Bootstrap")
        node = cls(config)
        entries = [
            Entry(
                1,
                index,
                ENTRY_CONF_CHANGE,
                codec.encode_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, peer, context)),
            )
            for index, (peer, context) in enumerate(peers, 1)
        ]
        voters = tuple(sorted({peer for peer, _ in peers}))
        node._raft.bootstrap(entries, ConfState(voters))
        return node

    # --- input --------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance the clock by one tick (etcd: ``--heartbeat-interval``)."""
        self._raft.tick()

    def campaign(self) -> None:
        """Start an election now, if this member is a voter without unapplied membership changes."""
        self._raft.hup()

    def forget_leader(self) -> bool:
        """Grant votes without waiting for the election timeout, until the leader sends another message.

        Returns False, and does nothing, unless this member is a follower that uses pre-votes. Without them,
        one follower that is mistaken could depose a working leader. Source: etcd-io/raft (ForgetLeader).
        """
        raft = self._raft
        if self.is_leader or raft.lead == NONE or not raft._pre_vote:
            return False
        raft.lead = NONE
        return True

    def forget_silent_leader(self) -> None:
        """Forget a leader after an election timeout. A member that may not campaign would keep it forever."""
        raft = self._raft
        if not self.is_leader and raft.election_elapsed >= raft.randomized_election_timeout:
            raft.lead = NONE

    def step(self, message: Message) -> bool:
        """Handle a message from another member. Returns False for a proposal that can't be accepted now.

        Invalid messages (``validity.py``) and responses from unknown members are ignored.
        """
        raft = self._raft
        if not is_valid(message, raft.id):
            return True
        if message.type in _RESPONSES and message.from_ not in raft.progress:
            return True
        if not is_plausible(message, raft.term, raft.log, self._error):
            return True
        try:
            raft.step(message)
        except ProposalDropped:
            return False
        return True

    def propose(self, data: Sequence[bytes]) -> None:
        """Propose one entry for each item of ``data``, all or none; forwarded if another member leads.

        Raises:
            ProposalDropped: there is no leader, or it is transferring leadership, or it has too much
                uncommitted data. Retry later.
        """
        if data:
            self._raft.propose_data(data)

    def propose_conf_change(self, change: ConfChange | ConfChangeV2) -> None:
        """Propose a membership change; forwarded if another member leads.

        If another change is pending, or a joint configuration must be left first, the leader appends an empty
        entry instead, and the change never commits.

        Raises:
            ProposalDropped: as ``propose``.
        """
        if isinstance(change, ConfChange):
            entry = Entry(0, 0, ENTRY_CONF_CHANGE, codec.encode_conf_change(change))
        else:
            entry = Entry(0, 0, ENTRY_CONF_CHANGE_V2, codec.encode_conf_change_v2(change))
        self._raft.step(Message(MSG_PROP, from_=self._raft.id, entries=(entry,)))

    def read_index(self, context: bytes) -> None:
        """Request a linearizable read. The answer is a read state with this context.

        There is no answer if there is no leader, the leader changes, or a message is lost. Then retry.
        """
        self._raft.step(Message(MSG_READ_INDEX, entries=(Entry(0, 0, data=context),)))

    def transfer_leadership(self, transferee: int) -> None:
        """Transfer leadership. Proposals are dropped until that succeeds, or for one election timeout."""
        self._raft.step(Message(MSG_TRANSFER_LEADER, from_=transferee))

    def report_unreachable(self, member: int) -> None:
        """Report that the last message to ``member`` could not be sent."""
        self._raft.step(Message(MSG_UNREACHABLE, from_=member))

    def report_snapshot(self, member: int, ok: bool) -> None:
        self._raft.step(Message(MSG_SNAP_STATUS, from_=member, reject=not ok))

    def unapplied_entries(self) -> list[Entry]:
        return self.entries_after(self._raft.log.applied)

    def campaign_only_if(self, condition: Callable[[], bool]) -> None:
        """Begin no election while ``condition`` returns False. The member still votes."""
        self._raft.may_campaign = condition

    def distrust_disk(self, term: int, floor: tuple[int, int]) -> None:
        """Begin in a later term, and neither lead with nor vote for a log that ends before ``floor``.

        Call it before the first message, for a member whose disk may have lost votes or entries.
        """
        assert term > self._raft.term, "the member may have voted in each earlier term"
        self._raft._become_follower(term, NONE)
        self._raft.log.lost_end = floor

    def step_down(self) -> None:
        """Stop leading, without a new term; used when this member's disk stalls."""
        self._raft.step_down()

    # --- output -------------------------------------------------------------------------------------------

    def has_ready(self) -> bool:
        raft = self._raft
        return (
            bool(raft.messages)
            or bool(raft.read_states)
            or raft.reads_unsent
            or raft.log.has_committed()
            or raft.lead != self._lead
            or raft.role != self._role
        )

    def ready(self) -> Ready:
        """Return all work that does not wait for the disk."""
        raft = self._raft
        raft.send_reads()
        soft_state = None
        if raft.lead != self._lead or raft.role != self._role:
            self._lead, self._role = raft.lead, raft.role
            soft_state = SoftState(raft.lead, raft.role)
        committed = raft.log.take_committed(raft.max_committed_size_per_ready)
        if committed and raft.uncommitted_size:
            raft.reduce_uncommitted(codec.entries_size(committed))
        messages, raft.messages = raft.messages, []
        reads, raft.read_states = raft.read_states, []
        return Ready(soft_state, committed, messages, reads)

    def has_write(self) -> bool:
        """Return whether ``take_write`` may be called and would return any work."""
        return not self._is_writing and (self._must_sync() or bool(self._raft.messages_after_persist))

    def take_write(self) -> Write:
        """Return what the disk lacks. Call ``written`` before the next call."""
        assert not self._is_writing, "take_write() before written()"
        self._is_writing = True
        raft, before, must_sync = self._raft, self._hard_state, self._must_sync()
        entries = raft.log.take_unsaved()
        hard_state = None
        if must_sync:
            commit = raft.commit_to_write(before.commit)
            if commit != before.commit or raft.term != before.term or raft.vote != before.vote:
                hard_state = self._hard_state = HardState(raft.term, raft.vote, commit)
        messages, raft.messages_after_persist = raft.messages_after_persist, []
        self._self_votes, raft.self_votes = raft.self_votes, []
        return Write(raft.log.take_snapshot(), entries, hard_state, messages)

    def written(self) -> None:
        """Report that the last Write is durable."""
        assert self._is_writing, "written() without take_write()"
        self._is_writing = False
        self.synced_state = self._hard_state
        votes, self._self_votes = self._self_votes, []
        self._raft.persisted(votes)

    def _must_sync(self) -> bool:
        """Return whether the log, the term or the vote has changed (Raft Figure 2, persistent state)."""
        raft, before = self._raft, self._hard_state
        return (
            raft.log.has_unsaved()
            or raft.term != before.term
            or raft.vote != before.vote
            or raft.log.has_untaken_snapshot()
        )

    def durable_state(self) -> HardState:
        """Return the hard state on disk, with the highest commit index that the log on disk allows.

        A new commit index is only a hint, so it causes no Write. The caller may save it between two Writes.
        """
        assert not self._is_writing, "durable_state() before written()"
        log, saved = self._raft.log, self._hard_state
        if self._raft.term != saved.term:
            return saved
        return HardState(saved.term, saved.vote, max(saved.commit, min(log.committed, log.durable)))

    def applied_to(self, index: int) -> None:
        """Report that the state machine has applied the entries, or a snapshot, up to ``index``."""
        self._raft.applied_to(index)

    def apply_conf_change(self, change: ConfChange | ConfChangeV2) -> ConfState:
        """Apply a committed membership change, and return the new configuration, to be stored with the data.

        To reject a change, the application applies it with ``node_id`` 0.

        Raises:
            ConfChangeError: the change is invalid; nothing has changed, here or on any other member.
        """
        return self._raft.apply_conf_change(change.as_v2())

    # --- truncating the log in memory ---------------------------------------------------------------------

    def create_snapshot(self, index: int, conf_state: ConfState, data: bytes = b"") -> Snapshot:
        """Record a snapshot of the state machine at ``index``, to be sent to members that lag too far behind.

        Raises:
            ValueError: ``index`` is not applied yet, or is older than the last snapshot.
        """
        return self._raft.log.create_snapshot(index, conf_state, data)

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index`` from memory, as far as they are on disk.

        Raises:
            ValueError: ``index`` is newer than the last snapshot.
        """
        self._raft.log.compact(index)

    # --- state --------------------------------------------------------------------------------------------

    @property
    def core(self) -> Raft:
        """The state machine itself, for observers. They must not change it."""
        return self._raft

    @property
    def id(self) -> int:
        return self._raft.id

    @property
    def is_leader(self) -> bool:
        return self._raft.lead == self._raft.id

    @property
    def is_sole_voter(self) -> bool:
        """Whether this member commits entries without any other."""
        return self._raft.is_sole_voter

    @property
    def conf_change_under_way(self) -> bool:
        """Whether this member, as leader, would now replace a membership change by an empty entry."""
        raft = self._raft
        return self.is_leader and (raft.pending_conf_index > raft.log.applied or raft.config.is_joint)

    @property
    def lead(self) -> int:
        """The ID of the leader that this member knows, or NONE."""
        return self._raft.lead

    @property
    def term(self) -> int:
        return self._raft.term

    @property
    def commit(self) -> int:
        return self._raft.log.committed

    @property
    def last_index(self) -> int:
        return self._raft.log.last_index

    @property
    def durable_index(self) -> int:
        """An index up to which a restart would find the log."""
        return self._raft.log.durable

    @property
    def is_restoring(self) -> bool:
        """Whether a snapshot from the leader is accepted, and not applied yet."""
        return self._raft.log.is_restoring()

    @property
    def first_index(self) -> int:
        """The lowest index in memory; after receiving a snapshot, the index following the snapshot."""
        return self._raft.log.first_index

    def committed_after(self, index: int, last: int = -1) -> list[Entry]:
        """Return the committed entries after an index that are still in the log, all or up to ``last``."""
        start = max(index + 1, self.first_index)
        return self._raft.log.slice(start, max(start, (self.commit if last < 0 else last) + 1))

    def entries_after(self, index: int) -> list[Entry]:
        """Return the same as ``committed_after``, and then the entries that are not committed."""
        start = max(index + 1, self.first_index)
        return self._raft.log.slice(start, max(start, self.last_index + 1))

    def status(self) -> Status:
        raft, log = self._raft, self._raft.log
        progress: dict[int, ProgressStatus] = {}
        if self.is_leader:
            for member, pr in raft.progress.items():
                progress[member] = ProgressStatus(
                    pr.match,
                    pr.next,
                    STATE_NAMES[pr.state],
                    pr.is_learner,
                    pr.is_paused(),
                    pr.recent_active,
                    pr.pending_snapshot,
                )
        return Status(
            raft.id,
            raft.term,
            raft.vote,
            log.committed,
            log.applied,
            raft.lead,
            raft.role,
            raft.lead_transferee,
            log.first_index,
            log.last_index,
            raft.config.conf_state(),
            progress,
        )

    def check_invariants(self) -> None:
        """Assert the invariants that hold after every step. O(length of the log)."""
        self._raft.check_invariants()
