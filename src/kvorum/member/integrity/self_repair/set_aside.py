"""The former files of a member that was repaired.

| path | content |
|---|---|
| ``set-aside/N/member`` | former files. With ``--wal-dir``, the log is in ``set-aside/N`` there |
| ``set-aside/repairs`` | the times of the last repairs; if it is damaged, it counts as missing |
"""

import os
from collections import Counter
from pathlib import Path
from typing import Final, final

from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.base.presence import exists, is_dir, is_file
from kvorum.config.settings import Config
from kvorum.member.integrity.records import EmptyJoin, FileSystem, MemberRecords
from kvorum.runtime import failpoint
from kvorum.runtime.system.disk_space import stored_bytes
from kvorum.storage import layout, small_files
from kvorum.storage.own_directory import check_not_replaced
from kvorum.storage.wal.segments import DirectoryLock


@final
class SetAside:
    """The copies in one data directory. All methods may raise OSError."""

    def __init__(self, config: Config, files: FileSystem, records: MemberRecords) -> None:
        self._config: Final = config
        self._files: Final = files
        self._disk: Final = files.disk
        self._records: Final = records
        self.folder: Final = Path(config.data_dir, layout.SET_ASIDE)
        self.repairs_path: Final = self.folder / "repairs"
        self._limit = ""

    def recent_repairs(self) -> list[float]:
        """Return the times of the repairs within REPAIR_WINDOW_SECONDS, also after the clock was set back."""
        times = small_files.read(self._disk, self.repairs_path) or []
        return [at for at in times if self.is_recent(at)]

    def recent_empty_join(self) -> EmptyJoin | None:
        """Return the last empty join within the same time. A later repair may have set its record aside."""
        copies = [self.folder / str(number) / layout.MEMBER for number in reversed(self._numbers())]
        for folder in (self._config.member_path, *copies):
            if found := small_files.read(self._disk, folder / layout.REJOINED_FILE):
                join = EmptyJoin(*found)
                return join if self.is_recent(join.at) else None
        return None

    def is_recent(self, at: float) -> bool:
        """Return whether a time is within REPAIR_WINDOW_SECONDS of now."""
        return abs(self._files.wall_clock() - at) < limits.REPAIR_WINDOW_SECONDS

    def limit_of_repairs(self) -> str:
        """Return why the member must not be repaired again, or an empty text. Waiting a day does not help."""
        if not self._disk.exists(str(self.repairs_path)):
            self._limit = ""
        elif (repairs := len(self.recent_repairs())) >= limits.MAX_RECENT_REPAIRS:
            self._limit = f"it was repaired {repairs} times within a day, as {self.repairs_path} records"
        return self._limit

    def obstacle_to_moving(self) -> str:
        """Return why the files cannot be set aside, or an empty text.

        A rename would fail, or would take the volume along, and the new files would go to another disk.
        """
        config = self._config
        folders = [config.member_path, config.snap_path, *([] if config.wal_dir else [config.wal_path])]
        for folder in folders:
            if folder.is_symlink() or os.path.ismount(folder):
                return (
                    f"{folder} is a mount point or a link, so the member cannot set its files aside: mount"
                    " the volumes at --data-dir and --wal-dir, or, while the other members serve, back up and"
                    f" then delete all files below {config.member_path}"
                )
        return ""

    def make_room(self, *, with_database: bool) -> str:
        """Delete old copies if a new log, or a second database, needs their space. Returns what is lacking.

        Without that room, each start would add a learner that cannot begin.
        """
        config = self._config
        database = stored_bytes(config.database_path) if with_database and exists(config.database_path) else 0
        needs = Counter({config.data_dir: database})
        needs[config.wal_dir or config.data_dir] += 2 * limits.WAL_SEGMENT_BYTES
        for folder, size in needs.items():
            if os.path.isdir(folder) and self._files.free_bytes(folder) < size:
                self._delete(self._numbers() if exists(config.database_path) else self._numbers()[:-1])
                if (free := self._files.free_bytes(folder)) < size:
                    return f"the disk of {folder} needs {human_bytes(size)} free, but has {human_bytes(free)}"
        return ""

    def move(self, fault: str, *, is_repair: bool) -> Path | None:
        """Move the member's files away, and return their new folder, or None if there were none.

        The mark ``retired`` moves last, with its folder. So after a crash, the next start repeats this. The
        new list of repairs moves with that folder, too, so that each repair is counted exactly once.
        """
        config, disk, records = self._config, self._disk, self._records
        member, wal = config.member_path, config.wal_path
        if not (records.has_data or records.retirement() or records.identity().member_id):
            self._count_repair()
            return None
        records.retire(fault, is_damage=is_repair)
        if is_repair:
            times = [*self.recent_repairs(), self._files.wall_clock()]
            small_files.write(disk, member / self.repairs_path.name, times)
        lock = DirectoryLock(str(member)) if is_dir(member) else None
        try:
            folder = self._next_folder()
            if config.wal_dir and disk.exists(str(wal)):  # it may be a mount point, and have other files
                names = [name for name in disk.list(str(wal)) if ".wal" in name]
                self._move([wal / name for name in names], wal / layout.SET_ASIDE / folder.name)
            if failpoint.enabled:
                failpoint.hit("repair_before_set_aside")
            self._move([member], folder)
        finally:
            if lock is not None:
                lock.release()
        if failpoint.enabled:
            failpoint.hit("repair_after_set_aside")
        self._count_repair()
        return folder

    def _count_repair(self) -> None:
        """Take the list of repairs out of the newest copy, if it is still there."""
        for number in self._numbers()[-1:]:
            times = self.folder / str(number) / self._config.member_path.name / self.repairs_path.name
            if self._disk.exists(str(times)):
                self._move([times], self.folder)

    def prune(self) -> None:
        """Delete the oldest copies. Only the newest stays if the new database needs the space."""
        numbers = self._numbers()
        if not numbers:
            return
        kept = limits.MAX_SET_ASIDE_COPIES
        newest = layout.database_file(self.folder / str(numbers[-1]) / layout.MEMBER / "snap")
        if is_file(newest) and self._files.free_bytes(str(self.folder)) < 2 * stored_bytes(newest):
            kept = 1
        self._delete(numbers[:-kept])

    def _delete(self, numbers: list[int]) -> None:
        for number in numbers:
            check_not_replaced(self._config.member_path)
            for folder in (self._config.wal_path / layout.SET_ASIDE, self.folder):
                if self._disk.exists(str(folder / str(number))):
                    self._files.remove_tree(str(folder / str(number)))

    def _numbers(self) -> list[int]:
        names = self._disk.list(str(self.folder)) if self._disk.exists(str(self.folder)) else []
        return sorted(int(name) for name in names if name.isascii() and name.isdigit())

    def _next_folder(self) -> Path:
        """Create the folder for the next copy, or return the one of an attempt that was interrupted."""
        number = max(self._numbers(), default=1)
        if self._disk.exists(str(self.folder / str(number) / self._config.member_path.name)):
            number += 1
        self._disk.make_dirs(str(self.folder / str(number)))
        return self.folder / str(number)

    def _move(self, paths: list[Path], folder: Path) -> None:
        self._disk.make_dirs(str(folder))
        for path in paths:
            self._disk.rename(str(path), str(folder / path.name))
        self._disk.sync_dir(str(folder))
        if paths:
            self._disk.sync_dir(str(paths[0].parent))
