"""A hash of the state that clients have stored. It is equal on all members that have applied the same log.

A restore drill is verified against it, and a restored cluster derives its ID from it.

The hash has one part for each kind of data, so that a comparison can say what differs:

    keys      the revision, the compact revision, and HashKV of the keys with their history
    users     whether authentication is enabled, the users with their roles, and the roles' permissions
    leases    the IDs and the TTLs
    v2 keys   all nodes with their values, indexes and expiry times, including the users of the v2 API

It leaves out what belongs to the members (their list, alarms, versions, lease checkpoints), and two things in
which healthy members can differ. Password hashes differ if etcd 3.4 has logged the password, because each
member then chooses its own salt. A short TTL is raised to a minimum that follows from each member's election
timeout, so all TTLs up to the largest such minimum count as equal.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from hashlib import sha256
from typing import Final

from kvorum.base.steps import Steps
from kvorum.config.settings import MAX_ELECTION_MS
from kvorum.proto.auth_pb2 import Role, User
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.lease_pb2 import Lease
from kvorum.state.lease.types import minimum_ttl
from kvorum.storage.mvcc.backend import BackendSnapshot
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.tables import NODE_TABLE, client_node_checksums

type StateHash = dict[str, str]
USERS: Final = "users"
LEASES: Final = "leases"
V2_KEYS: Final = "v2 keys"

type _Records = Iterator[tuple[bytes, bytes]]

_STEP_RECORDS: Final = 250
_LARGEST_MINIMUM_TTL: Final = minimum_ttl(MAX_ELECTION_MS, 1)
_SUM_BITS: Final = 128


def hash_state(store: Store) -> Steps[StateHash]:
    """Hash the state that the store has at the first step. Writes may continue between the steps.

    The first step commits, so the store must not be paused then. The steps must be closed before the store
    is, and are useless after a snapshot has replaced its contents.

    Raises:
        SnapshotExpiredError: the database had to grow meanwhile.
    """
    if store.dirty:
        store.commit()
    with store.hash_kv_job() as keys:
        with store.backend.snapshot() as view:
            parts = yield from hash_tables(view)
        while not keys.step():
            yield
        found = keys.result
    return {"keys": f"{found.hash_revision}/{found.compact_revision}/{found.hash}", **parts}


def hash_tables(view: BackendSnapshot, *, for_archive: bool = True) -> Steps[StateHash]:
    """Hash all parts but the keys. Raises SnapshotExpiredError.

    Without ``for_archive``, two more things are left out in which healthy members can differ. The settings of
    authentication may be stored as defaults, or be absent, depending on a file's origin. For an empty
    password, etcd 3.4 stores a hash, and other members store none.
    """
    settings = {b"auth": _settings} if for_archive else {}
    users = partial(_users, with_password=for_archive)
    return {
        USERS: (yield from _sum(view, {**settings, b"authUsers": users, b"authRoles": _roles})),
        LEASES: (yield from _sum(view, {b"lease": _leases})),
        V2_KEYS: (yield from _sum(view, {NODE_TABLE: client_node_checksums})),
    }


def _sum(view: BackendSnapshot, tables: Mapping[bytes, Callable[[_Records], Iterator[bytes]]]) -> Steps[str]:
    """Hash the items that a function makes of each table, in any order. Empty items do not count."""
    total, has_read = 0, False

    def records(table: bytes) -> _Records:
        nonlocal has_read
        after = b""
        while table in view.tables and (chunk := view.chunk(table, after, _STEP_RECORDS)):
            after, has_read = chunk[-1][0], True
            yield from chunk

    for table, items in tables.items():
        for item in items(records(table)):
            if item:
                total += int.from_bytes(sha256(table + item).digest(), "big")
            if has_read:
                has_read = False
                yield
    return f"{total % (1 << _SUM_BITS):032x}"


def _settings(records: _Records) -> Iterator[bytes]:
    return (key + value for key, value in records)


def _users(records: _Records, *, with_password: bool) -> Iterator[bytes]:
    for _, record in records:
        user = parse_from_go(User, record)
        has_password = with_password and bool(user.password)
        yield repr((user.name, list(user.roles), user.options.no_password, has_password)).encode()


def _roles(records: _Records) -> Iterator[bytes]:
    return (Role.FromString(record).SerializeToString(deterministic=True) for _, record in records)


def _leases(records: _Records) -> Iterator[bytes]:
    for _, record in records:
        lease = Lease.FromString(record)
        yield b"%d %d" % (lease.ID, max(lease.TTL, _LARGEST_MINIMUM_TTL))
