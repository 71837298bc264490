"""The small files that the checks keep in a data directory, in the form of ``storage/small_files.py``.

| path | content | if it is damaged |
|---|---|---|
| ``member/identity`` | the member's ID, a mark of this very file, and any doubt | the files count as a copy |
| ``member/history`` | the marks of the committed entries, and the member's role | the log tells the rest |
| ``member/peers`` | the others' addresses, and what they have had on disk | it counts as missing |
| ``member/retired`` | why the member must not start under its ID again | the files count as damaged |
| ``member/rejoined`` | when the member joined empty, and in place of which ID | it counts as missing |
| ``never-served`` | nothing: an operator confirms an empty member's ID with it | it counts all the same |
| ``next-start`` | what ``kvorumutl host`` allows for one start (``NextStart``) | it counts as missing |

Release 0.3.0 wrote two more, if it ran without self-repair. ``member/lost-log`` has the end of the entries
that the member has lost, and ``member/restored-peers`` shows that it was restored.
"""

import errno
import fcntl
import os
import shutil
import struct
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from threading import Lock
from typing import Final, NamedTuple, final

from kvorum.base.presence import exists, is_file
from kvorum.config.settings import Config
from kvorum.member.integrity.history import LogHistory
from kvorum.member.integrity.status import (
    FileState,
    Promise,
    decode_marks,
    decode_seen,
    encode_marks,
    encode_seen,
)
from kvorum.member.start.bootstrap import has_snapshots
from kvorum.runtime.system.disk_space import disk_space
from kvorum.storage import layout, own_directory, small_files
from kvorum.storage.wal import segments
from kvorum.storage.wal.disk import Disk

_FORCE_SECONDS: Final = 60
"""An older request is from a command that was killed. The other members may have newer writes by now."""
_NO_GENERATION: Final = -1
"""No file has it, so a release that does not read the field ``doubt`` takes the files for a copy."""
_GET_GENERATION: Final = 0x80007601 | struct.calcsize("l") << 16
"""Linux's FS_IOC_GETVERSION."""


def generation_of(path: str) -> int:
    """Return a number that a copy of a file does not have, or 0 if the file system keeps none.

    Inode numbers would not do: ext4 gives a restored file the number of the one just deleted, and some file
    systems change them at each mount.
    """
    if sys.platform == "linux":
        with suppress(OSError), open(path, "rb") as file:
            return int(struct.unpack_from("I", fcntl.ioctl(file, _GET_GENERATION, bytes(8)))[0])
    return 0


@final
@dataclass(frozen=True)
class FileSystem:
    """What the records need besides a ``Disk``. The simulator passes its own."""

    disk: Disk
    generation_of: Callable[[str], int] = generation_of
    remove_tree: Callable[[str], None] = shutil.rmtree
    free_bytes: Callable[[str], int] = lambda path: disk_space(path).free
    wall_clock: Callable[[], float] = time.time


class NextStart(StrEnum):
    """What an operator allows for one start. A flag would allow it again after the loss of the disk."""

    FOUND_OR_JOIN = "found-or-join"
    """As ``--auto-join`` with the state ``new``."""
    JOIN = "join"
    """As ``--auto-join`` with the state ``existing``."""
    FORCE = "force-new-cluster"


class FileCondition(NamedTuple):
    """The condition of the files, and what is wrong with them."""

    files: FileState = FileState.INTACT
    fault: str = ""


class LastStart(NamedTuple):
    """What the last start has recorded."""

    member_id: int = 0
    condition: FileCondition = FileCondition()
    was_forced: bool = False
    """Whether that start had ``--force-new-cluster``, or may have had it."""


class SavedHistory(NamedTuple):
    """What a member had committed, at most a few seconds before it stopped."""

    member_id: int = 0
    cluster_id: int = 0
    history: LogHistory = LogHistory()
    stays_learner: bool = False


class EmptyJoin(NamedTuple):
    """The replacement of a member whose log or database was missing."""

    at: float
    former_id: int


@final
class MemberRecords:
    """The records of one data directory. All methods may raise OSError."""

    def __init__(self, config: Config, files: FileSystem) -> None:
        self._config: Final = config
        self._files: Final = files
        self.disk: Final = files.disk
        self._saving_history: Final = Lock()
        """A member that stops may meet the thread of its periodic check. Both use one temporary file."""

    @property
    def has_log(self) -> bool:
        return segments.exists(str(self._config.wal_path), self.disk)

    @property
    def has_database(self) -> bool:
        return exists(layout.database_file(self._config.snap_path))

    @property
    def has_data(self) -> bool:
        return self.has_log or self.has_database or has_snapshots(self._config, self.disk)

    @property
    def is_blank(self) -> bool:
        """Whether nothing shows that the directory has ever held a member."""
        has_copies = self.disk.exists(os.path.join(self._config.data_dir, layout.SET_ASIDE))
        return not (
            self._has(layout.IDENTITY_FILE) or self._has(layout.RETIRED_FILE) or has_copies or self.has_data
        )

    @property
    def is_confirmed_new(self) -> bool:
        """Whether an operator says that the ID has never served. Unlike a flag, that is lost with a disk."""
        return self.disk.exists(os.path.join(self._config.data_dir, layout.NEVER_SERVED_FILE))

    def next_start(self) -> tuple[NextStart | None, list[str]]:
        """Return the request in the first line. The others add to ``--initial-cluster``, as ``NAME=URL``."""
        path = Path(self._config.data_dir, layout.NEXT_START_FILE)
        word, *members = (small_files.read_bytes(self.disk, path) or b"").decode(
            errors="replace"
        ).split() or [""]
        request = NextStart(word) if word in NextStart else None
        is_old = request is NextStart.FORCE and abs(time.time() - path.stat().st_mtime) > _FORCE_SECONDS
        return None if is_old else request, members

    def drop_next_start(self) -> None:
        self._drop(self._config.data_dir, layout.NEXT_START_FILE)

    def place(self) -> tuple[int, ...]:
        """Return a value that changes when another directory or volume takes the data directory's path."""
        with suppress(OSError):
            status = os.stat(self._config.data_dir)
            return status.st_dev, status.st_ino
        return ()

    def drop_confirmation(self) -> bool:
        """Delete the file ``never-served``, and return whether it existed."""
        return self._drop(self._config.data_dir, layout.NEVER_SERVED_FILE)

    def _drop(self, folder: str | Path, name: str) -> bool:
        if exists := self.disk.exists(path := os.path.join(folder, name)):
            self.disk.unlink(path)
            self.disk.sync_dir(str(folder))
        return exists

    def listing(self) -> list[object]:
        """Return a value that changes when a volume is mounted, or when files are written or deleted."""
        config, disk = self._config, self.disk
        restoring = layout.unfinished(config.member_path) / config.snap_path.name
        found: list[object] = []
        for folder in (config.member_path, config.snap_path, config.wal_path, restoring):
            with suppress(FileNotFoundError, NotADirectoryError):
                for path in (folder / name for name in sorted(disk.list(str(folder)))):
                    found.append(path)
                    if is_file(path):
                        stat = path.stat()
                        found.append((stat.st_ino, stat.st_size, stat.st_mtime_ns))
        return found

    def is_replaced(self) -> bool:
        """Return whether the paths of the running member no longer lead to its own files."""
        return own_directory.is_replaced(self._config.member_path)

    def identity(self) -> LastStart:
        path = self._config.member_path / layout.IDENTITY_FILE
        if not self._has(path.name):
            return LastStart()
        found = small_files.read(self.disk, path)
        if found is None:  # damage must hide neither a copy nor a forgotten --force-new-cluster
            fault = f"{path} is damaged, so the files may be an old copy"
            return LastStart(0, FileCondition(FileState.COPY, fault), was_forced=True)
        condition = FileCondition(FileState(found.get("doubt", FileState.INTACT)), found.get("cause", ""))
        generations = found["generation"], self._files.generation_of(str(path))
        if condition.files is FileState.INTACT and all(generations) and len(set(generations)) > 1:
            fault = f"{path.parent} is a copy, which may lack what the member has acknowledged"
            condition = FileCondition(FileState.COPY, fault)
        return LastStart(found["member_id"], condition, found["forced"])

    def condition(self, log_end: tuple[int, int]) -> FileCondition:
        """Return the condition of files that can be opened, and whose log ends with this term and index."""
        path = self._config.member_path / layout.LOST_LOG_FILE
        if self._has(path.name):
            lost_end = small_files.read(self.disk, path)
            if lost_end is None or tuple(lost_end) > log_end:
                return FileCondition(FileState.OUTDATED, f"{path} records that it has lost a part of its log")
        return self.identity().condition

    @property
    def has_restored_peers(self) -> bool:
        """Whether a restore is recorded in the way of release 0.3.0."""
        return self._has(layout.RESTORED_PEERS_FILE)

    @property
    def will_skip_revisions(self) -> bool:
        """Whether a restore has asked for that (``member/start/skip_request.py``)."""
        return self._has(layout.SKIP_REVISIONS_FILE)

    def save_identity(self, start: LastStart) -> None:
        """Record durably under which ID the files may be used, before the member sends its first message."""

        def content(path: str) -> bytes:
            fields: dict[str, object] = {"member_id": start.member_id, "forced": start.was_forced}
            files, fault = start.condition
            if files is FileState.INTACT:
                return small_files.encode(fields | {"generation": self._files.generation_of(path)})
            return small_files.encode(fields | {"generation": _NO_GENERATION, "doubt": files, "cause": fault})

        try:
            small_files.replace(self.disk, self._config.member_path / layout.IDENTITY_FILE, content)
        except OSError as error:
            # On a full disk, the member can still serve from the space that its log has reserved.
            is_same = self.identity() in (start, start._replace(member_id=0))  # 0.3.0 may have left none
            if error.errno not in (errno.ENOSPC, errno.EDQUOT) or not is_same:
                raise
        self.drop_confirmation()
        self._drop(self._config.member_path, layout.RETIRED_FILE)
        if start.condition.files is FileState.INTACT:
            self._drop(self._config.member_path, layout.LOST_LOG_FILE)

    def retirement(self) -> FileCondition | None:
        """Return why the member must not start under its ID, if it must not."""
        path = self._config.member_path / layout.RETIRED_FILE
        if not self._has(path.name):
            return None
        fault, is_damage = small_files.read(self.disk, path) or (f"{path} is damaged", True)
        return FileCondition(FileState.DAMAGED if is_damage else FileState.GIVEN_UP, fault)

    def retire(self, fault: str, *, is_damage: bool = True) -> None:
        """Record durably that the member must not start under its ID."""
        self.disk.make_dirs(str(self._config.member_path))
        small_files.write(self.disk, self._config.member_path / layout.RETIRED_FILE, [fault, is_damage])

    def save_empty_join(self, join: EmptyJoin) -> None:
        """Record that the member has just been replaced, because it had started without its files."""
        small_files.write(self.disk, self._config.member_path / layout.REJOINED_FILE, join)

    def peers(self) -> tuple[list[tuple[str, ...]], dict[int, Promise]]:
        """Return the peer URLs of the other members, and their promises, as last saved."""
        found = small_files.read(self.disk, self._config.member_path / layout.PEERS_FILE)
        return ([], {}) if found is None else (list(map(tuple, found["urls"])), decode_seen(found["seen"]))

    def save_peers(self, urls: Iterable[tuple[str, ...]], seen: Mapping[int, Promise]) -> None:
        """Save what ``peers`` returns. An older version is still true, so this does not sync."""
        content = {"urls": list(urls), "seen": encode_seen(seen)}
        small_files.write(self.disk, self._config.member_path / layout.PEERS_FILE, content, is_durable=False)

    def history(self) -> SavedHistory:
        found = small_files.read(self.disk, self._config.member_path / layout.HISTORY_FILE)
        if found is None:
            return SavedHistory()
        history = LogHistory(decode_marks(found["marks"]), found["end"], found["is_restored"])
        return SavedHistory(found["member_id"], found["cluster_id"], history, found["stays_learner"])

    def save_history(self, saved: SavedHistory) -> None:
        content = saved._asdict() | saved.history._asdict() | {"marks": encode_marks(saved.history.marks)}
        del content["history"]
        with self._saving_history:
            small_files.write(self.disk, self._config.member_path / layout.HISTORY_FILE, content)

    def _has(self, name: str) -> bool:
        return self.disk.exists(str(self._config.member_path / name))
