"""Opens a stopped member of Kvorum or etcd for a command that reads it, with all writes that it has.

The database of a killed member lacks its last writes, which are only in the log. So a command gets a private
copy of the database, and applies the rest of the log to it. The directory is not changed, and may be
read-only. First the files must pass the checks of a member's start (``member/start/bootstrap.py``).

The commit index on disk is older than the last answers, so any later entry may have been acknowledged. The
only voter of a cluster commits all of them at its next start. In a larger cluster, the next leader may keep
or discard them, and one member's files cannot tell which. A new cluster keeps them, as with
``--force-new-cluster``. A command that reports the keys of the old cluster needs its user's choice.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from kvorum.base.limits import INITIAL_MAP_BYTES, WAL_SEGMENT_BYTES
from kvorum.base.presence import exists, is_dir, matching
from kvorum.member.migrate.force_new_cluster import configuration_after, keep_vote
from kvorum.member.migrate.import_etcd_member import convert, is_etcd_member
from kvorum.member.migrate.member_folders import (
    MemberFolders,
    MemberLog,
    TakeoverError,
    apply_entries,
    replica_of,
)
from kvorum.member.migrate.old_layout import check_unchanged
from kvorum.member.migrate.old_members import has_v2_keys
from kvorum.raft.codec import decode_conf_state
from kvorum.raft.types import Entry
from kvorum.server.checks.log_check import find_mismatch
from kvorum.server.checks.log_note import place_of, read_note
from kvorum.storage import layout, small_files
from kvorum.storage.damage import REMEDY
from kvorum.storage.mvcc.errors import BackendError, NewerFormatError
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.sync_record import has_record
from kvorum.storage.snapshot.pending_install import awaits_install
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.errors import WalError, WalLockedError
from kvorum.storage.wal.expected import Expected
from kvorum.tools.utl.datadir import DataDir, DataDirError

_RESCUE: Final = (
    "use another member, or `kvorumutl backup --peer-urls` if this one has the last copy of the data"
    " (procedure rescue-last-copy)"
)


@dataclass(frozen=True)
class StoppedMember:
    """A member's log, and a private copy of its database."""

    data: DataDir
    log: MemberLog
    store: Store

    @property
    def unapplied(self) -> list[Entry]:
        """The entries that the copy lacks, as a new cluster applies them."""
        log = self.log
        applied = self.store.applied.index - log.snapshot.metadata.index
        return keep_vote(log.entries[applied:], log.state.commit, log.metadata.NodeID)

    def apply_all(self) -> None:
        """Apply the whole log. Raises DataDirError if the member knows that it lacks writes."""
        check_is_current(self.data, self.log)
        apply_entries(replica_of(self.store, self.log.metadata), self.unapplied)
        self.store.commit()

    def apply_up_to(self, revision: int) -> None:
        """Apply the log for a read at a revision, or with 0 at the last one.

        Raises:
            DataDirError: The revision is 0, and the files do not prove which is the last one.
        """
        store, entries, replica = self.store, self.unapplied, replica_of(self.store, self.log.metadata)
        commit = self.log.last_index if self._is_only_voter(entries) else self.log.state.commit
        apply_entries(replica, [entry for entry in entries if entry.index <= commit])
        committed = store.revision
        if not 0 < revision <= committed:
            apply_entries(replica, [entry for entry in entries if entry.index > commit])
        store.commit()
        if revision > 0:
            return
        check_is_current(self.data, self.log, f"give --rev={store.revision} to read what it has left")
        if store.revision > committed:
            raise DataDirError(
                f"the log of {self.data.root} has writes after revision {committed} that may have been"
                " acknowledged, but only the other members know whether they were committed: give"
                f" --rev={store.revision} to include them, or --rev={committed} to leave them out"
            )

    def save(self, path: Path) -> None:
        """Verify all records of the copy, and move it to a path on its disk. That ends its use."""
        self.store.close()
        with CommittedReader(self.store.backend.path, INITIAL_MAP_BYTES, None) as view:
            view.verify()
        os.rename(self.store.backend.path, path)

    def _is_only_voter(self, entries: Sequence[Entry]) -> bool:
        """Return whether no other member has a vote in the entries after the commit index."""
        state, commit = decode_conf_state(self.store.applied.conf_state), self.log.state.commit
        committed = [entry for entry in entries if entry.index <= commit]
        return all(
            not each.is_joint and each.voters == {self.log.metadata.NodeID}
            for each in (configuration_after(state, committed), configuration_after(state, entries))
        )


@contextmanager
def stopped_member(data: DataDir, folder: Path | None = None) -> Iterator[StoppedMember]:
    """Lock and check a member, and copy its database into ``folder``, or into ``TMPDIR``.

    Raises:
        WalLockedError: The member is running.
        DataDirError, TakeoverError: The directory has no complete member.
        BackendError, WalError, OSError: A file is damaged, or the disk failed.
    """
    with data.stopped(), ExitStack() as stack:
        check_place(data)
        source = data
        if data.member == layout.converted_folder(data.root):
            check_unchanged(MemberFolders.of(data.root, data.wal_dir), data.member)
        elif is_etcd_member(original := checked_folders(data)):
            source = DataDir(Path(stack.enter_context(TemporaryDirectory(prefix="kvorumutl-", dir=folder))))
            convert(original, MemberFolders(source.member, source.wal))
        store = stack.enter_context(source.copy_of_store(folder))
        yield StoppedMember(data, checked_log(source, store), store)


def checked_folders(data: DataDir) -> MemberFolders:
    """Return a member's folders. Reading their log fails if it has lost its end."""
    note = read_note(str(layout.database_file(data.snap)))
    expected = Expected(WAL_SEGMENT_BYTES, note.least, is_preallocated=bool(note.place))
    return MemberFolders(data.member, data.wal, expected)


def checked_log(data: DataDir, store: Store) -> MemberLog:
    """Return the log of a Kvorum member. Raises DataDirError or WalError unless it completes the database."""
    check_place(data)
    log = checked_folders(data).read_log()
    if mismatch := find_mismatch(store, log.metadata.NodeID, log.snapshot.metadata, log.entries):
        raise _misfit(data, mismatch)
    return log


def check_log_alone(data: DataDir) -> None:
    """Raise DataDirError or WalError if a log has lost its end. The database may be missing or damaged."""
    check_place(data)
    last = checked_folders(data).read_log_by_markers().last_index
    try:
        is_ahead = not awaits_install(str(layout.database_file(data.snap)), last + 1)
    except NewerFormatError:
        raise
    except BackendError:  # it is damaged, or etcd's
        return
    if is_ahead:
        raise _misfit(data, f"it has entries after the log's last one, {last}")


def check_is_current(data: DataDir, log: MemberLog, advice: str = _RESCUE) -> None:
    """Raise DataDirError if the member has marked its files as out of date (``integrity/records.py``)."""
    retired, lost = data.member / layout.RETIRED_FILE, data.member / layout.LOST_LOG_FILE
    if exists(retired):
        raise DataDirError(
            f"{retired} says why the member has given up these files, which may be wrong or lack"
            f" acknowledged writes; {advice}"
        )
    if exists(lost):
        last = log.entries[-1] if log.entries else log.snapshot.metadata
        end = small_files.read(OsDisk(), lost)
        if end is None or tuple(end) > (last.term, last.index):
            raise DataDirError(f"{lost} records that the member has lost a part of its log; {advice}")


def _misfit(data: DataDir, mismatch: str) -> DataDirError:
    return DataDirError(
        f"the database does not belong to the log in {data.wal}: {mismatch}; check --wal-dir, or else,"
        f" {REMEDY}"
    )


def check_place(data: DataDir) -> None:
    """Refuse a missing log, and one that the member has left behind when it got a ``--wal-dir``."""
    noted = read_note(str(layout.database_file(data.snap))).place
    is_left_behind = (
        not data.wal_dir
        and os.path.isabs(noted)
        and noted != place_of(data.wal, data.member)
        and is_dir(Path(noted.partition(" on the volume at ")[0]))
    )
    if is_left_behind or not checked_folders(data).segments():
        last = f" (the last start used {noted})" if noted else ""
        raise DataDirError(
            f"the member's log is not in {data.wal}, and the database may lack its last writes: check"
            f" --wal-dir and that its volume is mounted{last}"
        )


@contextmanager
def with_its_log(data: DataDir, folder: Path | None = None) -> Iterator[Path]:
    """Yield a database file with all writes of a member, for a command that was given its ``db``.

    Raises:
        DataDirError: The member is running, or its files fail a check.
    """
    own = layout.database_file(data.snap)
    if not checked_folders(data).segments() and read_note(str(own)).end.metadata and not has_record(str(own)):
        yield own  # the member has stopped cleanly, so its separate log is not needed
        return
    with ExitStack() as stack:
        copy = Path(stack.enter_context(TemporaryDirectory(prefix="kvorumutl-", dir=folder)), own.name)
        try:
            with stopped_member(data, copy.parent) as member:
                is_whole = _is_whole_file_of_etcd(member)
                member.apply_all()
                member.save(copy)
        except WalLockedError as error:
            raise DataDirError(f"{error}, or use `kvorumctl snapshot save`") from None
        except (DataDirError, TakeoverError, WalError) as error:
            raise DataDirError(
                f"{error}. This command cannot read a separate log, but `kvorumutl backup --wal-dir` can. To"
                f" use {own} alone, and lose any writes that are only in the log, copy it out of the"
                " directory first"
            ) from None
        yield own if is_whole else copy


def _is_whole_file_of_etcd(member: StoppedMember) -> bool:
    """Return whether etcd's own file lacks nothing. Only that has the hash and size that etcdutl prints."""
    folders = checked_folders(member.data)
    return (
        is_etcd_member(folders)
        and not matching(folders.snap, "*.snap.db")
        and not any(entry.data for entry in member.unapplied)
        and not has_v2_keys(member.store)
    )
