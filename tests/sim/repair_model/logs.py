"""Abstract logs. Equal logs are one object, so that states are small and quick to compare."""

from dataclasses import replace
from itertools import count
from typing import Final, Literal, NamedTuple, final

from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import Change, MemberInfo
from kvorum.member.integrity.history import FIRST_TERM, LogHistory, digest_of
from kvorum.raft.codec import encode_conf_change
from kvorum.raft.types import CONF_CHANGE_REMOVE_NODE, ENTRY_CONF_CHANGE, Entry

NAMES: Final = ("m1", "m2", "m3", "m4", "m5", "m6")
URLS: Final = tuple(f"http://{name}.invalid" for name in NAMES)
_NUMBERS: Final = count(1)


class Item(NamedTuple):
    """An entry. Only the judge and the digests see ``tag``, which stands for a random request ID."""

    term: int
    kind: Literal["founding", "restore", "empty", "write", "notice", "compaction", "change"]
    """A notice is a member's own proposal. A compaction is a notice that drops earlier terms' marks."""
    tag: tuple[int, ...] = ()
    change: Change | None = None
    publishes: tuple[tuple[int, str], ...] = ()
    """The IDs and names of the members that announce themselves with this entry."""


@final
class ModelLog:
    """A log and what follows from it. It never changes once ``plus`` has returned it."""

    def __init__(self) -> None:
        self.number: Final = next(_NUMBERS)
        self.items: tuple[Item, ...] = ()
        self.prefixes: tuple[ModelLog, ...] = (self,)
        self.end = (0, 0)
        self.members: dict[int, MemberInfo] = {}
        self.voters: frozenset[int] = frozenset()
        self.addresses: frozenset[str] = frozenset()
        self.removed: frozenset[int] = frozenset()
        self.returning: dict[int, tuple[int, ...]] = {}
        self.history = LogHistory()
        self.lineage = 0
        """Identifies the last founding, restore or forced start. The tag of a write begins with it."""
        self.writes: frozenset[tuple[int, ...]] = frozenset()
        self._longer: Final[dict[Item, ModelLog]] = {}

    def __len__(self) -> int:
        return self.end[1]

    @property
    def is_restored(self) -> bool:
        """Whether it begins with a restore."""
        return bool(self.items) and self.items[0].kind == "restore"

    def begins_with(self, other: ModelLog) -> bool:
        """Return whether it has all entries of another log."""
        return len(other) <= len(self) and self.prefixes[len(other)] is other

    def is_majority(self, ids: set[int]) -> bool:
        """Return whether more than half of its voters have one of these IDs."""
        return 2 * len(self.voters & ids) > len(self.voters)

    def plus(self, item: Item) -> ModelLog:
        """Return the log with one more entry."""
        if (log := self._longer.get(item)) is None:
            log = self._longer[item] = ModelLog()
            log.items, log.prefixes = (*self.items, item), (*self.prefixes, log)
            log.end, log.history = (item.term, len(log.items)), self._history_with(item)
            log.members, log.removed, log.returning = dict(self.members), self.removed, self.returning
            begins = item.term == FIRST_TERM or (item.change is not None and item.change.fork is not None)
            log.lineage = log.number if begins else self.lineage
            log.writes = self.writes | {item.tag} if item.kind == "write" else self.writes
            log._apply(item)
        return log

    def _apply(self, item: Item) -> None:
        if (change := item.change) and (change.is_addition or change.member_id in self.members):
            self.members = dict(conf_changes.members_after(self.members, change))
            if change.kind == CONF_CHANGE_REMOVE_NODE:
                self.removed |= {change.member_id}
            if change.may_return:
                self.returning = {**self.returning, change.member_id: change.fork or ()}
        for member_id, name in item.publishes:
            if member := self.members.get(member_id):
                self.members[member_id] = replace(member, name=name, client_urls=member.peer_urls)
        self.addresses = frozenset(member.peer_urls[0] for member in self.members.values())
        self.voters = frozenset(member.id for member in self.members.values() if not member.is_learner)

    def _history_with(self, item: Item) -> LogHistory:
        index = len(self) + 1
        if item.kind == "restore":
            return LogHistory().after_snapshot(index, FIRST_TERM, digest_of(b"2"))
        entry = Entry(item.term, index, data=repr(item.tag).encode() if item.tag else b"")
        if item.change is not None:
            request_id = self.number if item.tag else 0
            entry = Entry(
                item.term, index, ENTRY_CONF_CHANGE, encode_conf_change(item.change.encoded(request_id))
            )
        history = self.history.extended([entry])
        if item.kind == "compaction":
            return history._replace(marks=tuple(mark for mark in history.marks if mark.term == item.term))
        return history


NO_LOG: Final = ModelLog()


def first_log(
    kind: Literal["founding", "restore"], places: tuple[int, ...], cluster_id: int, first_id: int = 1
) -> ModelLog:
    """Return the log with which the members at some places begin."""
    log = NO_LOG
    for place in places:
        member = MemberInfo(first_id + place, (URLS[place],), NAMES[place])
        log = log.plus(Item(FIRST_TERM, kind, (cluster_id,), conf_changes.adding(member)))
    return log


def forced(log: ModelLog, survivor: int, term: int) -> ModelLog:
    """Return a log after ``--force-new-cluster``."""
    changes = [] if survivor in log.voters else [conf_changes.promoting(survivor)]
    others = sorted(log.members.keys() - {survivor})
    changes += [conf_changes.removing(other, may_return=True, fork=log.end) for other in others]
    for change in changes:
        log = log.plus(Item(term, "change", change=change))
    return log


def replicated(own: ModelLog, leader: ModelLog) -> ModelLog:
    """Return a follower's log once it has caught up. As in Raft, only terms and indexes are compared."""
    if leader.begins_with(own):
        return leader
    match = min(len(own), len(leader))
    while match and own.items[match - 1].term != leader.items[match - 1].term:
        match -= 1
    log = own.prefixes[match]
    for item in leader.items[match:]:
        log = log.plus(item)
    return log
