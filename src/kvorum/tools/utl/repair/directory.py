"""Repairs a directory: finds its damage, has the database rebuilt, and writes and checks the new files.

Everything is built under the temporary names of ``creating``, also for a preview. So the list of losses
describes exactly the files that the user confirms, and a kill leaves nothing that a member would start from.
"""

import shutil
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.base.presence import exists, is_file
from kvorum.base.procedures import repair_files, replace_member
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import promoting
from kvorum.features.archive.names import cluster_of
from kvorum.member.migrate.force_new_cluster import configuration_after
from kvorum.member.migrate.member_folders import MemberFolders, creating
from kvorum.member.migrate.new_cluster import skip_revisions
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft import confchange
from kvorum.raft.codec import decode_conf_state, encode_conf_state
from kvorum.raft.types import NONE, ConfState, HardState, Snapshot, SnapshotMetadata
from kvorum.runtime.system.file_sync import sync_path
from kvorum.server.checks.log_note import place_of, read_note, update_note
from kvorum.server.checks.replay import Replica
from kvorum.storage import layout
from kvorum.storage.damage import RESTORE_REMEDY
from kvorum.storage.mvcc.errors import NewerFormatError
from kvorum.storage.mvcc.lmdb.files import check_format
from kvorum.storage.mvcc.revision import MAX_MAIN
from kvorum.storage.ownership import hand_over
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.wal.expected import LogEnd
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Wal
from kvorum.telemetry.logging import hex_id
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl.backup import warn
from kvorum.tools.utl.convert import new_directory
from kvorum.tools.utl.datadir import DataDir, DataDirError
from kvorum.tools.utl.repair import losses, remains
from kvorum.tools.utl.repair.archived import find_own_timeline
from kvorum.tools.utl.repair.database import opened, remove_database
from kvorum.tools.utl.repair.files import copy_readable
from kvorum.tools.utl.repair.log import SalvagedLog
from kvorum.tools.utl.repair.losses import Loss
from kvorum.tools.utl.repair.rebuild import Base, Rebuilder
from kvorum.tools.utl.repair.replay import PASSWORD_FILE, Doubts, Replay, Sources
from kvorum.tools.utl.verify import TOGETHER_REMEDY, verify_data_dir

LOSSES_FILE: Final = "repair-losses.txt"
_BATCH_BYTES: Final = 1 << 20


@dataclass(frozen=True)
class Options:
    out: Path
    out_wal_dir: str
    archive_url: str
    archive_identity: list[str]
    force_new_cluster: bool
    bump_revision: int | None


@dataclass
class RepairOutcome:
    """What a repair has found and made. Without ``damage``, it has made nothing."""

    damage: list[str] = field(default_factory=list)
    origin: str = ""
    member_id: int = 0
    cluster_id: int = 0
    revision: int = 0
    keys: int = 0
    last_index: int = 0
    removed_members: list[int] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    noted_archive: str = ""
    """The timeline to which the member has uploaded."""


class _UndamagedError(Exception):
    """Ends the creation of a directory that is not needed."""


@final
class Repair:
    """One repair. Call ``run`` once."""

    def __init__(self, data: DataDir, options: Options) -> None:
        self._data: Final = data
        self._options: Final = options
        self._report: Final = RepairOutcome()
        self._remedy = RESTORE_REMEDY
        """What is left to do if the repair fails."""

    def run(self, confirm: Callable[[RepairOutcome], None]) -> RepairOutcome:
        """Write the new directory. If something is lost, ``confirm`` may first raise an error.

        Raises:
            DataDirError, TakeoverError: The directory cannot be repaired, or the target exists.
            ArchiveError, BackendError, WalError, OSError: The member is running, or a disk failed.
        """
        options = self._options
        self._check_paths()
        with (
            suppress(_UndamagedError),
            self._data.stopped(),
            new_directory(options.out, options.out_wal_dir) as target,
            creating(target) as folders,
        ):
            try:
                self._build(folders)
            except (ValueError, LookupError, DecodeError) as error:  # damage that no checksum covers
                raise DataDirError(
                    f"cannot repair {self._data.root}, which has an invalid record ({error}):"
                    f" {RESTORE_REMEDY}"
                ) from error
            if self._report.losses:
                confirm(self._report)
            self._hand_to_owner(folders)
        return self._report

    def _check_paths(self) -> None:
        for path in filter(None, (str(self._options.out), self._options.out_wal_dir)):
            for own in (self._data.member, self._data.wal):
                if Path(path).resolve().is_relative_to(own.resolve()):
                    raise DataDirError(f"{path} is in {own}, which a repair does not change")

    def _build(self, folders: MemberFolders) -> None:
        data, report, work = self._data, self._report, folders.member / "work"
        source, segments = data.database, MemberFolders(data.member, data.wal).segments()
        note = read_note(str(source))
        copy = self._verify_copy(source, work)
        if copy is not None:
            self._remedy += (
                f" Without a backup, copy {source} out of the directory, and restore the copy with `kvorumutl"
                " snapshot restore --skip-hash-check`; it may lack the last writes"
            )
        if not segments and (note.place != place_of(data.wal, data.member) or not note.least.metadata):
            raise DataDirError(
                f"there is no log in {data.wal}: give the member's --wal-dir. If the whole log is lost:"
                f" {self._remedy}"
            )
        with ProgressLine(f"Reading {data.wal}"):
            log = SalvagedLog(segments, note, had_peers=self._options.force_new_cluster)
        early = Doubts()
        sources = self._sources(log, early)
        if not report.damage:
            raise _UndamagedError
        if log.has_torn_end and not log.is_end_in_doubt:
            warn(
                f"the log ends in a torn record after entry {log.last_index}, which is dropped: a write that"
                " a crash has interrupted was never acknowledged"
            )
        marked = log.newest_marker.index
        if log.count(marked + 1, log.last_index) == log.last_index - marked:  # so no removal is lost
            self._refuse_peers(_configuration_of(log), sources)
        rebuilder = Rebuilder(sources, work, self._options.bump_revision)
        base = rebuilder.from_damaged(source) if copy is None else rebuilder.from_intact(copy)
        report.losses = early.losses
        start = self._complete(base, sources, rebuilder)
        base.path.rename(folders.database)
        shutil.rmtree(work)
        update_note(str(folders.database), end=LogEnd())  # a copy has that of the old log
        sync_path(folders.database)
        self._write_log(folders, sources, start)
        self._write_notes(folders, base.doubts.password)
        with ProgressLine("Verifying the new directory"):
            result = verify_data_dir(DataDir(folders.member, str(folders.wal), moved=folders.member))
        if result.findings:
            problem = result.findings[0].problem
            raise DataDirError(f"the repaired directory fails its check: {problem}; {self._remedy}")
        report.origin, report.keys, report.revision = base.origin, result.keys, result.revision

    def _verify_copy(self, source: Path, work: Path) -> Path | None:
        """Note what ``verify`` finds. It needs a copy, which is returned if the database is intact."""
        copy, damage = DataDir(work, str(self._data.wal), moved=work), self._report.damage
        copy.snap.mkdir(parents=True)
        if not is_file(source):
            damage.append(f"{source}: the file is missing")
            return None
        database = copy.snap / (
            source.name if source.name == layout.OLD_DATABASE_FILE else layout.DATABASE_FILE
        )
        with ProgressLine(f"Verifying {self._data.root}"):
            for name in self._data.snap_names():
                copy_readable(self._data.snap / name, copy.snap / name)
            if blocks := copy_readable(source, database):
                damage.append(f"{source}: the disk cannot read {blocks} of its blocks")
            try:
                check_format(str(database))
            except NewerFormatError as error:
                raise NewerFormatError(str(error).replace(str(database), str(source))) from None
            findings = verify_data_dir(copy).findings
        for each in findings:
            damage.append(f"{each.file}: {each.problem}".replace(str(work), str(self._data.member)))
        if blocks or any(each.file == str(database) and each.remedy != TOGETHER_REMEDY for each in findings):
            remove_database(database)
            return None
        return database

    def _sources(self, log: SalvagedLog, doubts: Doubts) -> Sources:
        options, report, note = self._options, self._report, self._data.member / layout.ARCHIVE_TIMELINE_FILE
        with suppress(OSError, ValueError):
            report.noted_archive = note.read_text().rsplit(maxsplit=2)[0]
        ids = self._ids(log, doubts)
        report.member_id, report.cluster_id, archive = ids.NodeID, ids.ClusterID, None
        if options.archive_url:
            archive = find_own_timeline(
                options.archive_url, options.archive_identity, ids.ClusterID, log, note
            )
            if archive.last_index > log.last_index:
                report.damage.append(
                    f"{self._data.wal}: it ends before the archive's entry {archive.last_index}"
                )
        return Sources(ids, log, archive)

    def _ids(self, log: SalvagedLog, doubts: Doubts) -> Metadata:
        """Return the IDs. Only the first records of each segment have them, but a lone member's follow."""
        with suppress(DecodeError):
            if log.metadata and (ids := Metadata.FromString(log.metadata)).NodeID:
                return ids
        voters = _configuration_of(log).voters
        if not log.state.vote or voters not in ((), (log.state.vote,)):
            raise DataDirError(f"the log in {self._data.wal} has lost the member's ID: {self._remedy}")
        cluster_id = cluster_of(self._report.noted_archive.rpartition("/")[2])
        if cluster_id is None:
            cluster_id = request_ids.cluster_id([log.state.vote])
            note = f"the cluster ID is lost, and is {cluster_id:x}, as if this member had founded it alone"
            doubts.losses.append(Loss(losses.METADATA, note))
        return Metadata(NodeID=log.state.vote, ClusterID=cluster_id)

    def _refuse_peers(self, state: ConfState, sources: Sources, members: tuple[int, ...] = ()) -> None:
        others = sorted({*confchange.restore(state).members, *members} - {sources.ids.NodeID})
        if others and not self._options.force_new_cluster:
            raise DataDirError(
                f"this member has peers ({', '.join(map(hex_id, others))}), which have its data if they have"
                f" a quorum: start it with --auto-repair, or replace it. {replace_member('this member')} Only"
                " if the other members are permanently lost, continue without them."
                f" {repair_files('this member', has_peers=True)}"
            )

    def _complete(self, base: Base, sources: Sources, rebuilder: Rebuilder) -> SnapshotMetadata:
        """Apply the later entries. Returns where the new log begins."""
        log, doubts, report = sources.log, base.doubts, self._report
        with opened(base.path) as store:
            replay = Replay(store, sources, doubts)
            replay.run()
            if log.is_end_in_doubt or max(rebuilder.own_index, store.applied.index) > log.last_index:
                note = (
                    "the end of the log is destroyed; if it had such entries, any key may lack their changes"
                )
                doubts.losses.append(Loss(losses.LOG_ENTRIES, note, first=store.applied.index + 1))
                doubts.below = MAX_MAIN
            doubts.losses += report.losses
            self._leave_alone(replay.replica, sources, doubts)
            if doubts.losses:
                known = rebuilder.highest_revision(self._data.member / layout.REVISION_TIMES_FILE)
                remains.finish(replay.replica, doubts, known, self._options.bump_revision)
            elif report.removed_members:  # they may have acknowledged later revisions
                skip_revisions(store, self._options.bump_revision)
            report.losses, report.last_index = losses.in_order(doubts.losses), store.applied.index
            # The member's archiver continues only from an entry that its log has. So the log keeps its end.
            first = max(1, log.newest_marker.index, *(entry.index for entry in log.changes[-1:]))
            is_whole = (
                not doubts.losses and not report.removed_members and store.applied.index == log.last_index
            )
            if is_whole and (entry := log.get(log.start_of_last_run(first))) is not None:
                index, term, store.applied.term = entry.index, entry.term, log.last_term
            else:
                index = store.applied.index
                term = store.applied.term = max(1, store.applied.term, log.state.term, log.last_term)
            store.commit()
            return SnapshotMetadata(decode_conf_state(store.applied.conf_state), index, term)

    def _leave_alone(self, replica: Replica, sources: Sources, doubts: Doubts) -> None:
        """Make the member the only one of its cluster."""
        store, cluster, local_id = replica.store, replica.cluster, sources.ids.NodeID
        state = decode_conf_state(store.applied.conf_state)
        self._refuse_peers(state, sources, tuple(cluster.members))
        if any(loss.kind == losses.METADATA for loss in doubts.losses):  # the database may not know them
            known = {*confchange.restore(_configuration_of(sources.log)).members, sources.log.state.vote}
            self._refuse_peers(ConfState(), sources, tuple(known - cluster.removed - {NONE}))
        if cluster.is_removed(local_id):
            raise DataDirError(
                "this member was removed from its cluster: repair the directory of another one"
            )
        remains.restore_local_member(replica, doubts)
        self._report.removed_members = sorted(cluster.members.keys() - {local_id})
        if cluster.local is not None and cluster.local.is_learner:
            cluster.apply(promoting(local_id))
        for other in self._report.removed_members:
            cluster.remove(other)
        store.applied.conf_state = encode_conf_state(ConfState((local_id,)))

    def _write_log(self, folders: MemberFolders, sources: Sources, start: SnapshotMetadata) -> None:
        log, last = sources.log, self._report.last_index
        with closing(Wal.create(str(folders.wal), sources.ids.SerializeToString())) as wal:
            Snapshotter(str(folders.snap)).save(Snapshot(metadata=start))
            wal.save_snapshot(WalSnapshot(start.index, start.term, start.conf_state))
            batch, size = [], 0
            for entry in log.entries(start.index + 1, last):
                batch.append(entry)
                size += len(entry.data)
                if size >= _BATCH_BYTES:
                    wal.flush(wal.prepare(None, batch))
                    batch, size = [], 0
            term = max(start.term, log.state.term, log.last_term)
            wal.flush(wal.prepare(HardState(term, sources.ids.NodeID, last), batch))

    def _write_notes(self, folders: MemberFolders, password: str) -> None:
        """Write the list of losses, or else keep the member's notes. Without them, a new timeline begins."""
        if self._report.losses:
            _write_private(folders.member / LOSSES_FILE, (loss.line for loss in self._report.losses))
            if password:
                _write_private(folders.member / PASSWORD_FILE, [password])
            return
        for name in (
            layout.ARCHIVE_BEHIND_FILE,
            layout.ARCHIVE_TIMELINE_FILE,
            layout.ARCHIVE_EMPTY_START_FILE,
            layout.REVISION_TIMES_FILE,
            layout.REVISION_CLOCK_FILE,
            layout.ARCHIVE_CLOCK_FILE,
        ):
            if is_file(self._data.member / name):
                copy_readable(self._data.member / name, folders.member / name)
                sync_path(folders.member / name)

    def _hand_to_owner(self, folders: MemberFolders) -> None:
        """Give the files to the member's user, if root runs the repair."""
        owner = self._data.member.stat()
        wal_dir = self._options.out_wal_dir  # the paths of ``folders`` no longer show whose links led there
        if wal_dir and exists(wal := Path(wal_dir).with_name(folders.wal.name)):
            hand_over(wal, owner)
        hand_over(self._options.out, owner)


def _configuration_of(log: SalvagedLog) -> ConfState:
    """Return the members at the end of a log, as far as it tells them."""
    marker = log.newest_marker
    changes = [entry for entry in log.changes if entry.index > marker.index]
    return configuration_after(marker.conf_state or ConfState(), changes).conf_state()


def _write_private(path: Path, lines: Iterable[str]) -> None:
    path.touch(0o600)
    with path.open("w", encoding="utf-8") as file:
        file.writelines(f"{line}\n" for line in lines)
    sync_path(path)
