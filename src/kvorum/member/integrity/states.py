"""The words of ``planner.py``: the states of a member, what it observes, and what it can do."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, NamedTuple, final

from kvorum.advice.findings import Finding
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity import status
from kvorum.member.integrity.status import FileState, PeerStatus
from kvorum.server.integrity import TABLE, Cause
from kvorum.storage.damage import REMEDY

JOIN: Final = "join"
REPAIR: Final = "repair"
REPAIR_LIMIT: Final = "repair-limit"
HISTORY: Final = "history"


class DataState(Enum):
    """Where a member stands; ``planner.py`` has a table."""

    UNREAD = "unread"
    CHECKING = "checking"
    EMPTY = "empty"
    EMPTIED = "emptied"
    FOUNDING = "founding"
    UNCONFIRMED = "unconfirmed"
    REPLACING = "replacing"
    OTHER_HISTORY = "other history"
    REMOVED = "removed"
    CLONE = "clone"
    RECOVERING = "recovering"
    RUNNING = "running"
    ENDED = "ended"


WITH_RAFT: Final = (DataState.RECOVERING, DataState.RUNNING)
_WITHOUT_FILES: Final = (DataState.EMPTY, DataState.EMPTIED, DataState.FOUNDING)
_WITH_FILES: Final = (
    DataState.UNCONFIRMED,
    DataState.REPLACING,
    DataState.OTHER_HISTORY,
    DataState.REMOVED,
    DataState.CLONE,
    *WITH_RAFT,
)
TRANSITIONS: Final[Mapping[DataState, tuple[DataState, ...]]] = {
    DataState.UNREAD: (DataState.CHECKING, DataState.RUNNING),
    DataState.CHECKING: (DataState.UNREAD, *_WITHOUT_FILES, *_WITH_FILES),
    DataState.EMPTY: (DataState.UNREAD, DataState.EMPTIED, DataState.FOUNDING, DataState.RUNNING),
    DataState.EMPTIED: (DataState.UNREAD, DataState.EMPTY, DataState.RUNNING),
    DataState.FOUNDING: (DataState.UNREAD, DataState.EMPTY, DataState.RUNNING),
    DataState.UNCONFIRMED: (DataState.UNREAD, *_WITH_FILES),
    DataState.REPLACING: (DataState.UNREAD, *_WITH_FILES),
    DataState.OTHER_HISTORY: (DataState.UNREAD, *_WITH_FILES),
    DataState.REMOVED: (DataState.UNREAD,),
    DataState.CLONE: (DataState.UNREAD, *_WITH_FILES),
    DataState.RECOVERING: (DataState.RUNNING,),
    DataState.RUNNING: (),
}
"""The states that can follow each state, besides itself and ``ENDED``."""
_CAUSES: Final = {
    DataState.UNREAD: Cause.UNCHECKED,
    DataState.CHECKING: Cause.UNCHECKED,
    DataState.EMPTY: Cause.EMPTY,
    DataState.FOUNDING: Cause.EMPTY,
    DataState.EMPTIED: Cause.EMPTIED,
    DataState.UNCONFIRMED: Cause.COPY,
    DataState.REPLACING: Cause.RETIRED,
    DataState.OTHER_HISTORY: Cause.OTHER_HISTORY,
    DataState.REMOVED: Cause.OTHER_HISTORY,
    DataState.CLONE: Cause.DUPLICATE_ID,
}
CAUSES: Final = (*dict.fromkeys(_CAUSES.values()), Cause.LOST_LOG)
"""The causes that the planner finds. Each keeps Raft from starting."""
PROBLEMS: Final = (*dict.fromkeys(filter(None, (TABLE[one].problem for one in CAUSES))), REPAIR, REPAIR_LIMIT)


def cause_of(state: DataState, files: FileState) -> Cause | None:
    """Return what keeps a member in a state from using its files, if anything does."""
    if state is DataState.UNCONFIRMED and files is FileState.OUTDATED:
        return Cause.LOST_LOG
    return _CAUSES.get(state)


def announced(state: DataState, files: FileState, *, has_raft: bool) -> str:
    """Return ``PeerStatus.state``, which release 0.3.0 and ``doctor`` read, too."""
    if state in WITH_RAFT:
        return status.RUNNING if has_raft else status.STARTING
    if files is FileState.BLANK:
        return status.BLANK
    if state in (DataState.UNREAD, DataState.CHECKING) and files in (FileState.UNREAD, FileState.INTACT):
        return status.STARTING
    return status.RETIRED


class Directory(Enum):
    """Whether the data directory is still the one that the member has read."""

    SAME = "same"
    CHANGING = "changing"
    """Files are appearing in it. Opening half of a copy would change that copy."""
    CHANGED = "changed"


class Force(Enum):
    """``--force-new-cluster``."""

    OFF = "off"
    ASKED = "asked"
    REPEATED = "repeated"
    """The last start had the flag too, so it was probably forgotten."""
    UNCERTAIN = "uncertain"
    """The record of the last start is damaged, or had the flag and may belong to the original of a copy."""


@final
@dataclass(frozen=True, kw_only=True, slots=True)
class Observation:
    """What a member knows after one exchange of statuses."""

    # The cluster.
    own: PeerStatus
    """Its log is described as it is after the exchange, and its commits, its members and the others' promises
    as they were before. So neither side seems to lack what the other one has learned meanwhile."""
    peers: Sequence[PeerStatus] = ()
    """The responses from the addresses in its flags, its files, and the member lists of such peers."""
    callers: Sequence[PeerStatus] = ()
    """The responses from addresses that it knows only because it was called from there."""
    silent: Mapping[tuple[str, ...], str] = field(default_factory=dict)
    """The peer URLs of the members that gave no status, each with the reason."""
    earlier: Sequence[PeerStatus] = ()
    """For an empty member, the last responses from the addresses in ``silent``."""
    knows_peers: bool = True
    """Whether its flags or files name the address of another member."""

    # Its files.
    age: float = 0.0
    """The election timeouts since it has read its files."""
    directory: Directory = Directory.SAME
    fault: str = ""
    """What is wrong with its files."""
    remedy: str = REMEDY
    """What to do about that if the member exits."""
    has_missing_files: bool = False
    """Whether its log or its database is missing, as with a wrong directory or without a volume."""
    is_confirmed_new: bool = False
    """Whether an operator has confirmed that the ID of this empty member has never served."""
    replaced_id: int = 0
    """The listed member whose place it has last asked for."""
    has_been_alone: bool = False
    """Whether its cluster was founded by this member alone, and has never had another one."""

    # Its flags.
    auto_join: bool = True
    auto_repair: bool = True
    listed_names: Sequence[str] = ()
    """The names in ``--initial-cluster``."""
    listed_urls: Sequence[tuple[str, ...]] = ()
    """The peer URLs of the other members in that flag."""
    aliases: Sequence[str] = ()
    """Its own URLs in that flag, and those at which it has reached itself."""
    derived_id: int = 0
    """The ID that follows from its flags, if it is empty and may found a cluster."""
    with_majority: bool = False
    awaits_calls: bool = False
    """Whether members that its flags do not list may be about to dial it, because it has just started."""
    only_joins: bool = False
    """Whether ``--initial-cluster-state`` is ``existing``."""
    force: Force = Force.OFF
    stays_learner: bool = False
    """Its last known role, or else the one that its flags ask for."""

    # What forbids a founding or a repair.
    archive_obstacle: str | None = ""
    """Why the archive forbids an empty cluster; None until it has been read."""
    move_obstacle: str = ""
    """Why its files cannot be set aside."""
    repair_limit: str = ""
    """Why it must not be repaired again."""

    # Its Raft.
    floor: tuple[int, int] = (0, 0)
    """The member votes only for logs that reach this term and index."""
    has_lost_entries: bool = False
    """Whether a heartbeat has committed entries that the member has acknowledged, but lacks."""
    told_removed: float | None = None
    """The election timeouts since Raft has learned of the member's removal. It has not served since."""


@dataclass(frozen=True)
class ReadFiles:
    """Open the files, or find out what is left of them."""

    is_forced: bool = False


@dataclass(frozen=True)
class ReadArchive:
    """Find out whether the archive has a timeline."""


@dataclass(frozen=True)
class Start:
    """Start Raft with the files, at least in ``term``, and vote only for logs that reach ``floor``."""

    term: int = 0
    floor: tuple[int, int] = (0, 0)


@dataclass(frozen=True)
class Found:
    """Found a cluster with this ID, or with a random one if it is 0."""

    cluster_id: int


@dataclass(frozen=True)
class TakeId:
    """Start with an empty log, as a late founder or as the member that ``member add`` has announced."""

    cluster: PeerStatus
    member: MemberInfo


@dataclass(frozen=True)
class Join:
    """Ask a member for a new ID. Once admitted, set the files aside and be ``RUNNING`` as a learner.

    A member whose Raft still runs records its damage and restarts instead, and then asks again.
    """

    asked: PeerStatus
    stays_learner: bool
    replaces: int = 0
    """The listed member at its address, if there is one."""


@dataclass(frozen=True)
class Promote:
    """Ask a member for the promotion of this learner, once it has caught up."""

    asked: PeerStatus


@dataclass(frozen=True)
class HandOver:
    member_id: int


@dataclass(frozen=True)
class RecordState:
    """Store the condition of the files durably, because the evidence may be gone at the next start."""

    files: FileState
    cause: str = ""


@dataclass(frozen=True)
class Wait:
    """Report a problem, and change nothing."""

    why: Finding
    kind: str = ""
    """The kind of problem, if it is not that of the state's cause."""


@dataclass(frozen=True)
class Restart:
    """Stop Raft at once, and begin again as ``UNREAD``."""

    cause: str


@dataclass(frozen=True)
class Exit:
    """End with an error, because the member refuses a forced start, or has no usable files."""

    cause: str


@dataclass(frozen=True)
class StopAsRemoved:
    """Stop as etcd does, and keep the files, because ``member remove`` or a forced start has removed it."""

    why: Finding


type Action = (
    ReadFiles | ReadArchive | Start | Found | TakeId | Join | Promote | HandOver | RecordState | Wait
    | Restart | Exit | StopAsRemoved
)  # fmt: skip


class Decision(NamedTuple):
    """The next state, and what to do in this order."""

    state: DataState
    actions: tuple[Action, ...] = ()


def become(state: DataState, *actions: Action) -> Decision:
    return Decision(state, actions)
