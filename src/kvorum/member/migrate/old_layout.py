"""Moves the files of formats 1 and 2 to their present places (``storage/layout.py``).

These formats name the database ``kvorum.lmdb``. After a takeover they have etcd's files in ``member`` and
``--wal-dir``, and their own in ``member.kvorum`` and ``<--wal-dir>.kvorum``. The move has four steps:

1. etcd's files are copied to ``member/etcd-original``.
2. The file ``member/upgrading`` marks the other files of ``member`` and ``--wal-dir`` as replaceable.
3. Links to Kvorum's files, or copies, replace them. The database comes first, because it keeps etcd away.
4. ``member.kvorum`` is renamed to ``member.kvorum.moved``. Then the mark and the old folders are removed.

Until that rename, ``member.kvorum`` is the complete member, and a start repeats the move. ``member`` and
``--wal-dir`` are never renamed, so they may be mount points or symbolic links.
"""

import json
import os
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, final

from kvorum.base.presence import exists, is_dir, matching
from kvorum.member.migrate.member_folders import (
    MemberFolders,
    TakeoverError,
    finish_step,
    reading_store,
    remove_folder,
)
from kvorum.server.checks.log_check import find_mismatch
from kvorum.storage import layout
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.backend import SCHEDULED_COMPACT
from kvorum.storage.mvcc.lmdb.pages import is_lmdb_file
from kvorum.storage.mvcc.sync_record import forget_record
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX
from kvorum.storage.snapshot.schema import KEY, META
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.errors import WalError
from kvorum.storage.wal.segments import DirectoryLock
from kvorum.telemetry.logging import Logger
lazy from kvorum.member.migrate.etcd_original import etcd_locks, keep_original, link_or_copy
lazy from kvorum.storage.snapshot.bbolt_format import BboltError
lazy from kvorum.storage.snapshot.bbolt_reader import BboltReader, is_bbolt_file

_ORIGIN_FILE: Final = "origin.json"
_MOVED: Final = "member.kvorum.moved"
_MARK: Final = "upgrading"


@final
@dataclass(frozen=True)
class _Origin:
    """The end of etcd's log at the takeover, and the revision of its database."""

    term: int
    vote: int
    commit: int
    last_index: int
    revision: int | None = None


def upgrade_layout(root: Path, wal_dir: str, log: Logger) -> None:
    """Move the files of a data directory, if they have an old layout.

    Raises:
        TakeoverError: the files are incomplete, or contradict each other.
        BackendError, WalError, OSError: a member is running, a file is damaged, or the disk failed.
    """
    new, folder = MemberFolders.of(root, wal_dir), layout.converted_folder(root)
    old = MemberFolders(folder, Path(layout.converted_wal_dir(wal_dir)) if wal_dir else folder / "wal")
    if os.path.lexists(folder):
        _move(old, new)
        log.warn(
            "moved the member's files; removing the new folder now wipes the member",
            {"from": str(folder), "to": str(new.member)},
        )
    if exists(root / _MOVED) and exists(new.member / _MARK):
        (new.member / _MARK).unlink()
        finish_step(new.member)
    for leftover in (root / _MOVED, layout.unfinished(folder)):  # the second is an old, interrupted takeover
        if exists(leftover):
            _remove_leftovers(old, leftover)
    if old.segments():
        raise TakeoverError(
            f"{old.wal} is the log of an earlier conversion, but {folder} is missing: check --data-dir, or"
            " remove that log to lose all writes since that conversion"
        )
    if exists(new.member / _MARK):
        raise TakeoverError(
            f"{new.member} is incomplete, because the move of the files from {folder} was interrupted: put"
            " that folder back, or restore a backup"
        )
    if exists(new.snap / layout.OLD_DATABASE_FILE):
        _rename_database(new, log)
        log.info("renamed the database", path=str(new.database))


def check_unchanged(original: MemberFolders, converted: Path) -> None:
    """Raise TakeoverError if etcd or a restore has written to ``member`` since an old takeover."""
    if _is_replaceable(original):
        return
    if is_lmdb_file(str(layout.database_file(original.snap))) or _has_changed(original, converted):
        raise TakeoverError(
            f"{original.member} has changed since {converted} was converted from it, so the two differ."
            " Copy both to another disk first."
            " Check that --wal-dir is that of etcd. If etcd has not run together with other members since,"
            f" move {original.member} away to keep Kvorum's data. Otherwise, or to use a restored backup,"
            f" remove {converted} and its log: that loses the writes that only Kvorum has"
        )


def _is_replaceable(new: MemberFolders) -> bool:
    """Return whether a move has reached step 3. While etcd's database is there, etcd may have run again."""
    return exists(new.member / _MARK) and not is_bbolt_file(str(new.database))


def _has_changed(original: MemberFolders, converted: Path) -> bool:
    try:
        known = _Origin(**json.loads((converted / _ORIGIN_FILE).read_text()))
    except FileNotFoundError:
        return False
    except (ValueError, TypeError) as error:
        raise TakeoverError(f"{converted / _ORIGIN_FILE} cannot be read: {error}") from None
    if not exists(original.snap) or not original.segments():
        return False  # the original was deleted
    log = original.read_log()
    state = log.state
    now = _Origin(state.term, state.vote, state.commit, log.last_index, _revision_of(original.database))
    if None in (now.revision, known.revision):  # the file may have been deleted to free space
        now = replace(now, revision=known.revision)
    return now != known


def _revision_of(path: Path) -> int | None:
    """Return the revision of a bbolt file, or None if it is missing or damaged.

    A checksum would not do: etcd's tools rewrite the file even when they only hash it.
    """
    try:
        with BboltReader(str(path)) as reader:
            keys = reader.last_key(KEY), dict(reader.records(META)).get(SCHEDULED_COMPACT, b"")
    except BboltError, FileNotFoundError:
        return None
    return int.from_bytes(max(keys)[:8], "big")


def _move(old: MemberFolders, new: MemberFolders) -> None:
    _check_folders(old, new)
    with ExitStack() as locks:
        locks.callback(DirectoryLock(str(old.member)).release)
        locks.enter_context(etcd_locks(new))
        locks.enter_context(etcd_locks(old))
        check_unchanged(new, old.member)
        _check_log(old)
        remove_folder(old.member.with_name(_MOVED))
        OsDisk().make_dirs(str(new.member))
        if not _is_replaceable(new) and (exists(new.database) or new.segments()):
            keep_original(new)
        (new.member / _MARK).touch()
        finish_step(new.member)
        locks.callback(DirectoryLock(str(new.member)).release)
        _replace_files(old, new)
        old.member.rename(old.member.with_name(_MOVED))
        finish_step(old.member.parent)


def _check_folders(old: MemberFolders, new: MemberFolders) -> None:
    if old.member.is_symlink() or old.member.is_mount():
        raise TakeoverError(
            f"{old.member} is a link or a mount point: move {new.member} away, and link or mount the folder"
            " there. If the member has a --wal-dir, add .kvorum to that flag"
        )
    for source, target in ((old.member, new.member), (old.snap, new.snap), (old.wal, new.wal)):
        if exists(source) and exists(target) and source.samefile(target):
            raise TakeoverError(f"{target} and {source} are the same folder: keep only the name {source}")
    if not old.segments():
        raise TakeoverError(f"{old.member} exists but its log in {old.wal} is missing: check --wal-dir")


def _check_log(old: MemberFolders) -> None:
    """Refuse the log of another member, before it is moved."""
    try:
        log, database = old.read_log(), layout.database_file(old.snap)
    except WalError as error:
        raise TakeoverError(f"cannot use the log in {old.wal}: {error}; check --wal-dir") from error
    old.finish_install(log)
    if not exists(database):
        return  # the member rebuilds it from the log
    with reading_store(database) as store:
        if mismatch := find_mismatch(store, log.metadata.NodeID, log.snapshot.metadata, log.entries):
            raise TakeoverError(f"{database} does not belong to {old.wal}: {mismatch}; check --wal-dir")


def _replace_files(old: MemberFolders, new: MemberFolders) -> None:
    for folder in (new.snap, new.wal):
        OsDisk().make_dirs(str(folder))
    if exists(database := layout.database_file(old.snap)):
        temporary = new.snap / (TEMPORARY_PREFIX + database.name)
        temporary.unlink(missing_ok=True)
        try:
            link_or_copy(database, temporary)
            temporary.rename(new.database)
        finally:
            temporary.unlink(missing_ok=True)
    else:
        new.database.unlink(missing_ok=True)
    finish_step(new.snap)
    for path in (*matching(new.snap, "*.snap"), *new.segments()):
        path.unlink()
    finish_step(new.wal)
    for paths, folder in ((matching(old.snap, "*.snap"), new.snap), (old.segments(), new.wal)):
        for path in paths:
            link_or_copy(path, folder / path.name)
        finish_step(folder)


def _remove_leftovers(old: MemberFolders, leftover: Path) -> None:
    """Remove the old log, and then the folder whose name shows that this log is not needed."""
    if is_dir(old.wal):
        for path in (*old.segments(), *matching(old.wal, "[01].tmp")):
            path.unlink()
        finish_step(old.wal)
        with suppress(OSError):  # it may be a mount point, or have other files
            old.wal.rmdir()
    remove_folder(leftover)
    finish_step(old.member.parent)


def _rename_database(folders: MemberFolders, log: Logger) -> None:
    old = folders.snap / layout.OLD_DATABASE_FILE
    with ExitStack() as locks:
        locks.callback(DirectoryLock(str(folders.member)).release)
        locks.enter_context(etcd_locks(folders))
        if exists(old) and exists(folders.database):  # etcd was started here by mistake
            unused = folders.database.rename(folders.database.with_suffix(".unused"))
            log.warn("found two databases, and set one aside", used=str(old), unused=str(unused))
        forget_record(str(old))  # the member may have gone back to format 2 after a crash
        Path(lock_path(str(old))).unlink(missing_ok=True)
        finish_step(folders.snap)
        old.rename(folders.database)
        finish_step(folders.snap)
