"""Describes a member's files before Raft starts. Damaged ones may hold data that no other member has."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from itertools import chain
from typing import Final

from google.protobuf.message import DecodeError

from kvorum.base.presence import exists
from kvorum.base.steps import finish
from kvorum.cluster import conf_changes
from kvorum.cluster.membership import Cluster
from kvorum.config.settings import Config
from kvorum.errors import EtcdError
from kvorum.member.integrity.history import EMPTY, FIRST_TERM, UNKNOWN, LogHistory, digest_of, mark_at
from kvorum.member.integrity.records import FileCondition, MemberRecords
from kvorum.member.integrity.status import FileState, PeerStatus, Promise
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.member.start.catch_up_check import changes_in
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.types import CONF_CHANGE_REMOVE_NODE, Entry
from kvorum.server.checks.log_note import note_if_crashed
from kvorum.server.checks.state_hash import hash_tables
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.pages import is_lmdb_file
from kvorum.storage.mvcc.store import Store
from kvorum.storage.wal import segments
from kvorum.storage.wal.errors import WalError
from kvorum.storage.wal.reader import LogReader
from kvorum.storage.wal.record import WalSnapshot

_UNREADABLE: Final = (WalError, BackendError, DamageError, DecodeError, ValueError, FileNotFoundError)


def known_condition(config: Config, records: MemberRecords) -> FileCondition | None:
    """Return the condition of files that need not be opened to know it, or None.

    Raises:
        WalLockedError: ``--wal-dir`` names the log of another running member.
    """
    if records.is_blank:
        return FileCondition(FileState.BLANK)
    if retirement := records.retirement():
        return retirement
    if records.has_log and config.wal_dir and not exists(config.snap_path):
        last = segments.list_segments(records.disk, str(config.wal_path))[-1:]
        segments.lock_segments(records.disk, last)
        records.disk.close(last[0].handle)
        fault = (
            f"{config.wal_dir} has a log, but {config.snap_path} is missing: check --data-dir, or remove the"
            " log's files too, for an empty member; keep a copy, because the writes in them are then lost"
        )
        return FileCondition(FileState.DAMAGED, fault)
    if records.has_data:  # the database knows whether --wal-dir is wrong
        return None
    if records.identity().member_id:
        return FileCondition(FileState.DAMAGED, f"the database and the log in {config.wal_path} are missing")
    return FileCondition(FileState.MOVED)


def history_of(parts: OpenedFiles, records: MemberRecords) -> LogHistory:
    """Return the committed history of opened files. The saved one adds what the log has dropped."""
    log, store, saved = parts.raft.core.log, parts.store, records.history()
    is_own = (saved.member_id, saved.cluster_id) == (parts.member_id, parts.cluster.id)
    start = _before(
        saved.history if is_own and log.last_term > FIRST_TERM else LogHistory(), log.offset, log.offset_term
    )
    is_untouched = store.applied.term == log.offset_term == FIRST_TERM and start.end < log.offset
    digest = _digest_of_data(store) if is_untouched else UNKNOWN
    if is_untouched and records.will_skip_revisions:  # members that would not skip them differ
        digest = digest_of(b"%d skipped" % digest)
    start = start.after_snapshot(log.offset, log.offset_term, digest)
    # Without a saved history, more revisions than entries show a restore, unless a forced start explains
    # them. A restore forgets earlier forced starts, and a later one separates the histories by itself.
    was_forced = any(parts.cluster.returning.values())
    if records.has_restored_peers or (
        not (is_own or was_forced) and store.revision > max(store.applied.index, 1)
    ):
        start = start._replace(is_restored=True)
    return start.extended(parts.raft.committed_after(log.offset))


def _digest_of_data(store: Store) -> int:
    """Return a hash of what a restore has put into a store.

    It leaves out the old revisions, because the two tools need not have removed the same ones yet.
    """
    with store.backend.snapshot() as view:
        others = sorted(finish(hash_tables(view, for_archive=False)).items())
    if store.revision == 1 and not any(int(part, 16) for _, part in others):
        return EMPTY  # as at a founding
    keys = sha256()
    with store.read().scan(b"\0", b"\0") as scan:
        while not scan.done:
            keys.update(b"".join(scan.read()))
    alarms = [key for key, _ in store.table(b"alarm").iterate()]
    return digest_of(repr((store.revision, keys.hexdigest(), others, alarms)).encode())


def _before(saved: LogHistory, index: int, term: int) -> LogHistory:
    """Return the part of a saved history up to a log's snapshot, unless it contradicts that."""
    if saved.end < index or mark_at(saved.marks, index).term == term:
        return saved.until(index)
    return LogHistory() if mark_at(saved.marks, index).term else saved.until(index - 1)


def with_log(status: PeerStatus, log: LogHistory, promise: Promise) -> PeerStatus:
    """Return a status with the history of a whole log, and with Raft's state on disk."""
    last_term = mark_at(log.marks, log.end).term
    return status.changed(
        term=max(promise.term, last_term),
        vote=promise.vote,
        promise=promise,
        committed_term=mark_at(log.marks, promise.committed).term,
        last_term=last_term,
        last_index=log.end,
        marks=log.marks,
        is_restored=log.is_restored,
    )


def describe(process: PeerStatus, parts: OpenedFiles, history: LogHistory) -> tuple[PeerStatus, set[int]]:
    """Return the status of a member that has opened its files, and the IDs that it knows to be removed."""
    raft, cluster = parts.raft, parts.cluster
    members, removed, returning = dict(cluster.members), set(cluster.removed), dict(cluster.returning)
    committed = (entry for entry in raft.unapplied_entries() if entry.index <= raft.commit)
    for change in chain.from_iterable(changes_in(committed)):
        with suppress(EtcdError):  # such an entry has no effect
            conf_changes.check(members, removed, change, cluster.max_learners)
            members = conf_changes.members_after(members, change)
            if change.kind == CONF_CHANGE_REMOVE_NODE:
                removed.add(change.member_id)
                returning |= {change.member_id: change.fork or ()} if change.may_return else {}
    status = replace(
        process,
        member_id=parts.member_id,
        cluster_id=cluster.id,
        members=tuple(members[one] for one in sorted(members)),
        returning=returning,
    )
    whole = history.extended(raft.entries_after(history.end))
    return with_log(status, whole, Promise(raft.term, raft.synced_state.vote, 0, raft.commit)), removed


def describe_remains(process: PeerStatus, config: Config, records: MemberRecords) -> PeerStatus:
    """Return the status of a member that cannot open its files, from all that can still be read of them."""
    saved, whole = records.history(), _read_log(config, records, None)
    ids = Metadata(NodeID=saved.member_id or records.identity().member_id, ClusterID=saved.cluster_id)
    with suppress(DecodeError):
        ids = Metadata.FromString(whole.metadata) if whole.metadata else ids
    status = replace(process, member_id=ids.NodeID, cluster_id=ids.ClusterID)
    log = (
        saved.history if (saved.member_id, saved.cluster_id) == (ids.NodeID, ids.ClusterID) else LogHistory()
    )
    committed = log.end
    if markers := [one for one in whole.markers if one.index <= whole.state.commit]:
        start = max(markers, key=lambda one: one.index)
        entries: Sequence[Entry] = _read_log(config, records, start).entries
        if start.index + len(entries) >= log.end:
            log = (
                _before(log, start.index, start.term)
                .after_snapshot(start.index, start.term)
                .extended(entries)
            )
    with suppress(*_UNREADABLE):
        if is_lmdb_file(str(config.database_path)):
            note_if_crashed(str(config.database_path))
            store = Store.open(str(config.database_path), clock=float, read_only=True, with_keys=False)
            try:
                committed = max(committed, store.applied.index)
                # Otherwise the database has only the founders.
                if store.applied.term > FIRST_TERM or store.revision > 1:
                    log = log.after_snapshot(store.applied.index, store.applied.term)
                status = replace(status, members=tuple(Cluster(0, 0, store).listed()))
            finally:
                store.backend.abandon()
    committed = min(max(committed, whole.state.commit), log.end)
    return with_log(status, log, Promise(whole.state.term, whole.state.vote, 0, committed))


def _read_log(config: Config, records: MemberRecords, start: WalSnapshot | None) -> LogReader:
    """Read a log up to its first damage."""
    reader, disk = LogReader(start, disk=records.disk), records.disk
    with suppress(*_UNREADABLE):
        found = segments.select_segments(disk, str(config.wal_path), None if start is None else start.index)
        for segment in found:
            with segments.open_content(disk, segment.path) as content:
                reader.feed(segment.path, content, is_last=segment is found[-1])
    return reader
