"""Makes a database with lost records consistent and safe, and lists what it lacks.

``prepare`` runs before the log's later entries are applied, and ``finish`` after them. The rules:

- A key whose newest record is damaged is removed, so that no older value is served. If the key of a lost
  record is unknown, all keys that it may have changed stay, and are listed as doubtful.
- The revision jumps, and all earlier ones are compacted. So each watcher gets an error, and lists again.
- Users and roles only grant, so leaving a damaged one out never widens a permission. If authentication may
  have been enabled, it is enabled.
"""

import json
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from kvorum.api.v2_auth.users import User as V2User
from kvorum.base.keyset import name_of
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.migrate.new_cluster import revision_now
from kvorum.proto.auth_pb2 import User
from kvorum.proto.go_strings import raw_bytes, text
from kvorum.server.checks.replay import Replica
from kvorum.state.apply.revision_skip import BUMP
from kvorum.state.auth.store import ROOT, AuthStore
from kvorum.state.lease import codec
from kvorum.storage.mvcc import keyvalue
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.revision import MAX_MAIN, REVISION_BYTES, is_tombstone, main_of
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.node import TreeNode
from kvorum.storage.v2.stats import Stats
from kvorum.storage.v2.tables import EVENT_TABLE, NODE_TABLE, STATE_TABLE, Records, StoredTree, orphans_among
from kvorum.telemetry.logging import hex_id
from kvorum.tools.utl.repair import losses
from kvorum.tools.utl.repair.database import DamagedRecord, Salvaged, TableDamage, readable_key
from kvorum.tools.utl.repair.losses import Loss
from kvorum.tools.utl.repair.replay import Doubts

_LEASE_SECONDS: Final = 3600
"""The TTL of a lease whose record is lost. Its keys must expire, but not before an operator has looked."""
_DEFAULT_PEER_URL: Final = "http://localhost:2380"
_NAMED: Final = {b"authUsers": losses.USER, b"authRoles": losses.ROLE}
_OTHER_TABLES: Final = (META_TABLE, b"alarm", b"cluster", b"members", b"members_removed")
_V2_AUTH_NAMES: Final = ("enabled", "users", "roles", ROOT)


# --- before the log -----------------------------------------------------------------------------------------


def prepare(database: Salvaged, bump: int | None) -> Doubts:
    """List what the tables lack, and remove the records that depend on it."""
    doubts, damage = Doubts(), database.damage
    _prepare_keys(database, doubts)
    _prepare_users(database, doubts)
    if any(damage[table] for table in (STATE_TABLE, NODE_TABLE, EVENT_TABLE)):
        _prepare_v2(database, doubts, bump)
    if damage[META_TABLE].ranges or damage[META_TABLE].is_stale:  # so its log index may be outdated
        doubts.has_lost_v2 = True
    if damage[b"lease"]:
        doubts.losses.append(Loss(losses.LEASE, "leases are lost; those that still have keys are listed"))
    for table in filter(damage.__getitem__, _OTHER_TABLES):
        doubts.losses.append(Loss(losses.METADATA, "records of this internal table are lost", table))
    return doubts


def _prepare_keys(database: Salvaged, doubts: Doubts) -> None:
    damage, (finished, _) = database.damage[KEY_TABLE], database.compactions or (0, 0)
    if damage.is_stale:
        doubts.below = MAX_MAIN
        note = "some records may be missing or outdated, as after a lost write, and nothing tells which"
        doubts.losses.append(Loss(losses.REVISIONS, note, first=1))
    for lost in damage.ranges:
        first, last = _revision_in(lost.start) or 1, _revision_in(lost.end or b"")
        doubts.losses.append(
            Loss(losses.REVISIONS, f"changes are lost, of unknown keys: {lost.fault}", first=first, last=last)
        )
        doubts.revision = max(doubts.revision, first)
        # After a compaction, no older record is left that could reappear.
        if last is None or last > finished or damage.has_outdated:
            doubts.below = max(doubts.below, MAX_MAIN if last is None else last + 1)
    for record in sorted(damage.records):
        main = _revision_in(record.key)
        doubts.losses.append(Loss(losses.REVISIONS, "a record is damaged", first=main or 1, last=main))
        if main is not None and (key := readable_key(record)) and _is_of_key(database, record, finished):
            doubts.lost_keys[key] = main
        else:  # the revision is not reliable either, but the order of its page is intact
            doubts.below = max(doubts.below, _next_revision(database.backend, record.key) + 1)


def _revision_in(packed: bytes) -> int | None:
    is_plausible = len(packed) >= REVISION_BYTES and main_of(packed) < MAX_MAIN // 4
    return main_of(packed) if is_plausible else None


def _next_revision(backend: Backend, packed: bytes) -> int:
    following = next(backend.table(KEY_TABLE).iterate(packed), None)
    return MAX_MAIN if following is None else main_of(following[0])


def _is_of_key(database: Salvaged, record: DamagedRecord, compacted: int) -> bool:
    """Return whether a damaged record cannot hide a change of another key than the one that it shows."""
    try:
        create, version = keyvalue.create_revision_of(record.stored), keyvalue.version_of(record.stored)
        main = keyvalue.mod_revision_of(record.stored)
    except IndexError:
        return False
    if is_tombstone(record.key) or main != main_of(record.key):
        return False
    if (create, version) == (main, 1) or main <= compacted:  # the key has no older value
        return True
    return any(
        (keyvalue.create_revision_of(kv), keyvalue.version_of(kv) + step) == (create, version)
        for step, kv in database.neighbours(readable_key(record), record.key)
    )


def _prepare_users(database: Salvaged, doubts: Doubts) -> None:
    backend = database.backend
    for table, kind in _NAMED.items():
        doubts.losses += _lost_names(backend, table, kind, database.damage[table])
        if database.may_be_outdated(table) and any(backend.table(table).iterate()):
            note = f"the remaining {kind}s may be outdated if the disk has also lost a write: check them"
            doubts.losses.append(Loss(losses.AUTHENTICATION, note))
    if database.damage[b"auth"]:
        flag = None if database.may_be_outdated(b"auth") else backend.table(b"auth").get(b"authEnabled")
        may_have_root = bool(database.damage[b"authUsers"]) or AuthStore(backend).user(ROOT) is not None
        doubts.needs_auth = flag is None and may_have_root
        doubts.losses.append(Loss(losses.METADATA, "records of this internal table are lost", b"auth"))


def _lost_names(backend: Backend, table: bytes, kind: str, damage: TableDamage) -> Iterator[Loss]:
    for record in sorted(damage.records):
        yield Loss(kind, "its record is damaged; add it again", record.key)
    # The record of a user or role begins with a second copy of its name.
    if not all(each.stored.startswith(User(name=each.key).SerializeToString()) for each in damage.records):
        yield Loss(kind, "the name in a record is damaged, so any may be lost", b"", b"\0")
    for lost in damage.ranges:
        yield Loss(
            kind, f"any with a name in this range may be lost: {lost.fault}", lost.start, lost.end or b"\0"
        )
    if damage.is_stale:
        yield Loss(kind, "the disk has lost a write, so any may be lost", b"", b"\0")
        for name, _ in list(backend.table(table).iterate()):
            backend.table(table).delete(name)
            yield Loss(kind, "its record may be outdated, and is left out; add it again", name)


def _prepare_v2(database: Salvaged, doubts: Doubts, bump: int | None) -> None:
    records, damage = Records(database.backend), database.damage[NODE_TABLE]
    table = database.backend.table(NODE_TABLE)
    orphans = [(key, "") for key, _ in records.nodes()] if damage.is_stale else orphans_among(records.nodes())
    for key, name in orphans:
        table.delete(key)
        if name:
            doubts.losses.append(Loss(losses.V2, "a directory above this node is lost", raw_bytes(name)))
    if damage:
        count = "any number of" if damage.ranges or damage.is_stale else len(damage.records)
        doubts.losses.append(Loss(losses.V2, f"{count} nodes are lost, whose paths are not known"))
    tree = StoredTree(records.nodes())
    if damage:
        _prepare_v2_users(database, doubts, tree, {name for _, name in orphans})
    index = max([records.load_state(Stats()), *(node.modified_index for node in tree.nodes)])
    records.replace_events(())
    bump = bump or revision_now(index) - index
    records.put_state(index + bump, Stats())
    doubts.has_lost_v2 = True
    doubts.losses.append(Loss(losses.V2, f"the history of events is lost, and the index jumps by {bump}"))


def _prepare_v2_users(database: Salvaged, doubts: Doubts, tree: StoredTree, orphans: set[str]) -> None:
    may_be_outdated = database.may_be_outdated(NODE_TABLE)
    if may_be_outdated and tree.nodes:
        note = "other nodes may be outdated if the disk has also lost a write: check the users and roles"
        doubts.losses.append(Loss(losses.V2, note))
    if (users := (tree.root.children or {}).get("2")) is None:
        doubts.needs_v2_auth = not orphans.isdisjoint(_V2_AUTH_NAMES) or _may_lack_all_v2_users(database)
    elif (enabled := (users.children or {}).get("enabled")) is None:
        doubts.needs_v2_auth = True
    elif may_be_outdated and enabled.value != "true":
        doubts.needs_v2_auth = True
        # It is replaced before the log is applied, in which an entry may disable authentication again.
        Records(database.backend).put_node(
            TreeNode(enabled.id, users, enabled.name, enabled.modified_index, "true")
        )


def _may_lack_all_v2_users(database: Salvaged) -> bool:
    """Return whether all nodes of authentication can be lost, so that none shows that it was used."""
    damage = database.damage[NODE_TABLE]
    has_digest = database.lacking_sum(NODE_TABLE) is not None
    if damage.ranges or damage.is_stale or (has_digest and database.may_be_outdated(NODE_TABLE)):
        return True
    has_names = any(name.encode() in each.stored for each in damage.records for name in _V2_AUTH_NAMES)
    return len(damage.records) >= len(_V2_AUTH_NAMES) and (has_names or not has_digest)


# --- after the log ------------------------------------------------------------------------------------------


def finish(replica: Replica, doubts: Doubts, known_revision: int, bump: int | None) -> None:
    """Complete the list, and make the store safe to serve. Without a ``bump``, the clock decides it."""
    store = replica.store
    _finish_keys(store, doubts)
    _finish_leases(replica, doubts)
    _finish_users(replica, doubts, bump or BUMP)
    _finish_v2_users(replica, doubts)
    _compact(store)
    store.compactions.finished_revision = -1  # outdated pages may have what earlier compactions have removed
    last = max(store.revision, doubts.revision, known_revision)
    store.skip_revisions((last + bump if bump else revision_now(last)) - store.revision)
    _compact(store)


def _compact(store: Store) -> None:
    while not store.compactions.step(1.0, time.monotonic):
        store.commit_if_due(time.monotonic())


def _finish_keys(store: Store, doubts: Doubts) -> None:
    removed = set()
    for key, main in sorted(doubts.lost_keys.items()):
        newest = store.index.newest_before(key, b"\xff" * REVISION_BYTES)
        if key not in doubts.keys and (newest is None or main_of(newest) < main):
            removed.add(key)
            note = f"its value of revision {main} is damaged, so the key is left out"
            doubts.losses.append(
                Loss(losses.KEY, note + ("; its name may be damaged too" if newest is None else ""), key)
            )
    transaction = store.write()
    for key in sorted(removed):
        transaction.delete_range_count(key)
    transaction.end()
    for key in sorted(doubts.keys):
        note = "a write was applied after a loss, and may have had another effect"
        doubts.losses.append(Loss(losses.DOUBTFUL_KEY, note, key))
    note = "a lost change may have replaced or deleted it"
    for key in store.index.keys(b"\0", None) if doubts.below else ():
        if key not in doubts.keys and main_of(store.index.get(key) or b"") < doubts.below:
            doubts.losses.append(Loss(losses.DOUBTFUL_KEY, note, key))


def _finish_leases(replica: Replica, doubts: Doubts) -> None:
    store = replica.store
    if not doubts.last_gap and all(loss.kind != losses.LEASE for loss in doubts.losses):
        return
    used = {keyvalue.lease_of(store.get(key) or b"") for key in store.index.keys(b"\0", None)}
    for lease in sorted(each for each in used if each and each not in replica.lessor):
        store.table(b"lease").put(name_of(lease), codec.encode(lease, _LEASE_SECONDS, 0))
        note = f"its TTL is lost, and is {_LEASE_SECONDS} seconds now"
        doubts.losses.append(Loss(losses.LEASE, note, b"%016x" % (lease % (1 << 64))))


def _finish_users(replica: Replica, doubts: Doubts, bump: int) -> None:
    users = replica.users
    if doubts.lacks_revocation:
        for user in users.users():
            if user.name != raw_bytes(ROOT) and user.roles:
                for role in user.roles:
                    users.revoke_role(text(user.name), text(role))
                note = "its roles are revoked, because a change of permissions is lost"
                doubts.losses.append(Loss(losses.USER, note, user.name))
    if users.enabled or doubts.needs_auth:
        doubts.enable_auth(users)
    if users.user(ROOT) is not None and any(loss.kind == losses.LOG_ENTRIES for loss in doubts.losses):
        note = "lost log entries may have changed it, or users and roles: check them"
        doubts.losses.append(Loss(losses.AUTHENTICATION, note))
    # A signed token is valid while the revision is not above its own.
    replica.store.table(b"auth").put(b"authRevision", (users.revision + bump).to_bytes(8, "big"))


def _finish_v2_users(replica: Replica, doubts: Doubts) -> None:
    tree = replica.v2
    if doubts.needs_v2_auth and tree.peek("/2/enabled") != "false":
        tree.set("/2/enabled", False, "true")
        note = "that of the v2 API is enabled, because a lost record may have said so"
        doubts.losses.append(Loss(losses.AUTHENTICATION, note))
    if tree.peek("/2/enabled") == "true" and tree.peek(f"/2/users/{ROOT}") is None:
        root = V2User(ROOT, doubts.password_hash("root of the v2 API").decode(), (ROOT,))
        tree.set(f"/2/users/{ROOT}", False, root.to_json())


def restore_local_member(replica: Replica, doubts: Doubts) -> None:
    """Add this member to the table of members if its record is lost. It publishes its name at its start."""
    cluster = replica.cluster
    if cluster.local is not None:
        return
    urls: tuple[str, ...] = ()
    with suppress(ValueError):
        stored = replica.v2.peek(f"/0/members/{hex_id(cluster.local_id)}/raftAttributes")
        urls = MemberInfo.from_fields(json.loads(stored or "{}")).peer_urls
    if not urls:
        note = f"the member's peer URL is lost, and is {_DEFAULT_PEER_URL} until `kvorumctl member update`"
        doubts.losses.append(Loss(losses.METADATA, note))
    cluster.add(MemberInfo(cluster.local_id, urls or (_DEFAULT_PEER_URL,)))
