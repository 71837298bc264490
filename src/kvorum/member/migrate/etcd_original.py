"""Keeps etcd away from its files during a takeover, and keeps a copy of them as the way back."""

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from kvorum.base.presence import exists, is_file, matching
from kvorum.member.migrate.member_folders import MemberFolders, TakeoverError, finish_step, remove_folder
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage import layout
from kvorum.storage.lock_files import lock_like_etcd
from kvorum.storage.wal.disk import OsDisk


@contextmanager
def etcd_locks(folders: MemberFolders) -> Iterator[None]:
    """Lock the files that etcd locks, in its way. Raises TakeoverError if a member runs on them."""
    with ExitStack() as files:
        try:
            for path in folders.segments():
                lock_like_etcd(files.enter_context(path.open("rb")).fileno(), exclusive=False)
            if is_file(path := folders.database):
                fcntl.flock(files.enter_context(path.open("rb")), fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise TakeoverError(f"{path} is held by another process: stop the etcd member first") from None
        yield


def keep_original(folders: MemberFolders) -> None:
    """Copy etcd's files to ``member/etcd-original``, in place of an earlier copy. Raises OSError."""
    target = folders.member / layout.ETCD_ORIGINAL
    copy = MemberFolders(layout.unfinished(target), layout.unfinished(target) / "wal")
    remove_folder(copy.member)
    if exists(target):
        target.rename(copy.member)  # a half-removed copy must not keep the name
        remove_folder(copy.member)
    try:
        for folder in (copy.snap, copy.wal):
            OsDisk().make_dirs(str(folder))
        snapshots = *matching(folders.snap, "*.snap"), *matching(folders.snap, "*.snap.db")
        for path in (folders.database, *snapshots):
            if is_file(path):
                link_or_copy(path, copy.snap / path.name)  # Kvorum never writes into these files
        finish_step(copy.snap)
        for path in folders.segments():
            copy_file(path, copy.wal / path.name)
        finish_step(copy.wal)
        copy.member.rename(target)
    finally:
        shutil.rmtree(copy.member, ignore_errors=True)
    finish_step(folders.member)


def copy_file(source: Path, target: Path) -> None:
    """Copy a file with its permissions and times, and sync the copy."""
    shutil.copy2(source, target)
    sync_path(target)


def link_or_copy(source: Path, target: Path) -> None:
    """Give a file a second name, which needs no space. Copy it where the file systems do not allow that."""
    try:
        os.link(source.resolve(), target)
    except OSError:
        copy_file(source, target)
    else:
        sync_path(target)
