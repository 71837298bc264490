"""``defrag``, ``migrate``, and ``hashkv`` of a backup."""

import os
import re
import secrets
import tempfile
from pathlib import Path
from typing import Final

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.base.presence import matching
from kvorum.member.migrate.import_etcd_member import is_etcd_member
from kvorum.member.migrate.member_folders import MemberFolders, reading_store
from kvorum.runtime.system.file_sync import sync_path
from kvorum.server.checks.log_note import note_if_crashed, place_of, read_note, update_note
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.maintenance.hash import HashKvResult
from kvorum.storage.ownership import hand_over
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX
from kvorum.storage.snapshot.schema import SchemaError
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.utl.backup import BackupError, as_bbolt
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.stopped_member import checked_log

_OLDEST_MINOR: Final = 5


def hash_file(path: Path, revision: int) -> HashKvResult:
    """Return the HashKV of the keys in a backup or in a member's ``db`` file, 0 for the last revision.

    The keys are first imported into a temporary database, in ``TMPDIR``.

    Raises:
        BackupError: The file is damaged.
        CompactedError, FutureRevisionError: The revision is not available.
        BackendError, OSError: The file cannot be read, or the disk is full.
    """
    with tempfile.TemporaryDirectory(prefix="kvorumutl-") as folder, as_bbolt(path) as source:
        target = os.path.join(folder, "copy.lmdb")
        try:
            import_database(str(source), target, None, b"")
        except (BboltError, SchemaError) as error:
            raise BackupError(str(error)) from error
        with reading_store(target) as store:
            return store.hash_kv(revision)


def defragment(data: DataDir) -> tuple[int, int]:
    """Replace a stopped member's database by a copy without free pages. Returns its size before and after.

    Raises:
        DataDirError: There is no database.
        WalLockedError: The member is running.
        BackendError, OSError: The disk failed or is full. The database is unchanged.
    """
    with data.locked():
        path = str(data.require_database())
        note_if_crashed(path)
        note = read_note(path)
        has_log = note.place in ("", place_of(data.wal, data.member)) and matching(data.wal, "*.wal")
        if has_log or data.wal_dir:  # a separate log need not be named, because it stays as it is
            with data.store() as store:
                checked_log(data, store)
        before = os.stat(path)
        # The member can remove a file that root leaves in its folder, but not a folder with contents.
        copy = data.snap / f"{TEMPORARY_PREFIX}-defragmented-{secrets.token_hex(8)}"
        try:
            with CommittedReader(path, INITIAL_MAP_BYTES, None) as view:
                view.copy_to(str(copy))
            update_note(str(copy), place=note.place, end=note.least, is_final=note.is_final)
            sync_path(copy)
            hand_over(copy, before)
            copy.rename(path)
        finally:
            copy.unlink(missing_ok=True)
        Path(lock_path(path)).unlink(missing_ok=True)
        sync_path(data.snap)
        return before.st_size, os.path.getsize(path)


def check_migration(data: DataDir, version: str) -> str:
    """Return why a directory needs no migration.

    Raises:
        CtlError: The version is invalid, or the directory is one of etcd.
        DataDirError: It is no data directory.
    """
    if not re.fullmatch(r"[0-9]+\.[0-9]+", version):
        problem = f'wrong target version format, expected "X.Y", got "{version}"'
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    major, minor = map(int, version.split("."))
    if (major, minor) < (3, _OLDEST_MINOR):
        problem = f'target version "{version}" not supported. Minimal "3.5"'
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    if is_etcd_member(MemberFolders.of(data.root, data.wal_dir)):
        problem = f"{data.root} is a data directory of etcd: use etcd's own etcdutl migrate"
        raise CtlError(EXIT_ERROR, problem)
    with data.stopped():
        return "nothing to migrate: the files of Kvorum are the same for every release"
