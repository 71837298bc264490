"""Raft's data types: log entries, messages, and the state that a member must store.

They mirror ``raftpb`` (etcd ``raft/raftpb/raft.proto``); ``raft/codec.py`` encodes and decodes them. The
frequent ones (``Entry``, ``Message``, ``HardState``) are classes with slots, because a hundred thousand per
second pass through the log. The others are frozen dataclasses. Objects are not modified after their creation,
so the log, a Ready and an outgoing message can share them.

An absent bytes field and an empty one are both ``b""``, and are encoded as absent. etcd does not distinguish
them either.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, final

NONE: Final = 0
"""No member: no leader, or no vote (etcd ``raft.None``)."""

# EntryType
ENTRY_NORMAL: Final = 0
ENTRY_CONF_CHANGE: Final = 1
"""The data is a ConfChange."""
ENTRY_CONF_CHANGE_V2: Final = 2
"""The data is a ConfChangeV2; empty data leaves a joint configuration."""

# MessageType
MSG_HUP: Final = 0
MSG_BEAT: Final = 1
MSG_PROP: Final = 2
MSG_APP: Final = 3
MSG_APP_RESP: Final = 4
MSG_VOTE: Final = 5
MSG_VOTE_RESP: Final = 6
MSG_SNAP: Final = 7
MSG_HEARTBEAT: Final = 8
MSG_HEARTBEAT_RESP: Final = 9
MSG_UNREACHABLE: Final = 10
MSG_SNAP_STATUS: Final = 11
MSG_CHECK_QUORUM: Final = 12
MSG_TRANSFER_LEADER: Final = 13
MSG_TIMEOUT_NOW: Final = 14
MSG_READ_INDEX: Final = 15
MSG_READ_INDEX_RESP: Final = 16
MSG_PRE_VOTE: Final = 17
MSG_PRE_VOTE_RESP: Final = 18

MESSAGE_NAMES: Final = (
    "MsgHup",
    "MsgBeat",
    "MsgProp",
    "MsgApp",
    "MsgAppResp",
    "MsgVote",
    "MsgVoteResp",
    "MsgSnap",
    "MsgHeartbeat",
    "MsgHeartbeatResp",
    "MsgUnreachable",
    "MsgSnapStatus",
    "MsgCheckQuorum",
    "MsgTransferLeader",
    "MsgTimeoutNow",
    "MsgReadIndex",
    "MsgReadIndexResp",
    "MsgPreVote",
    "MsgPreVoteResp",
)
"""etcd's names for the message types, indexed by their number."""

# ConfChangeType
CONF_CHANGE_ADD_NODE: Final = 0
CONF_CHANGE_REMOVE_NODE: Final = 1
CONF_CHANGE_UPDATE_NODE: Final = 2
"""Does not affect Raft; etcd uses it to update a member's addresses."""
CONF_CHANGE_ADD_LEARNER_NODE: Final = 3

# ConfChangeTransition
TRANSITION_AUTO: Final = 0
"""A single change is applied in one step; several use a joint configuration, which is left automatically."""
TRANSITION_JOINT_IMPLICIT: Final = 1
"""Use a joint configuration, which is left automatically."""
TRANSITION_JOINT_EXPLICIT: Final = 2
"""Use a joint configuration until the application proposes an empty ConfChangeV2."""


@final
class Entry:
    """A log entry, identified in the whole cluster by ``(term, index)`` (Raft §5.3, Log Matching).

    ``data`` is empty in the first entry of a new leader, and in the entry that leaves a joint configuration.
    """

    __slots__ = ("data", "index", "term", "type")

    def __init__(self, term: int, index: int, type: int = ENTRY_NORMAL, data: bytes = b"") -> None:  # noqa: A002
        self.term = term
        self.index = index
        self.type = type
        self.data = data

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Entry):
            return NotImplemented
        return (
            self.term == other.term
            and self.index == other.index
            and self.type == other.type
            and self.data == other.data
        )

    def __hash__(self) -> int:
        return hash((self.term, self.index))

    def __repr__(self) -> str:
        kind = ("", " ConfChange", " ConfChangeV2")[self.type]
        return f"<{self.term}/{self.index}{kind} {self.data!r}>"


@final
class HardState:
    """What a member must store before it responds: term, vote and, as a hint, commit index (Raft Figure 2).

    ``term = 0 ⇒ vote = 0 ∧ commit = 0``: a member that has never received a message.
    """

    __slots__ = ("commit", "term", "vote")

    def __init__(self, term: int = 0, vote: int = NONE, commit: int = 0) -> None:
        self.term = term
        self.vote = vote
        self.commit = commit

    def is_empty(self) -> bool:
        return self.term == 0 and self.vote == NONE and self.commit == 0

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, HardState):
            return NotImplemented
        return self.term == other.term and self.vote == other.vote and self.commit == other.commit

    def __hash__(self) -> int:
        return hash((self.term, self.vote, self.commit))

    def __repr__(self) -> str:
        return f"HardState(term={self.term}, vote={self.vote:x}, commit={self.commit})"


@final
@dataclass(frozen=True)
class ConfState:
    """The voters and learners. If ``voters_outgoing`` is set, the configuration is joint (thesis §4.3).

    Then both majorities are needed. ``learners_next ⊆ voters_outgoing`` become learners when the joint
    configuration is left. Each tuple is sorted.
    """

    voters: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    voters_outgoing: tuple[int, ...] = ()
    learners_next: tuple[int, ...] = ()
    auto_leave: bool = False


@final
@dataclass(frozen=True)
class SnapshotMetadata:
    """The index and term of the last entry in a snapshot, and the configuration at that entry."""

    conf_state: ConfState = ConfState()
    index: int = 0
    term: int = 0


@final
@dataclass(frozen=True)
class Snapshot:
    """The state machine at ``metadata.index``; index 0 means that there is no snapshot."""

    data: bytes = b""
    metadata: SnapshotMetadata = SnapshotMetadata()

    def is_empty(self) -> bool:
        return self.metadata.index == 0


EMPTY_SNAPSHOT: Final = Snapshot()


@final
@dataclass(frozen=True)
class ConfChangeSingle:
    """One step of a membership change. ``node_id`` 0 has no effect: the application rejected the change."""

    type: int
    node_id: int


@final
@dataclass(frozen=True)
class ConfChangeV2:
    """Any number of membership changes; more than one needs a joint configuration.

    With no changes and the automatic transition, it leaves a joint configuration, whatever its context.
    """

    transition: int = TRANSITION_AUTO
    changes: tuple[ConfChangeSingle, ...] = ()
    context: bytes = b""

    def leaves_joint(self) -> bool:
        return self.transition == TRANSITION_AUTO and not self.changes

    def enters_joint(self) -> bool:
        return self.transition != TRANSITION_AUTO or len(self.changes) > 1

    def auto_leaves(self) -> bool:
        """Return whether Raft leaves the joint configuration automatically."""
        return self.transition != TRANSITION_JOINT_EXPLICIT

    def as_v2(self) -> ConfChangeV2:
        return self


@final
@dataclass(frozen=True)
class ConfChange:
    """A single membership change. The application sets ``id`` (request ID) and ``context`` (member JSON)."""

    type: int
    node_id: int
    context: bytes = b""
    id: int = 0

    def as_v2(self) -> ConfChangeV2:
        """Return the same change as a ConfChangeV2, which has no ``id``."""
        return ConfChangeV2(changes=(ConfChangeSingle(self.type, self.node_id),), context=self.context)


@final
class Message:
    """A message between members, or from the caller to its own member (see ``type`` and ``from_``).

    The fields are those of raftpb. Most are zero in most messages. Their meaning depends on the type:

    - MsgApp: ``entries`` follow the entry at ``(index, log_term)``; ``commit`` is the leader's commit index.
    - MsgAppResp: ``index`` is the last matching index. With ``reject``, it is the refused index, and
      ``(reject_hint, log_term)`` is the last point where the two logs may agree.
    - MsgVote, MsgPreVote: ``(index, log_term)`` is the candidate's last entry; ``term`` is the requested
      term.
    - MsgReadIndex, MsgReadIndexResp: the data of the only entry is the reader's context; ``index`` is the
      answer.
    - MsgHeartbeat, MsgHeartbeatResp: ``context`` is the number of the newest read that waits for
      confirmation.
    - MsgTransferLeader: ``from_`` is the member that shall become the leader.
    """

    __slots__ = (
        "commit",
        "context",
        "entries",
        "from_",
        "index",
        "log_term",
        "reject",
        "reject_hint",
        "snapshot",
        "term",
        "to",
        "type",
    )

    def __init__(
        self,
        type: int,  # noqa: A002
        to: int = NONE,
        from_: int = NONE,
        term: int = 0,
        log_term: int = 0,
        index: int = 0,
        entries: Sequence[Entry] = (),
        commit: int = 0,
        snapshot: Snapshot = EMPTY_SNAPSHOT,
        reject: bool = False,
        reject_hint: int = 0,
        context: bytes = b"",
    ) -> None:
        self.type = type
        self.to = to
        self.from_ = from_
        self.term = term
        self.log_term = log_term
        self.index = index
        self.entries = entries
        self.commit = commit
        self.snapshot = snapshot
        self.reject = reject
        self.reject_hint = reject_hint
        self.context = context

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Message):
            return NotImplemented
        return self._key() == other._key()

    def __hash__(self) -> int:
        return hash((self.type, self.to, self.from_, self.term, self.index))

    def is_like_response(self, other: Message) -> bool:
        """Return whether both acknowledge, or both reject, appends of one leader. Then one is enough."""
        is_same_leader = self.to == other.to and self.term == other.term
        return self.type == other.type == MSG_APP_RESP and is_same_leader and self.reject == other.reject

    def _key(self) -> tuple[object, ...]:
        return (
            self.type,
            self.to,
            self.from_,
            self.term,
            self.log_term,
            self.index,
            list(self.entries),
            self.commit,
            self.snapshot,
            self.reject,
            self.reject_hint,
            self.context,
        )

    def __repr__(self) -> str:
        parts = [f"{MESSAGE_NAMES[self.type]} {self.from_:x}->{self.to:x} term={self.term}"]
        if self.log_term or self.index:
            parts.append(f"at={self.log_term}/{self.index}")
        if self.reject:
            parts.append(f"rejected hint={self.reject_hint}")
        if self.commit:
            parts.append(f"commit={self.commit}")
        if self.context:
            parts.append(f"context={self.context!r}")
        if not self.snapshot.is_empty():
            parts.append(f"snapshot={self.snapshot.metadata.term}/{self.snapshot.metadata.index}")
        if self.entries:
            parts.append(f"entries={list(self.entries)}")
        return f"<{' '.join(parts)}>"
