"""A member's files as a whole: the log on the simulated disk, and the database on the real one.

Self-repair moves and deletes folders that have files of both kinds, so ``Volume`` is a disk that covers both.
It also does to the files what failing disks and mistaken operators do.
"""

import os
import random
import shutil
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, cast, final

from kvorum.config.settings import Config
from kvorum.member.integrity.records import FileSystem
from kvorum.storage.layout import RETIRED_FILE
from kvorum.storage.own_directory import OwnDirectory
from kvorum.storage.wal.decoder import SECTOR_BYTES
from kvorum.storage.wal.disk import Disk
from kvorum.storage.wal.errors import WalError
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.recovery import read_log, valid_snapshots
from tests.sim.storms.platform.machine import StormMachine

PAGE_BYTES: Final = 4096
_META_PAGES: Final = 2


@final
@dataclass(frozen=True)
class VolumeCopy:
    """All files of a member at one moment."""

    disk: MemoryDisk
    folder: str
    """The copy of the real directory."""
    generation: int
    repairs: int


@final
class Volume:
    """The data directory of one machine, and its ``--wal-dir``. Implements ``Disk``."""

    def __init__(self, machine: StormMachine, config: Config) -> None:
        self._machine: Final = machine
        self._config: Final = config
        self._generation = 1
        """Stands for the generation numbers of all files. Only a copy of the files changes it."""
        self._moved: tuple[str, str, bool] | None = None
        """The last rename of a folder, which a power cut may undo, and whether it counts as a repair."""
        self._copies = 0
        self.repairs = 0
        """How often damaged files were set aside."""
        self.hidden: VolumeCopy | None = None
        """The files of a running member that a mount hides. The member still writes to the open ones."""
        self._guard: OwnDirectory | None = None
        self.files: Final = FileSystem(
            cast("Disk", self),
            generation_of=lambda _path: self._generation,
            remove_tree=self.remove_tree,
            free_bytes=lambda _path: 0 if machine.stays_full else 1 << 40,
            wall_clock=machine.wall_seconds,
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._machine.disk, name)

    def _below(self, path: str) -> list[str]:
        return sorted(name for name in self._machine.disk._names if f"{name}/".startswith(f"{path}/"))

    # --- the calls of a disk that concern folders -----------------------------------------------------------

    def exists(self, path: str) -> bool:
        """See ``Disk``."""
        return os.path.exists(path) or bool(self._below(path))

    def make_dirs(self, path: str) -> None:
        """See ``Disk``."""
        self._machine.disk.make_dirs(path)
        os.makedirs(path, mode=0o700, exist_ok=True)

    def rename(self, old: str, new: str) -> None:
        """See ``Disk``."""
        disk = self._machine.disk
        if not os.path.isdir(old):
            disk.rename(old, new)
            return
        for folder in sorted({os.path.dirname(name) for name in self._below(old)}):
            disk.sync_dir(folder)  # the simulated disk would redo their changes under the old path
        disk.make_dirs(old)
        is_damage = not disk.content(f"{old}/{RETIRED_FILE}").endswith(b"false]\n")
        disk.rename(old, new)
        os.rename(old, new)
        self._moved = old, new, is_damage
        self.repairs += is_damage

    def remove_tree(self, path: str) -> None:
        """Delete a folder, file by file. Raises OSError."""
        for name in self._below(path):
            self._machine.disk.unlink(name)
        shutil.rmtree(path, ignore_errors=True)

    def after_end(self) -> None:
        """Make the real directory agree with the simulated disk, after the end of a process."""
        if self._moved is not None and not self._below(self._moved[1]) and self._below(self._moved[0]):
            os.rename(self._moved[1], self._moved[0])
            self.repairs -= self._moved[2]
            self._moved = None

    def before_opening(self) -> None:
        """Sync the data directory, as the bootstrap does when it creates the member's folder."""
        if not self._config.member_path.exists():
            self._machine.disk.sync_dir(self._config.data_dir)
        self._moved = None

    # --- faults ---------------------------------------------------------------------------------------------

    def wipe(self, *paths: str) -> None:
        """Delete files or folders for good. Without a path, replace the disk by an empty one."""
        disk = self._machine.disk = self._machine.disk.copy() if paths else MemoryDisk()
        for path in paths or (self._config.data_dir, str(self._config.wal_path)):
            for name in self._below(path):
                del disk._names[name], disk._durable_names[name]
            if os.path.isfile(path):
                os.unlink(path)
            shutil.rmtree(path, ignore_errors=True)
            if path == self._config.data_dir:
                self.repairs = 0
        os.makedirs(self._config.data_dir, exist_ok=True)
        self._moved = None

    def copy(self) -> VolumeCopy:
        """Return the files as they are now."""
        self._copies += 1
        folder = shutil.copytree(self._config.data_dir, f"{self._config.data_dir}.{self._copies}")
        return VolumeCopy(self._machine.disk.copy(), folder, self._generation, self.repairs)

    def restore(self, copy: VolumeCopy, *, leaves_trace: bool) -> None:
        """Return to a copy: file by file, or without a trace, as a snapshot of the volume does."""
        self.wipe()
        shutil.copytree(copy.folder, self._config.data_dir, dirs_exist_ok=True)
        self._machine.disk, self.repairs = copy.disk.copy(), copy.repairs
        self._copies += 1
        self._generation = 1 + self._copies if leaves_trace else copy.generation

    def mount(self, copy: VolumeCopy) -> VolumeCopy:
        """Hide the data directory behind a copy, also of another machine, and return the hidden files."""
        disk, folder, source = self._machine.disk, self._config.data_dir, copy.folder.rpartition(".")[0]
        self._copies += 1
        hidden = VolumeCopy(MemoryDisk(), f"{folder}.{self._copies}", self._generation, self.repairs)
        os.rename(folder, hidden.folder)
        shutil.copytree(copy.folder, folder)
        _exchange_names(disk, hidden.disk)
        disk._directories = {name.replace(source, folder) for name in copy.disk._directories}
        for name in copy.disk._names:
            disk.set_content(name.replace(source, folder), copy.disk.content(name))
        self._generation, self.repairs, self._moved = copy.generation, copy.repairs, None
        return hidden

    def cover(self, copy: VolumeCopy) -> None:
        """Mount a volume over the files of a running member, which has the product's guard against that."""
        self._guard = OwnDirectory(self._config.member_path)
        self.hidden = self.mount(copy)

    def forget_hidden(self) -> None:
        """Release the hidden files, as the end of the member's process does."""
        if self._guard is not None:
            self._guard.release()
            self._guard.close()
        self.hidden = self._guard = None

    def uncover(self) -> None:
        """Unmount the volume that hides the files of a running member."""
        hidden = self.hidden
        self.forget_hidden()
        assert hidden is not None, "a volume is mounted over the member"
        shutil.rmtree(self._config.data_dir)
        os.rename(hidden.folder, self._config.data_dir)
        _exchange_names(self._machine.disk, hidden.disk)
        self._generation, self.repairs = hidden.generation, hidden.repairs

    def stored_bytes(self) -> bytes:
        """Return the content of the database and the log, including hidden ones that are in use."""
        log = list(map(self._machine.disk.content, self._below(str(self._config.wal_path))))
        if (hidden := self.hidden) is not None:
            log += [self._database(hidden.folder), *map(hidden.disk.content, hidden.disk._names)]
        return b"".join((self._database(), *log))

    def visible_files(self) -> dict[str, bytes]:
        """Return the database and all files of the simulated disk that no mount hides."""
        disk = self._machine.disk
        return {"db": self._database(), **{name: disk.content(name) for name in disk._names}}

    def log_end(self) -> tuple[int, int]:
        """Return the term and index of the last entry in the log's files, or zeros if they are unreadable."""
        with suppress(WalError, OSError):
            folder, disk = str(self._config.wal_path), self._machine.disk.copy()
            if markers := valid_snapshots(folder, disk=disk):
                start = max(markers, key=lambda marker: marker.index)
                entries = read_log(folder, start=start, disk=disk).entries
                last = entries[-1] if entries else start
                return last.term, last.index
        return 0, 0

    def flip_in_database(self, pattern: bytes, dice: random.Random) -> None:
        """Flip one bit of a stored text, in the current page and in the free ones that still have it."""
        offset, bit = dice.randrange(len(pattern)), 1 << dice.randrange(8)
        content, at = self._database(), _META_PAGES * PAGE_BYTES
        while (at := content.find(pattern, at + 1)) >= 0:
            self._write_database(bytes([pattern[offset] ^ bit]), at + offset)

    def flip_in_page(self, dice: random.Random) -> None:
        """Flip one bit of the database in the header of a page, in its list of records, or anywhere."""
        content, share, bit = self._database(), dice.random(), 1 << dice.randrange(8)
        offset = dice.randrange(dice.choice((16, 48, PAGE_BYTES)))
        if pages := range(0, len(content), PAGE_BYTES):
            at = pages[int(share * len(pages))] + offset
            self._write_database(bytes([content[at] ^ bit]), at)

    def lose_write_of_database(self, earlier: VolumeCopy, dice: random.Random) -> None:
        """Return one page of the database to what an earlier copy has there."""
        now, before = self._database(), self._database(earlier.folder)
        before = before.ljust(len(now), b"\0")
        pages = [slice(at, at + PAGE_BYTES) for at in range(_META_PAGES * PAGE_BYTES, len(now), PAGE_BYTES)]
        if changed := [page for page in pages if now[page] != before[page]]:
            page = changed[int(dice.random() * len(changed))]
            self._write_database(before[page], page.start)

    def _database(self, folder: str = "") -> bytes:
        path = os.path.join(folder or self._config.data_dir, "member", "snap", "db")
        if not os.path.exists(path):
            return b""
        with open(path, "rb") as file:
            return file.read()

    def _write_database(self, data: bytes, at: int) -> None:
        with open(self._config.database_path, "r+b") as file:
            file.seek(at)
            file.write(data)

    def flip_in_log(self, dice: random.Random) -> None:
        """Flip one bit of the log, often in its last record."""
        if (segment := self._segment(is_last=dice.random() < 0.7, dice=dice)) is not None:
            path, end = segment
            at = dice.randrange(dice.choice((0, max(0, end - 60))), end)
            self._change(path, at, bytes([self._machine.disk.content(path)[at] ^ 1 << dice.randrange(8)]))

    def flip_in_records(self, dice: random.Random, name: str = "") -> None:
        """Flip one bit of a small file of self-repair or of the scrubber."""
        disk, member = self._machine.disk, str(self._config.member_path)
        names = [name] if name else disk.list(member)
        if paths := [f"{member}/{one}" for one in names if disk.content(f"{member}/{one}")]:
            path = dice.choice(paths)
            at = dice.randrange(len(disk.content(path)))
            self._change(path, at, bytes([disk.content(path)[at] ^ 1 << dice.randrange(8)]))

    def lose_write_of_log(self, dice: random.Random) -> None:
        """Lose the last sectors of the log, or one in the middle of its last segment."""
        if (segment := self._segment(is_last=True, dice=dice)) is not None:
            path, end = segment
            at = dice.randrange(dice.choice((0, max(0, end - SECTOR_BYTES))), end)
            at -= at % SECTOR_BYTES
            self._change(path, at, bytes(dice.choice((min(SECTOR_BYTES, end - at), end - at))))

    def _segment(self, *, is_last: bool, dice: random.Random) -> tuple[str, int] | None:
        """Return the path of a segment of the log, and the end of its records."""
        disk, folder = self._machine.disk, str(self._config.wal_path)
        paths = [name for name in self._below(folder) if name.endswith(".wal")]
        paths = [name for name in paths if os.path.dirname(name) == folder and any(disk.content(name))]
        if not paths:
            return None
        path = paths[-1] if is_last else dice.choice(paths)
        return path, len(disk.content(path).rstrip(b"\0"))

    def _change(self, path: str, at: int, data: bytes) -> None:
        """Change a file in place, so that a process that has it open reads the change."""
        file = self._machine.disk._names[path]
        file.content[at : at + len(data)] = data
        if len(file.durable) >= at + len(data):
            file.durable[at : at + len(data)] = data

    def list(self, path: str) -> list[str]:
        """See ``Disk``."""
        names = {*self._machine.disk.list(path), *(os.listdir(path) if os.path.isdir(path) else ())}
        return sorted(names | {name[len(path) + 1 :].partition("/")[0] for name in self._below(path)})


def _exchange_names(first: MemoryDisk, second: MemoryDisk) -> None:
    """Exchange the directory trees of two disks. Open files stay as they are."""
    first._names, second._names = second._names, first._names
    first._durable_names, second._durable_names = second._durable_names, first._durable_names
    first._journal, second._journal = second._journal, first._journal
    first._directories, second._directories = second._directories, first._directories
