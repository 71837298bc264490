"""Starts a member: creates its data directory, or recovers its state from an existing one.

A new member takes its IDs from the configuration. It creates a log with its metadata, and a Raft node whose
first entries add the initial members, as in etcd. An existing member loads the newest ``.snap`` that its log
knows, the log after that snapshot, and the backend. If these don't fit together (``_check_consistency``),
the member doesn't start. Source: etcd ``server/etcdserver/bootstrap.go``, ``raft.go`` (startNode,
restartNode).
"""

import os
import random
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.base.limits import BUDGET_PER_COMMIT, MAX_COMMIT_BYTES, RAFT_MAX_INFLIGHT_BYTES, WAL_SEGMENT_BYTES
from kvorum.base.presence import exists, is_file
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.cluster.peer.gate import PeerGate
from kvorum.config.settings import Config
from kvorum.member.migrate.member_folders import MemberFolders
from kvorum.member.start.catch_up_check import expect_members, is_joining
from kvorum.member.start.directories import make_private, warn_if_on_nfs
from kvorum.member.start.initial_cluster import initial_members
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.codec import decode_conf_state
from kvorum.raft.config import RaftConfig
from kvorum.raft.log import LogLostError
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import EMPTY_SNAPSHOT, ConfState, Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from kvorum.runtime.memory import MemoryBudget
from kvorum.server.checks.log_check import OTHER_CLUSTER, find_mismatch
from kvorum.server.checks.log_note import LogNote, note_if_crashed, place_of, read_note, update_note
from kvorum.storage.damage import RESTORE_REMEDY, DamageError, without_remedy
from kvorum.storage.mvcc.lmdb.files import check_format
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.sync_record import Sync, skip_sync, sync_data
from kvorum.storage.snapshot import pending_install
from kvorum.storage.snapshot.migration import migrate
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.wal import segments
from kvorum.storage.wal.disk import Disk, OsDisk
from kvorum.storage.wal.entries import count_dropped
from kvorum.storage.wal.errors import (
    CorruptWalError,
    SnapshotMismatchError,
    SnapshotNotFoundError,
    WalNotFoundError,
)
from kvorum.storage.wal.expected import Expected
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import Recovered, recover, valid_snapshots
from kvorum.storage.wal.segments import DirectoryLock
from kvorum.storage.wal.wal import Wal
from kvorum.telemetry.logging import Logger, hex_id
from kvorum.telemetry.metrics import histogram
lazy from kvorum.member.migrate import copied_backup, force_new_cluster


class BootstrapError(Exception):
    """The member can't start with this data directory or configuration. The text says why, and what to do."""


class LostFilesError(BootstrapError, DamageError):
    """The member's files do not fit together, because one of them is lost, shortened or outdated."""


class OnlySnapshotsError(BootstrapError, DamageError):
    """Only ``.snap`` files are left. They have no keys, but show that the member had some."""

    def __init__(self, config: Config) -> None:
        super().__init__(
            f"the database {config.database_path} and the log in {config.wal_path} are missing, but .snap"
            f" files show that the member had data"
        )
        self.remedy = (
            f"{RESTORE_REMEDY} Otherwise delete {config.member_path} to start empty, which loses that data"
        )


def has_snapshots(config: Config, disk: Disk) -> bool:
    """Return whether a data directory has ``.snap`` files, even broken ones. Raises OSError."""
    folder = str(config.snap_path)
    return disk.exists(folder) and any(name.endswith((".snap", ".snap.broken")) for name in disk.list(folder))


def _compacted(
    start: SnapshotMetadata, recovered: Recovered, applied: int, conf_state: ConfState
) -> tuple[SnapshotMetadata, Recovered]:
    """Return where Raft's log begins, and that log. It lacks the applied entries that exceed the budget.

    A follower that needs them gets a snapshot, as after ``Snapshots._truncate_log``.
    """
    entries = recovered.entries
    count = min(count_dropped(entries), applied - start.index)
    if not count or (last := entries[count - 1]).term == 1:  # a snapshot of the first term means a restore
        return start, recovered._replace(entries=entries[:])
    return SnapshotMetadata(conf_state, last.index, last.term), recovered._replace(entries=entries[count:])


_MISFITS: Final = (
    LogLostError,
    LostFilesError,
    SnapshotMismatchError,
    SnapshotNotFoundError,
    WalNotFoundError,
    pending_install.InterruptedInstallError,
)
"""Errors that a lost file causes, but also the log of another member."""


@final
class DiskMetrics:
    """Histograms of disk latency, for ``/metrics``."""

    def __init__(self) -> None:
        self.commit_seconds: Final = histogram("etcd_disk_backend_commit_duration_seconds")
        self.fsync_seconds: Final = histogram("etcd_disk_wal_fsync_duration_seconds")
        self.write_seconds: Final = histogram("etcd_disk_wal_write_duration_seconds")
        self.snap_encode: Final = histogram("etcd_debugging_snap_save_marshalling_duration_seconds")
        self.snap_fsync: Final = histogram("etcd_snap_fsync_duration_seconds")
        self.snap_save: Final = histogram("etcd_debugging_snap_save_total_duration_seconds")


@final
@dataclass(frozen=True)
class JoinedCluster:
    """A running cluster that a new member joins, as the cluster's members describe it."""

    cluster_id: int
    local: MemberInfo
    remotes: tuple[MemberInfo, ...]
    """The other members."""


@final
@dataclass(frozen=True)
class OpenedFiles:
    """The opened parts of a member, in a consistent state."""

    member_id: int
    cluster: Cluster
    raft: RawNode
    wal: Wal
    store: Store
    snapshotter: Snapshotter
    lock: DirectoryLock
    snapshot_index: int
    disk_metrics: DiskMetrics
    peer_gate: PeerGate = field(default_factory=PeerGate)

    def close(self) -> None:
        """Close the files. The WAL's writer thread must have ended."""
        with ExitStack() as others:
            others.callback(self.lock.release)
            others.callback(self._close_log)
            self.store.close()

    def _close_log(self) -> None:
        # Any write that is only in the log may have been acknowledged, before a crash or by another member.
        raft, applied = self.raft, self.store.applied.index
        lacks_writes = applied + 1 < raft.first_index or any(one.data for one in raft.entries_after(applied))
        if (end := self.wal.close()) is not None:
            update_note(self.store.backend.path, end=end, is_final=not lacks_writes)


@final
@dataclass(frozen=True)
class Machine:
    """What a member runs on: the disk for its log and ``.snap`` files, a random source, and Raft's limits.

    A simulation passes its own. The database always uses the real file system.
    """

    disk: Disk = field(default_factory=OsDisk)
    segment_bytes: int = WAL_SEGMENT_BYTES
    random: Callable[[int], int] = random.SystemRandom().randrange
    limit_raft: Callable[[RaftConfig], RaftConfig] = lambda config: config
    """Returns the configuration with other limits for messages and windows."""
    sync_database: Sync = sync_data
    wall_clock: Callable[[], int] = time.time_ns


@final
class Bootstrap:
    """Opens a data directory. Call ``open`` once."""

    def __init__(
        self,
        config: Config,
        log: Logger,
        *,
        clock: Callable[[], float],
        machine: Machine | None = None,
        memory: MemoryBudget | None = None,
    ) -> None:
        self._memory: Final = memory or MemoryBudget()
        self._config: Final = config
        self._log: Final = log
        self._clock: Final = clock
        self._machine: Final = machine or Machine(disk=OsDisk(synced=not config.unsafe_no_fsync))
        self._snapshotter: Final = Snapshotter(str(config.snap_path), disk=self._machine.disk)
        self._disk_metrics: Final = DiskMetrics()
        self.place = ""
        self._note = LogNote()

    @property
    def has_data(self) -> bool:
        """Whether the member has started before. Flags for the first start are ignored then."""
        return segments.exists(str(self._config.wal_path), self._machine.disk)

    def open(self, joined: JoinedCluster | None = None) -> OpenedFiles:
        """Open or create all files. ``joined`` is the cluster that a member without data joins.

        Raises:
            BootstrapError, TakeoverError, ConfigError, FlagError: the flags or the files don't allow a start.
            DamageError: a file is damaged or lost.
            WalError, BackendError, OSError: a file is locked or has a newer format, or the disk fails.
        """
        config = self._config
        synced = not config.unsafe_no_fsync
        make_private(config.data_dir, self._log, synced=synced)
        make_private(str(config.member_path), self._log, synced=synced)
        warn_if_on_nfs(config.snap_path, self._log)
        if config.wal_dir:
            warn_if_on_nfs(config.wal_path, self._log)
        lock = DirectoryLock(str(config.member_path))
        try:
            make_private(str(config.snap_path), self._log, synced=synced)
            check_format(str(config.database_path))
            self.place = place_of(config.wal_path, config.member_path)
            note_if_crashed(str(config.database_path))
            self._note = read_note(str(config.database_path))
            try:
                parts = self._restart(lock) if self.has_data else self._start_new(lock, joined)
            except _MISFITS as error:
                raise self._explain(error) from None
            except CorruptWalError as corrupt:
                raise corrupt if self._note.place in ("", self.place) else self._explain(corrupt) from None
            update_note(str(config.database_path), place=self.place)
        except BaseException:
            lock.release()
            raise
        return parts

    def _explain(self, misfit: Exception) -> BootstrapError:
        """Call files that do not fit together damaged, unless ``--wal-dir`` may name the wrong log."""
        config, noted = self._config, self._note.place
        fault = f"{config.wal_path}: {misfit}" if isinstance(misfit, LogLostError) else without_remedy(misfit)
        if noted == self.place or not (noted or (config.wal_dir and exists(config.database_path))):
            return LostFilesError(fault)
        return BootstrapError(f"{fault}; {self._advice_on_wal_dir()}")

    def _advice_on_wal_dir(self) -> str:
        last = f" (the last start used {self._note.place})" if self._note.place else ""
        return (
            f"check --wal-dir and that its volume is mounted{last}, restore the member's directory as a"
            " whole, or move it away to start empty, without its data"
        )

    def open_store(self, path: str, beside_loop: bool = True) -> Store:
        """Open a database with the member's settings, and load its index."""
        config = self._config
        if beside_loop:  # the file will replace the member's database
            update_note(path, place=self.place)
        return Store.open(
            path,
            clock=self._clock,
            batch_interval_seconds=config.backend_batch_interval.seconds,
            batch_limit=config.backend_batch_limit,
            commit_bytes=min(MAX_COMMIT_BYTES, self._memory.total // BUDGET_PER_COMMIT),
            on_commit=self._disk_metrics.commit_seconds.observe,
            beside_loop=beside_loop,
            synced=not config.unsafe_no_fsync,
            member_sync=skip_sync if config.unsafe_no_fsync else self._machine.sync_database,
        )

    def _open_store(self) -> Store:
        path = str(self._config.database_path)
        fresh = not os.path.exists(path)
        migrate(path, self._log, self._clock)
        started = self._clock()
        store = self.open_store(path, beside_loop=False)
        self._log.info("opened backend db", path=path, took=f"{self._clock() - started:.6f}s", created=fresh)
        self._log.info("kvstore restored", current_rev=store.revision)
        return store

    def _raft_config(self, member_id: int) -> RaftConfig:
        log = self._log.named("raft")
        config = RaftConfig(
            id=member_id,
            random=self._machine.random,
            election_ticks=self._config.election_ticks,
            pre_vote=self._config.pre_vote,
            # The leader buffers this much for a follower that hangs.
            max_inflight_bytes=min(RAFT_MAX_INFLIGHT_BYTES, self._memory.total // 4),
            trace=log.info,
            error=log.error,
            warn=log.warn,
        )
        return self._machine.limit_raft(config)

    def _start_new(self, lock: DirectoryLock, joined: JoinedCluster | None) -> OpenedFiles:
        config = self._config
        if exists(config.database_path):
            self._restore_copied_backup(may_restore=joined is None)
            return self._restart(lock)
        if joined is None and has_snapshots(config, self._machine.disk):
            raise OnlySnapshotsError(config)
        expect_members(config, () if joined is None else joined.remotes)
        members: list[MemberInfo] = []
        if joined is not None:
            cluster_id, local = joined.cluster_id, joined.local
        else:
            cluster_id, local, members = self._initial_members()
        if failpoint.enabled:
            failpoint.hit("bootstrap_before_wal")
        metadata = Metadata(NodeID=local.id, ClusterID=cluster_id)
        wal = Wal.create(
            str(config.wal_path),
            metadata.SerializeToString(),
            disk=self._machine.disk,
            segment_bytes=self._machine.segment_bytes,
            unsafe_no_fsync=config.unsafe_no_fsync,
        )
        parts = self._start_raft(cluster_id, local, members, wal, self._open_store(), lock)
        if joined is not None:
            parts.cluster.assume((local, *joined.remotes))
        return parts

    def _restore_copied_backup(self, *, may_restore: bool) -> None:
        """Create a log for a database that has none, if it is a backup and the flags ask for that."""
        config = self._config
        folders = MemberFolders(config.member_path, config.wal_path)
        backup = copied_backup.find_backup(folders) if may_restore else None
        if backup is None or not config.force_new_cluster:
            hint = "; the file is a backup, which --force-new-cluster restores" if backup else ""
            if may_restore and config.force_new_cluster:
                hint = (
                    "; --force-new-cluster restores only a file with the checksum of `snapshot save`, because"
                    " any other database may lack writes that are only in its log; if that log is lost, use"
                    " `kvorumutl snapshot restore --skip-hash-check`"
                )
            missing = f"{config.database_path} exists but the log in {config.wal_path} is missing"
            if self._note.place == self.place and not hint:
                raise LostFilesError(missing)
            raise BootstrapError(f"{missing}: {self._advice_on_wal_dir()}{hint}")
        _, local, members = self._initial_members()
        if len(members) > 1:  # each of them would start a cluster of its own
            raise BootstrapError(
                f"--force-new-cluster restores the backup {config.database_path} as a cluster of one member,"
                f" but --initial-cluster lists {len(members)}: list only this one and add the others later,"
                " or run `kvorumutl snapshot restore` for each member"
            )
        expect_members(config, ())
        copied_backup.restore_in_place(folders, backup, local, self._log)

    def _initial_members(self) -> tuple[int, MemberInfo, list[MemberInfo]]:
        """Return the cluster's ID, this member, and all members, from the configuration."""
        config = self._config
        config.verify_bootstrap()
        members = initial_members(config.initial_members(), config.initial_cluster_token)
        members.sort(key=lambda member: member.id)  # every member's log begins with the same entries
        local = next(member for member in members if member.name == config.name)
        return config.founding_id or request_ids.cluster_id(member.id for member in members), local, members

    def _start_raft(
        self,
        cluster_id: int,
        local: MemberInfo,
        members: list[MemberInfo],
        wal: Wal,
        store: Store,
        lock: DirectoryLock,
    ) -> OpenedFiles:
        self._log_start("starting local member", local.id, cluster_id)
        config = self._raft_config(local.id)
        if members:
            raft = RawNode.bootstrap(config, [(m.id, m.to_json()) for m in members])
        else:  # the members come from the cluster's log
            raft = RawNode(config)
        cluster = self._cluster(cluster_id, local.id, store)
        cluster.assume(members)
        return OpenedFiles(
            local.id, cluster, raft, wal, store, self._snapshotter, lock, 0, self._disk_metrics
        )

    def _repeat_first_start(
        self, metadata: Metadata, wal: Wal, store: Store, lock: DirectoryLock
    ) -> OpenedFiles:
        if not self._config.initial_cluster:
            raise BootstrapError(
                "the first start ended before the discovered members were written to the log in"
                f" {self._config.wal_path}: remove {self._config.data_dir} and start with a new discovery"
                " token"
            )
        cluster_id, local, members = self._initial_members()
        if len(members) == 1 and metadata.ClusterID == request_ids.cluster_id([metadata.NodeID]):
            # A lone member keeps its IDs, as at any restart. Its port may differ each time.
            cluster_id, local = metadata.ClusterID, replace(local, id=metadata.NodeID)
            members = [local]
        if self._config.auto_join:  # its founders have chosen the ID
            cluster_id = metadata.ClusterID
        if (metadata.NodeID, metadata.ClusterID) != (local.id, cluster_id):
            raise BootstrapError(
                f"the log in {self._config.wal_path} belongs to member {hex_id(metadata.NodeID)} of"
                f" cluster {hex_id(metadata.ClusterID)}, but the flags define {hex_id(local.id)} of"
                f" {hex_id(cluster_id)}: use the flags of the first start, or an empty directory"
            )
        return self._start_raft(cluster_id, local, members, wal, store, lock)

    def _restart(self, lock: DirectoryLock) -> OpenedFiles:
        snapshot, recovered = self._recover_log()
        try:
            metadata = self._parse_metadata(recovered)
            # A crash after the log's marker was written may have prevented the installation of a database.
            config, index = self._config, snapshot.metadata.index
            if pending_install.finish_install(str(config.snap_path), str(config.database_path), index):
                self._log.info("Recovering from snapshot backend", snapshot_index=index)
            store = self._open_store()
        except BaseException:
            recovered.wal.close()
            raise
        try:
            self._check_consistency(metadata.NodeID, snapshot, recovered, store)
            joins = self._config.initial_cluster_state == "existing" or is_joining(self._config)
            if recovered.state.is_empty() and snapshot is EMPTY_SNAPSHOT and not joins:
                # The first start ended before the first entries were written. Nothing was acknowledged yet,
                # so the member starts as if it were new.
                return self._repeat_first_start(metadata, recovered.wal, store, lock)
            conf_state = (
                decode_conf_state(store.applied.conf_state) if store.applied.conf_state else ConfState()
            )
            cluster = self._cluster(metadata.ClusterID, metadata.NodeID, store)
            start, recovered = _compacted(snapshot.metadata, recovered, store.applied.index, conf_state)
            if self._config.force_new_cluster:
                recovered = self._force(recovered, store, conf_state, cluster)
            raft = RawNode(
                self._raft_config(metadata.NodeID),
                snapshot=Snapshot(metadata=start),  # a file of etcd also has the v2 tree
                hard_state=recovered.state,
                entries=recovered.entries,
                applied=store.applied.index,
                conf_state=conf_state,
            )
        except BaseException:
            store.backend.abandon()
            recovered.wal.close()
            raise
        self._log_start(
            "restarting local member", metadata.NodeID, metadata.ClusterID, commit_index=raft.commit
        )
        cluster.report_recovered()
        return OpenedFiles(
            metadata.NodeID,
            cluster,
            raft,
            recovered.wal,
            store,
            self._snapshotter,
            lock,
            snapshot.metadata.index,
            self._disk_metrics,
        )

    def _force(
        self, recovered: Recovered, store: Store, conf_state: ConfState, cluster: Cluster
    ) -> Recovered:
        """Carry out ``--force-new-cluster``, by which the operator also accepts a loss of entries."""
        config = self._config
        return force_new_cluster.remove_other_members(
            recovered,
            store.applied.index,
            conf_state,
            cluster.members,
            MemberInfo(cluster.local_id, tuple(map(str, config.advertise_peer_urls))),
            self._log,
            force_new_cluster.skipping_entry(config, cluster.local_id, self._machine.wall_clock()),
        )

    def _parse_metadata(self, recovered: Recovered) -> Metadata:
        try:
            return Metadata.FromString(recovered.metadata)
        except DecodeError as error:
            raise LostFilesError(f"the log in {self._config.wal_path} has invalid metadata") from error

    def _recover_log(self) -> tuple[Snapshot, Recovered]:
        """Return the newest snapshot that the log knows, and the log after it.

        A ``.snap`` file is skipped if a crash prevented its marker, or the hard state that commits it, from
        reaching the log. It is removed, because later entries may commit that marker, but the database of the
        snapshot is gone.
        """
        try:
            snapshot, recovered = self._recover_from(self._snapshotter.load_newest() or EMPTY_SNAPSHOT)
        except SnapshotNotFoundError:
            pass
        else:
            if snapshot.metadata.index <= recovered.state.commit:
                return snapshot, recovered
            recovered.wal.close()
        markers = valid_snapshots(str(self._config.wal_path), disk=self._machine.disk)
        snapshot, recovered = self._recover_from(self._snapshotter.load_newest(markers) or EMPTY_SNAPSHOT)
        try:
            self._snapshotter.remove_newer(snapshot.metadata)
        except BaseException:
            recovered.wal.close()
            raise
        return snapshot, recovered

    def _recover_from(self, snapshot: Snapshot) -> tuple[Snapshot, Recovered]:
        start = WalSnapshot(snapshot.metadata.index, snapshot.metadata.term)
        database = self._config.database_path
        lacks_database = not is_file(database) or not database.stat().st_size
        expected = Expected(
            self._machine.segment_bytes, self._note.least, lacks_database, bool(self._note.place)
        )
        return snapshot, recover(
            str(self._config.wal_path),
            start,
            disk=self._machine.disk,
            segment_bytes=self._machine.segment_bytes,
            unsafe_no_fsync=self._config.unsafe_no_fsync,
            expected=expected,
            kept_bytes=self._memory.raft_log.limit,
        )

    def _check_consistency(
        self, member_id: int, snapshot: Snapshot, recovered: Recovered, store: Store
    ) -> None:
        """Refuse a backend that does not belong to the log."""
        if mismatch := find_mismatch(store, member_id, snapshot.metadata, recovered.entries):
            fault = (
                f"the database {self._config.database_path} does not belong to the log in"
                f" {self._config.wal_path}: {mismatch}"
            )
            if mismatch == OTHER_CLUSTER:  # no fault of a disk does that
                raise BootstrapError(f"{fault}; {self._advice_on_wal_dir()}")
            raise LostFilesError(fault)

    def _cluster(self, cluster_id: int, member_id: int, store: Store) -> Cluster:
        return Cluster(cluster_id, member_id, store, log=self._log, max_learners=self._config.max_learners)

    def _log_start(self, message: str, member: int, cluster: int, **fields: object) -> None:
        self._log.info(message, {"cluster-id": hex_id(cluster), "local-member-id": hex_id(member)}, **fields)
