"""Keeps a running member out of other files that have taken the place of its own.

A mount, an unmount, a rename or a changed link makes the member's paths lead elsewhere, while its open files
stay the same. The other files usually have the same names, so a purge or a defragmentation would destroy
them, and a snapshot would send their old data. Code that reaches a running member's files by path therefore
calls ``check_not_replaced`` first. The guarded directories are registered for the whole process, so that the
check needs only the path, and does nothing in the offline tools.
"""

import errno
import os
import weakref
from collections.abc import Callable
from contextlib import ExitStack, suppress
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple, final

from kvorum.base.presence import exists
from kvorum.storage.layout import CONVERTED_SUFFIX, DATABASE_FILE

_guarded: Final[dict[OwnDirectory, None]] = {}


class Location(Enum):
    BELOW_MOUNT = "are below a volume that was mounted over them"
    MOVED = "are now in"
    UNMOUNTED = "are on a volume that was unmounted"
    DELETED = "were deleted"
    UNKNOWN = "were moved, or are below a mount"


class Replacement(NamedTuple):
    """A folder whose path no longer leads to the member's files."""

    folder: Path
    location: Location
    new_path: str = ""

    def __str__(self) -> str:
        where = f"{self.location.value} {self.new_path}".rstrip()
        return f"{self.folder} was replaced while the member ran, and the member's open files {where}"


class DirectoryReplacedError(OSError):
    """An access was refused. This is no damage, because both sets of files are intact."""

    def __str__(self) -> str:
        return str(self.strerror)


@final
class _OpenFolder:
    """A folder that is held open, so that it can be found again and no other one gets its inode number."""

    def __init__(self, path: Path, handles: ExitStack) -> None:
        self.path: Final = path
        self.plain_path: Final = os.path.abspath(path)
        self._real_path: Final = os.path.realpath(path)
        self._handle: Final = os.open(path, os.O_RDONLY)
        handles.callback(os.close, self._handle)
        self._text: Final = str(path)

    def replacement(self) -> Replacement | None:
        try:
            if self._is_at(self._text):
                return None
            if self._has_files():
                return self._locate()
            # After a deletion alone, self-repair may use the path again.
            has_other_data = any(self.path.glob("*.wal")) or exists(self.path / DATABASE_FILE)
        except OSError:  # a failing disk or a missing permission, which the access itself reports
            return None
        return Replacement(self.path, Location.DELETED) if has_other_data else None

    def has_lost(self, name: str, handle: int) -> bool:
        """Return whether an open file has its name neither in this folder nor on the path. Raises OSError."""
        opened = os.fstat(handle)
        for path, folder in ((os.path.join(self._text, name), None), (name, self._handle)):
            with suppress(FileNotFoundError, NotADirectoryError):
                if os.path.samestat(opened, os.stat(path, dir_fd=folder)):
                    return False
        return True

    def lack_of_access(self) -> str:
        """Return why a start could not use the folder, or its database or segments, or ""."""
        try:
            names = [
                name for name in os.listdir(self._text) if name == DATABASE_FILE or name.endswith(".wal")
            ]
            files = [os.path.join(self._text, name) for name in names]
            causes = (_lack_of_access(self._text, os.X_OK), *map(_lack_of_access, files))
        except FileNotFoundError, NotADirectoryError:
            return ""  # a deletion has its own report
        except OSError as error:
            is_of_process = error.errno in (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
            return "" if is_of_process else f"cannot read {self.path}: {error.strerror}"
        return next(filter(None, causes), "")

    def _is_at(self, path: str) -> bool:
        try:
            return os.path.samestat(os.fstat(self._handle), os.stat(path))
        except FileNotFoundError, NotADirectoryError:
            return False

    def _has_files(self) -> bool:
        try:
            with ExitStack() as stack:
                handle = os.open(".", os.O_RDONLY, dir_fd=self._handle)  # threads must not share a position
                stack.callback(os.close, handle)
                return bool(os.listdir(handle))
        except OSError as error:  # without a proof of the deletion, the files count as present
            return error.errno not in (errno.ENOENT, errno.ESTALE)

    def _locate(self) -> Replacement:
        try:
            path = os.readlink(f"/proc/self/fd/{self._handle}")
            if self._is_at(path):
                return Replacement(self.path, Location.MOVED, path)
        except OSError:
            return Replacement(self.path, Location.UNKNOWN)
        # Linux keeps the path of a covered folder, and drops the mount point from that of a detached one.
        return Replacement(self.path, Location.BELOW_MOUNT if path == self._real_path else Location.UNMOUNTED)


def _lack_of_access(path: str, more: int = 0) -> str:
    """Return why a path cannot be read and written, or "" if it can or is gone. Raises OSError."""
    if os.access(path, os.R_OK | os.W_OK | more, effective_ids=os.access in os.supports_effective_ids):
        return ""
    try:
        status = os.stat(path)
    except FileNotFoundError:  # a segment was just purged
        return ""
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        return f"{path} is on a read-only file system"
    owner = f"the owner {status.st_uid} and the mode {status.st_mode & 0o777:03o}"
    return f"{path} has {owner}, so the member's user {os.geteuid()} cannot read and write it"


@final
class OwnDirectory:
    """The folders in which a member has opened its files. Any thread may use it until ``close``."""

    def __init__(self, *folders: Path, is_overwritten: Callable[[], bool] = bool) -> None:
        """Open the folders, and guard them until ``release``. Raises OSError.

        ``is_overwritten`` returns whether the files in the last folder were replaced one by one, as by rsync.
        """
        self._is_overwritten: Final = is_overwritten
        self._overwritten: Replacement | None = None
        handles = ExitStack()
        self.close: Final = weakref.finalize(self, handles.close)
        self._folders: Final = [_OpenFolder(path, handles) for path in folders]
        # ``layout.member_folder`` returns the name of an old format as soon as the other files have it.
        self._paths: Final = tuple(f"{path}{end}/" for path in folders for end in ("", CONVERTED_SUFFIX))
        _guarded[self] = None

    def contains(self, path: str | Path) -> bool:
        return f"{Path(path) if isinstance(path, str) else path}/".startswith(self._paths)

    def replacement(self) -> Replacement | None:
        if self._is_overwritten():  # this is remembered, because it no longer shows once the files are closed
            self._overwritten = Replacement(self._folders[-1].path, Location.DELETED)
        return next(filter(None, map(_OpenFolder.replacement, self._folders)), self._overwritten)

    def lack_of_access(self) -> str:
        """Return why the member can no longer read or write one of the folders, or "" if it can."""
        return next(filter(None, map(_OpenFolder.lack_of_access, self._folders)), "")

    def is_in_place(self, folder: Path) -> bool:
        """Return whether the path of one of the folders still leads to the member's own files."""
        is_replaced = any(own.path == folder and own.replacement() for own in self._folders)
        return not is_replaced and self._overwritten is None

    def has_lost(self, path: str, handle: int) -> bool:
        """Return whether an open file was deleted from one of the folders, moved out of it, or overwritten.

        A folder that was moved or covered as a whole has lost nothing. An error of the disk proves nothing.
        """
        folder, name = os.path.split(os.path.abspath(path))  # the log has its path without ".."
        try:
            return any(own.plain_path == folder and own.has_lost(name, handle) for own in self._folders)
        except OSError:
            return False

    def release(self) -> None:
        """Stop guarding the paths. ``replacement`` still works."""
        _guarded.pop(self, None)


def _replacement_at(path: str | Path) -> Replacement | None:
    return next((own.replacement() for own in list(_guarded) if own.contains(path)), None)


def is_replaced(path: str | Path) -> bool:
    return _replacement_at(path) is not None


def check_not_replaced(path: str | Path) -> None:
    if (replacement := _replacement_at(path)) is not None:
        raise DirectoryReplacedError(errno.ESTALE, str(replacement))


def is_caused_by_replacement(error: BaseException) -> bool:
    """Return whether a failure goes back to a refused access. The directory may have returned since."""
    cause = error.__cause__
    return isinstance(error, DirectoryReplacedError) or (
        cause is not None and is_caused_by_replacement(cause)
    )
