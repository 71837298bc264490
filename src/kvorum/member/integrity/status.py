"""The messages by which members find each other's state and ask to join. They are JSON on the peer port."""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from enum import StrEnum
from itertools import chain
from typing import Any, Final, NamedTuple, final

from kvorum.base.go_json import json_text
from kvorum.base.golang import MAX_UINT64
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.cluster.request_ids import is_self_chosen
from kvorum.member.integrity.history import LogMark, Marks

type Urls = tuple[str, ...]
"""The peer URLs of one member."""

STATUS_PATH: Final = "/members/standing"
JOIN_PATH: Final = "/members/join"
OBSTACLE_HEADER: Final = "X-Kvorum-Obstacle"
"""In a refusal to join, the name of the ``Obstacle``, a space, and the percent-encoded member in it."""

BLANK: Final = "blank"
"""The data directory has never held a member."""
STARTING: Final = "starting"
RUNNING: Final = "running"
RETIRED: Final = "retired"
"""The member has had data, but does not vote with it for now."""
FOREIGN: Final = "foreign"
"""A running member of etcd, or of 0.3.0 without self-repair. It only tells its cluster's ID and members."""


class Promise(NamedTuple):
    """What a member has had on its disk, and must therefore still have."""

    term: int = 0
    vote: int = 0
    acknowledged: int = 0
    """The last entry that it acknowledged in ``term``. Only the leader of a later term may replace it."""
    committed: int = 0
    """The last committed entry that it had."""

    def merged(self, other: Promise) -> Promise:
        """Return all that two observations of one member prove."""
        committed = max(self.committed, other.committed)
        if self.term != other.term:
            return max(self, other)._replace(committed=committed)
        acknowledged = max(self.acknowledged, other.acknowledged)
        return Promise(self.term, self.vote or other.vote, acknowledged, committed)

    def broken_by(self, term: int, vote: int, last_index: int) -> str:
        """Return what a member with this state has lost, or an empty text."""
        if term < self.term:
            return f"it was in term {self.term}, but its log is in term {term}"
        needed = max(self.committed, self.acknowledged if term == self.term else 0)
        if last_index < needed:
            return f"it had the entry {needed}, but its log ends at {last_index}"
        if term == self.term and self.vote and vote != self.vote:
            return f"it has voted in term {term}, but its log lacks that vote"
        return ""


class FileState(StrEnum):
    UNREAD = "unread"
    BLANK = "blank"
    """The data directory has never held a member."""
    MOVED = "moved"
    """An interrupted repair has set the files aside, and has not created new ones."""
    INTACT = "intact"
    COPY = "copy"
    """Intact, but not the very files of the last start, so they may be older than those."""
    OUTDATED = "outdated"
    """Intact, but known to lack something that the member has had."""
    DAMAGED = "damaged"
    GIVEN_UP = "given up"
    """The cluster has removed the member, and it has begun to set them aside."""


@final
@dataclass(frozen=True, kw_only=True)
class PeerStatus:
    """What a member says about itself. The names of the fields are those of the JSON."""

    # The process.
    name: str
    peer_urls: tuple[str, ...]
    state: str
    token: str = ""
    """The ``fingerprint`` of its ``--initial-cluster-token``."""
    joins_as: int = 0
    """The random ID under which it would join. It also tells this process from others at its address."""
    run: int = 0
    """A random number for each opening of the files. A status that arrives without it is ignored."""
    admits: bool = False
    """Whether it has one of the flags, and so accepts requests to join."""
    calls: bool = False
    """Whether it calls its peers when its status changes, as all do. Only release 0.4.0 reads it."""
    waits_for: str = ""
    obstacle: str = ""
    advice: str = ""
    """Why it waits, the name of that ``Obstacle``, and its remedies. 0.4.0 sends all in ``waits_for``."""
    stays_learner: bool = False
    """Whether it would not ask for a promotion."""
    founds: int = 0
    """For a blank or pristine member, a hash of the founders that its flags list."""
    may_found: bool = False
    """Whether it is blank, and has found nothing that speaks against a new cluster."""
    is_pristine: bool = False
    """Whether it has founded its cluster, and has no entry of a leader yet."""

    # Its files.
    files: FileState = FileState.INTACT
    is_damaged: bool = False
    """Whether it has found damage, at its start or since."""
    has_deleted_files: bool = False
    """Whether it runs on files that were deleted. Unlike with other damage, it then helps no quorum."""
    has_joined_empty: bool = False
    """Whether self-repair has replaced it within a day, because it had started without its files."""
    has_recovered: bool = False
    """Whether it has started with a floor for its votes (``Start``), which covers all earlier promises."""

    # Its log.
    term: int = 0
    vote: int = 0
    """Raft's current term and vote, which may be ahead of those on disk."""
    promise: Promise = field(default_factory=Promise)
    committed_term: int = 0
    """The term of the entry ``promise.committed``."""
    last_term: int = 0
    last_index: int = 0
    marks: Marks = ()
    is_restored: bool = False
    """With ``marks`` and ``last_index``, the ``LogHistory`` of its whole log."""

    # Its cluster.
    member_id: int = 0
    cluster_id: int = 0
    leader: int = 0
    members: tuple[MemberInfo, ...] = ()
    connected: tuple[int, ...] = ()
    """The members from which it receives Raft's messages."""
    returning: Mapping[int, tuple[int, ...]] = field(default_factory=dict)
    """The members that were removed automatically, or at a fork (``Cluster.returning``)."""
    has_removed_asker: bool = False
    """In a response, whether it knows that the member which has asked was removed."""
    seen: Mapping[int, Promise] = field(default_factory=dict)
    """What it knows of the other members' disks."""

    # What the receiver adds.
    address: str = ""
    """The URL at which it has responded."""
    has_quorum: bool = False
    """Whether a member of etcd has just served a linearizable read. Only a copy asks for that."""
    lacks_bump: bool = False
    """Whether a member of etcd has not reached a revision that the receiver's restore has skipped."""
    is_removed: bool = False
    """Whether the receiver's own data says that it was removed."""

    @property
    def voters(self) -> list[int]:
        return [member.id for member in self.members if not member.is_learner]

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.members if member.name]

    @property
    def entry(self) -> MemberInfo | None:
        """Its own entry in its member list."""
        return self.member(self.member_id)

    @property
    def is_voter(self) -> bool:
        return self.member_id in self.voters

    @property
    def is_only_voter(self) -> bool:
        return self.voters == [self.member_id]

    @property
    def is_at_listed_address(self) -> bool:
        """Whether it has the address that its member list gives it, which a copy on another host has not."""
        return self.is_at(self.entry)

    @property
    def agrees_to_found(self) -> bool:
        return self.may_found or self.is_pristine

    @property
    def has_usable_files(self) -> bool:
        """Whether Raft could start with its files, be they old or not."""
        return self.files not in (FileState.DAMAGED, FileState.GIVEN_UP)

    @property
    def committed(self) -> int:
        """The last entry that it has on disk and knows to be committed."""
        return self.promise.committed

    @property
    def log_end(self) -> tuple[int, int]:
        """The term and index of its last entry, by which Raft compares logs."""
        return self.last_term, self.last_index

    @property
    def is_leader(self) -> bool:
        """Whether the member believes that it leads."""
        return self.leader != 0 and self.leader == self.member_id

    @property
    def is_current(self) -> bool:
        """Whether it has a leader and a committed entry of that one, and so all earlier commits."""
        return self.leader != 0 and self.committed_term == self.term

    @property
    def is_running(self) -> bool:
        return self.state in (RUNNING, FOREIGN)

    @property
    def can_vote(self) -> bool:
        """Whether its Raft runs, or is about to."""
        return self.member_id != 0 and (self.is_running or self.state == STARTING)

    @property
    def could_vote(self) -> bool:
        """Whether its Raft runs, or nothing in its own files keeps it from starting."""
        return self.is_running or self.files is FileState.INTACT

    def changed(self, **values: object) -> PeerStatus:
        """Return what ``dataclasses.replace`` does, which takes ten times as long for so many fields."""
        copy = object.__new__(PeerStatus)
        copy.__dict__.update(self.__dict__, **values)
        assert len(copy.__dict__) == len(self.__dict__), "only fields change"
        return copy

    def continues(self, earlier: PeerStatus) -> bool:
        """Return whether it is the same process in the same state, except that the logs may have grown."""
        if self.last_index < earlier.last_index or self.promise < earlier.promise:
            return False
        moved = {"last_index": self.last_index, "promise": self.promise, "seen": self.seen}
        return self.__dict__ == {**earlier.__dict__, **moved, "address": self.address}

    def is_at(self, entry: MemberInfo | None) -> bool:
        """Return whether the process has an address of an entry in a member list."""
        return entry is not None and not {self.address, *self.peer_urls}.isdisjoint(entry.peer_urls)

    def has_cluster_of(self, other: PeerStatus) -> bool:
        return self.cluster_id == other.cluster_id != 0

    def has_id_of(self, other: PeerStatus) -> bool:
        """Return whether both claim to be the same member, so that one of them is a copy."""
        return self.has_cluster_of(other) and self.member_id == other.member_id != 0

    def lets_return(self, other: PeerStatus) -> bool:
        """Return whether it has removed a member automatically, and so lets it rejoin."""
        return self.returning.get(other.member_id) == ()

    def fork_from(self, other: PeerStatus) -> tuple[int, ...]:
        """Return the term and index after which a forced start has removed a member, if one has."""
        return self.returning.get(other.member_id, ())

    def has_seen_serve(self, member_id: int) -> bool:
        """Return whether a member has published its client URLs in this history. A restore has none."""
        entry = self.member(member_id)
        return entry is not None and bool(entry.client_urls)

    def named(self, name: str) -> MemberInfo | None:
        return next((member for member in self.members if member.name == name), None)

    def member(self, member_id: int) -> MemberInfo | None:
        return next((member for member in self.members if member.id == member_id), None)

    def encode(self) -> bytes:
        return _encode(
            self,
            seen=encode_seen(self.seen),
            members=[one.fields() for one in self.members],
            returning=[[member_id, *fork] for member_id, fork in self.returning.items()],
            marks=encode_marks(self.marks),
        )

    @staticmethod
    def decode(body: bytes) -> PeerStatus:
        """Read a message, and ignore the fields of later releases. Raises ValueError."""
        return _decode(PeerStatus, body)


@final
@dataclass(frozen=True, kw_only=True)
class JoinRequest:
    """Asks the leader for the next step that makes ``member_id`` a voter. It may be repeated."""

    member_id: int
    name: str
    peer_urls: tuple[str, ...]
    token: str
    former_id: int = 0
    """The ID that the member had before, if it knows that."""
    is_running: bool = False
    """Whether the member still votes under ``former_id``, so that the cluster must be able to spare it."""
    is_caught_up: bool = False

    def encode(self) -> bytes:
        return _encode(self)

    @staticmethod
    def decode(body: bytes) -> JoinRequest:
        """Read a message, and ignore the fields of later releases. Raises ValueError."""
        return _decode(JoinRequest, body)


class Admitted(NamedTuple):
    """The response to a request that has succeeded: the cluster, with the new member in it."""

    cluster_id: int
    members: tuple[MemberInfo, ...]

    def encode(self) -> bytes:
        members = [member.fields() for member in self.members]
        return json_text({"cluster_id": self.cluster_id, "members": members}).encode()

    @staticmethod
    def decode(body: bytes) -> Admitted:
        """Read a message. Raises ValueError."""
        found = read_response(body)
        try:
            return Admitted(
                _number(found["cluster_id"]), tuple(map(MemberInfo.from_fields, found["members"]))
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"not a list of members: {error!r}") from None


def is_permanent_learner(member: MemberInfo) -> bool:
    """Return whether a member is a learner that does not ask for its promotion."""
    return member.is_learner and not is_self_chosen(member.id)


def fingerprint(token: str) -> str:
    """Return what members compare instead of their ``--initial-cluster-token``."""
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).hexdigest()[:16]


def encode_marks(marks: Marks) -> list[int]:
    """Return marks as one flat list, because readers limit the number of brackets."""
    return list(chain.from_iterable(marks))


def decode_marks(values: Any) -> Marks:
    numbers = list(map(_number, values))
    return tuple(map(LogMark, numbers[::3], numbers[1::3], numbers[2::3], strict=False))


def encode_seen(seen: Mapping[int, Promise]) -> list[list[int]]:
    return [[member_id, *promise] for member_id, promise in sorted(seen.items())]


def decode_seen(rows: Any) -> dict[int, Promise]:
    return {_number(member_id): Promise(*map(_number, promise)) for member_id, *promise in rows}


def _number(value: object) -> int:
    if type(value) is not int or not 0 <= value <= MAX_UINT64:
        raise ValueError(f"not an unsigned number: {value!r:.40}")
    return value


def _string(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"not a text: {value!r:.40}")
    return value.encode("utf-8", "replace").decode()


def _remembering(read: Callable[[Any], object]) -> Callable[[Any], object]:
    """Return a reader of lists that keeps its last result, for the long fields that seldom change."""
    last: tuple[object, object] = [], ()

    def remembered(values: Any) -> object:
        nonlocal last
        known = last  # members in other threads share it
        if values != known[0]:
            last = known = values, read(values)
        return known[1]

    return remembered


_READERS: Final[Mapping[object, Any]] = {
    str: _string,
    int: _number,
    bool: bool,
    FileState: FileState,
    Marks: _remembering(decode_marks),
    tuple[str, ...]: lambda values: tuple(map(_string, values)),
    tuple[int, ...]: lambda values: tuple(map(_number, values)),
    tuple[MemberInfo, ...]: _remembering(lambda values: tuple(map(MemberInfo.from_fields, values))),
    Promise: lambda values: Promise(*map(_number, values)),
    Mapping[int, Promise]: decode_seen,
    Mapping[int, tuple[int, ...]]: lambda rows: {
        _number(one): tuple(map(_number, rest)) for one, *rest in rows
    },
}
"""For each type of field, the function that checks and converts its value in JSON."""


_NOT_SENT: Final = ("address", "has_quorum", "is_removed")
_SENT: Final[dict[type, dict[str, Any]]] = {
    kind: {one.name: _READERS[one.type] for one in fields(kind) if one.name not in _NOT_SENT}
    for kind in (PeerStatus, JoinRequest)
}
"""For each message, the readers of its fields."""


def _encode(message: PeerStatus | JoinRequest, **replaced: object) -> bytes:
    sent = {name: getattr(message, name) for name in _SENT[type(message)]}
    return json_text(sent | replaced).encode()


def _decode[Message: (PeerStatus, JoinRequest)](kind: type[Message], body: bytes) -> Message:
    found = read_response(body)
    try:
        return kind(**{name: read(found[name]) for name, read in _SENT[kind].items() if name in found})
    except TypeError as error:
        raise ValueError(f"not a {kind.__name__}: {error!r}") from None
