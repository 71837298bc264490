"""Applies the entries of the log and the archive to a database, and notes those that are missing.

All entries count, also those after the commit index on disk (``member/migrate/force_new_cluster.py``).

After a loss, an entry may have another effect than it had: a transaction compares other keys, and revisions
shift. Such entries are still applied, because most of them are right, but what they write is doubtful.
"""

import secrets
import time
from collections import deque
from collections.abc import Container, Iterator
from dataclasses import dataclass, field
from typing import Final, final

from kvorum.member.migrate.force_new_cluster import keep_vote
from kvorum.member.migrate.member_folders import replica_of
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.types import Entry
from kvorum.server.checks.replay import Replica
from kvorum.server.passwords import hash_now
from kvorum.state import request_numbers as numbers
from kvorum.state.apply.operations import DeleteOp
from kvorum.state.auth import identity
from kvorum.state.auth.store import ROOT, AuthStore
from kvorum.storage.mvcc.revision import MAX_MAIN
from kvorum.storage.mvcc.store import Store
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl.repair import losses
from kvorum.tools.utl.repair.archived import OwnTimeline
from kvorum.tools.utl.repair.log import SalvagedLog
from kvorum.tools.utl.repair.losses import Loss
from kvorum.tools.utl.repair.requests import request_of, writes_of

PASSWORD_FILE: Final = "repair-root-password"  # noqa: S105 - a name
KEY_WRITES: Final = (numbers.PUT, numbers.DELETE_RANGE, numbers.TXN)
_NARROWING: Final = frozenset((
    numbers.AUTH_USER_DELETE,
    numbers.AUTH_USER_CHANGE_PASSWORD,
    numbers.AUTH_USER_REVOKE_ROLE,
    numbers.AUTH_ROLE_DELETE,
    numbers.AUTH_ROLE_GRANT_PERMISSION,
    numbers.AUTH_ROLE_REVOKE_PERMISSION,
))  # fmt: skip
"""The requests that can take a permission away. A grant can replace a wider one."""


@dataclass(frozen=True)
class Sources:
    """Where the entries of a member are."""

    ids: Metadata
    log: SalvagedLog
    archive: OwnTimeline | None

    @property
    def last_index(self) -> int:
        return max(self.log.last_index, self.archive.last_index if self.archive else 0)

    def entries(self, after: int) -> Iterator[Entry]:
        """Yield the entries after an index, in order. Those that neither source has are left out."""
        for entry in self.log.entries(after + 1):
            if entry.index > after + 1 and self.archive is not None:
                yield from self.archive.entries(after + 1, entry.index - 1)
            yield from keep_vote((entry,), self.log.state.commit, self.ids.NodeID)
            after = entry.index
        if self.archive is not None:
            yield from self.archive.entries(after + 1, self.last_index)


@dataclass
class Doubts:
    """What a database lacks, and what follows from that."""

    losses: list[Loss] = field(default_factory=list)
    below: int = 0
    """A key that was last changed before this revision may have had a later change, which is lost."""
    keys: set[bytes] = field(default_factory=set)
    """The keys that entries have written after a loss."""
    lost_keys: dict[bytes, int] = field(default_factory=dict)
    """The keys of damaged records, each with the revision of its newest one."""
    revision: int = 0
    """The highest revision that a lost record is known to have had."""
    needs_auth: bool = False
    """Whether authentication may have been enabled."""
    needs_v2_auth: bool = False
    has_lost_v2: bool = False
    """Whether v2 nodes are lost, or v2 writes may be applied a second time."""
    lacks_revocation: bool = False
    """Whether a request may have been missed that took a permission away."""
    last_gap: int = 0
    """The index of the last entry that is missing."""
    retry_after: int | None = None
    """The index after which the database had applied the entries, but has lost their keys."""
    is_index_guessed: bool = False
    """Whether the database may already have some of the entries that are applied to it."""
    password: str = ""
    """The new password of root, if it needs one."""

    def password_hash(self, whose: str) -> bytes:
        """Choose the new password, list it, and return its hash."""
        self.password = self.password or secrets.token_urlsafe(24)
        note = f"{whose} is lost, and has a new password in member/{PASSWORD_FILE}"
        self.losses.append(Loss(losses.AUTHENTICATION, note))
        return hash_now(self.password.encode())

    def enable_auth(self, users: AuthStore) -> None:
        """Enable authentication, with a root who can log in. The entries' revision of it stays valid."""
        revision = users.revision
        if users.user(ROOT) is None:
            users.add_user(ROOT, self.password_hash(ROOT), None)
        users.grant_role(ROOT, ROOT)
        if users.enable():
            self.losses.append(
                Loss(losses.AUTHENTICATION, "it is enabled, because a lost record may have said so")
            )
        users.revision = revision


@final
class Replay:
    """Brings a store up to date."""

    def __init__(self, store: Store, sources: Sources, doubts: Doubts) -> None:
        self.replica: Final = replica_of(store, sources.ids, with_responses=False)
        self._store: Final = store
        self._sources: Final = sources
        self._doubts: Final = doubts
        self._has_noted_v2 = False
        store.compactions.finish()

    def run(self, *, stops_at_gap: bool = False) -> None:
        """Apply the entries after the store's. Raises ArchiveError, and the errors of the disk."""
        store, last = self._store, self._sources.last_index
        if self._doubts.losses and self.replica.users.enabled:
            self._doubts.enable_auth(self.replica.users)
        if self._doubts.retry_after is not None:
            indexes = range(self._doubts.retry_after + 1, store.applied.index + 1)
            for entry in apply_again(self.replica, self._sources.log, indexes, KEY_WRITES):
                self._note_writes(entry)
        if self._doubts.is_index_guessed:
            later = range(store.applied.index + 1, last + 1)
            self.replica.users.enabled &= next(_auth_switches(self._sources.log, later), (0, True))[1]
        with ProgressLine("Applying log entries", last - store.applied.index) as progress:
            for entry in self._sources.entries(store.applied.index):
                if entry.index > store.applied.index + 1:
                    if stops_at_gap:
                        return
                    self._skip_to(entry.index - 1)
                if self._doubts.losses:
                    self._apply_in_doubt(entry)
                else:
                    self.replica.apply((entry,))
                store.commit_if_due(time.monotonic())
                progress.add()
        if store.applied.index < last and not stops_at_gap:
            self._skip_to(last)

    def _note_writes(self, entry: Entry) -> None:
        for write in writes_of(entry):
            if isinstance(write, DeleteOp) and write.range_end:
                note = "a deletion of this range was applied after a loss, and may have had another effect"
                self._doubts.losses.append(Loss(losses.DOUBTFUL_RANGE, note, write.key, write.range_end))
            else:
                self._doubts.keys.add(write.key)

    def _skip_to(self, index: int) -> None:
        note = "their changes of keys, leases, users and v2 keys are missing"
        doubts = self._doubts
        doubts.losses.append(Loss(losses.LOG_ENTRIES, note, first=self._store.applied.index + 1, last=index))
        doubts.below, doubts.last_gap = MAX_MAIN, index
        self._store.applied.index = index

    def _apply_in_doubt(self, entry: Entry) -> None:
        doubts, users = self._doubts, self.replica.users
        number, _, user = request_of(entry)
        caller = identity.decode(user)
        if caller.username and not users.enabled:  # otherwise a refused write would take effect
            doubts.enable_auth(users)
        if caller.revision > users.revision and doubts.last_gap:  # so a lost entry has changed the users
            doubts.lacks_revocation = True
        self._note_writes(entry)
        revision = users.revision
        if doubts.is_index_guessed and number in KEY_WRITES:
            users.revision = 0  # the users may be newer than the entry
        result = self.replica.apply((entry,))
        users.revision = max(users.revision, revision)
        if result is not None and result.error is not None:
            doubts.needs_auth |= number == numbers.AUTH_ENABLE
            doubts.lacks_revocation |= number in _NARROWING
        elif number == numbers.AUTH_DISABLE:
            doubts.needs_auth = False
        if number == numbers.V2 and (doubts.last_gap or doubts.has_lost_v2) and not self._has_noted_v2:
            self._has_noted_v2 = True
            note = "v2 writes in these log entries were applied after a loss, and may have had another effect"
            doubts.losses.append(Loss(losses.V2, note, first=entry.index, last=self._sources.last_index))


def apply_again(replica: Replica, log: SalvagedLog, indexes: range, kinds: Container[int]) -> Iterator[Entry]:
    """Apply and yield some entries that a store's users already reflect.

    The log also has refused writes. The permissions of their time are gone, so the present ones decide.
    """
    store, users = replica.store, replica.users
    saved = store.applied.index, store.applied.term, users.enabled, users.revision
    switches = deque(_auth_switches(log, indexes))
    for entry in log.entries(indexes.start, indexes.stop - 1):
        while switches and switches[0][0] < entry.index:
            switches.popleft()
        number, _, user = request_of(entry)
        if number in kinds:
            users.enabled, users.revision = switches[0][1] if switches else saved[2], 0
            users.enabled |= identity.decode(user).username not in ("", ROOT)  # its record may be lost
            replica.apply((entry,))
            store.commit_if_due(time.monotonic())
            yield entry
    store.applied.index, store.applied.term, users.enabled, users.revision = saved


def _auth_switches(log: SalvagedLog, indexes: range) -> Iterator[tuple[int, bool]]:
    """Yield the index of each entry that has switched authentication, and whether it was enabled before."""
    for entry in log.entries(indexes.start, indexes.stop - 1):
        number, _, user = request_of(entry)
        if number == (numbers.AUTH_DISABLE if user else numbers.AUTH_ENABLE):
            yield entry.index, bool(user)
