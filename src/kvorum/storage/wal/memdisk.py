"""A disk in memory that loses unsynced data, tears writes, fills up and fails on command.

It is the worst disk that POSIX allows, except that sectors are written atomically. Until a file is synced,
each 512-byte sector written since then may or may not be on the disk, independently. Until a directory is
synced, its creations, renames and removals may have happened only up to some point, because they are
journaled in order. Preallocated space reads as zeros.

Directories are only prefixes of paths. Locks belong to the handle, like open file description locks. The disk
must be used by one thread only.
"""

import errno
import os
import random
from collections.abc import Callable
from typing import final

from kvorum.storage.wal.decoder import SECTOR_BYTES

type _Names = "dict[str, _File]"


@final
class _File:
    """The content that programs see, and the content on the medium."""

    def __init__(self, durable: bytes = b"") -> None:
        self.content = bytearray(durable)
        self.durable = bytearray(durable)
        self.dirty: set[int] = set()
        self.lost: set[int] = set()
        """Sectors that a failed sync has left unwritten. No sync writes them until they change again."""
        self.locked_by = -1

    def resize(self, size: int) -> None:
        before = len(self.content)
        del self.content[size:]
        self.content.extend(bytes(size - len(self.content)))
        self.touch(min(before, size), max(before, size))

    def touch(self, start: int, end: int) -> None:
        """Mark bytes that may or may not be on the medium."""
        self.dirty.update(range(start // SECTOR_BYTES, (end + SECTOR_BYTES - 1) // SECTOR_BYTES))

    def sync(self) -> None:
        """Write everything to the medium, except the lost sectors."""
        self.lost -= self.dirty
        before, self.durable = self.durable, bytearray(self.content)
        for sector in self.lost:
            place = slice(sector * SECTOR_BYTES, (sector + 1) * SECTOR_BYTES)
            size = len(self.durable[place])
            self.durable[place] = before[place][:size].ljust(size, b"\0")
        self.dirty.clear()

    def sync_range(self, start: int, end: int) -> None:
        """Write a range, rounded to whole sectors, and the file size it needs to the medium."""
        first = start // SECTOR_BYTES * SECTOR_BYTES
        last = min((end + SECTOR_BYTES - 1) // SECTOR_BYTES * SECTOR_BYTES, len(self.content))
        self.durable.extend(bytes(max(0, last - len(self.durable))))
        self.durable[first:last] = self.content[first:last]
        self.dirty.difference_update(range(first // SECTOR_BYTES, (last + SECTOR_BYTES - 1) // SECTOR_BYTES))

    def after_power_cut(self, chance: random.Random) -> bytes:
        """Return what a power cut leaves: any of the unsynced sectors, and the old or the new size."""
        size = chance.choice((len(self.durable), len(self.content)))
        left = self.durable[:size]
        left.extend(bytes(size - len(left)))
        for sector in sorted(self.dirty):
            at = sector * SECTOR_BYTES
            if chance.random() < 0.5:
                piece = self.content[at : min(at + SECTOR_BYTES, size)]
                left[at : at + len(piece)] = piece
        return bytes(left[:size])


@final
class MemoryDisk:
    """The disk described in the module docstring. Implements :class:`kvorum.storage.wal.disk.Disk`.

    ``fail_at`` is the number of calls that still succeed before one raises ``fail_errno``; -1 means never. A
    failing write leaves its first half. ``capacity_bytes`` limits the sum of all sizes; beyond it, writes
    fail with ENOSPC.
    """

    def __init__(self, *, capacity_bytes: int = 1 << 40) -> None:
        self.calls = 0
        self.capacity_bytes = capacity_bytes
        self.fail_at = -1
        self.fail_errno: int = errno.EIO
        self._names: _Names = {}
        self._durable_names: _Names = {}
        self._journal: list[tuple[set[str], Callable[[_Names], object]]] = []
        self._directories: set[str] = set()
        self._handles: dict[int, _File] = {}
        self._next_handle = 3

    # --- what a test does to it -----------------------------------------------------------------------------

    def crash(self, chance: random.Random) -> MemoryDisk:
        """Return the disk after a power cut; ``chance`` decides which unsynced data remains."""
        after = MemoryDisk(capacity_bytes=self.capacity_bytes)
        after._directories = set(self._directories)
        names = dict(self._durable_names)
        for _, change in self._journal[: chance.randint(0, len(self._journal))]:
            change(names)
        after._names = {path: _File(file.after_power_cut(chance)) for path, file in names.items()}
        after._durable_names = dict(after._names)
        return after

    def kill(self) -> None:
        """End the process that has files open.

        Its handles and locks are gone. Its writes remain, and are no more durable than before.
        """
        for handle in list(self._handles):
            self.close(handle)

    def fail_sync(self, path: str) -> None:
        """Fail a sync as Linux does: its unsynced data stays readable, but counts as clean."""
        file = self._names[path]
        file.lost |= file.dirty
        file.dirty.clear()

    def is_dirty(self, path: str) -> bool:
        """Return whether a power cut could undo a change of a file."""
        file = self._names[path]
        return self._durable_names.get(path) is not file or bool(file.dirty)

    def content(self, path: str) -> bytes:
        """Return what a program would read from a file."""
        return bytes(self._names[path].content)

    def set_content(self, path: str, content: bytes) -> None:
        """Create or replace a file, durably, as another program would."""
        self._names[path] = self._durable_names[path] = _File(content)

    def copy(self) -> MemoryDisk:
        """Return a copy of the disk on which everything is durable and no file is open."""
        other = MemoryDisk(capacity_bytes=self.capacity_bytes)
        other._directories = set(self._directories)
        for path, file in self._names.items():
            other.set_content(path, bytes(file.content))
        return other

    def open_handles(self) -> int:
        return len(self._handles)

    def _call(self) -> None:
        self.calls += 1
        if self.fail_at == 0:
            raise OSError(self.fail_errno, os.strerror(self.fail_errno))
        if self.fail_at > 0:
            self.fail_at -= 1

    def _check_capacity(self, growth: int) -> None:
        if (
            growth > 0
            and sum(len(file.content) for file in self._names.values()) + growth > self.capacity_bytes
        ):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _change(self, paths: set[str], change: Callable[[_Names], object]) -> None:
        self._journal.append(({os.path.dirname(path) for path in paths}, change))
        change(self._names)

    # --- what a program does with it ------------------------------------------------------------------------

    def open(self, path: str, *, write: bool = False, create: bool = False) -> int:
        self._call()
        file = self._names.get(path)
        if file is None:
            if not create:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
            file = fresh = _File()
            self._change({path}, lambda names: names.update({path: fresh}))
        handle = self._next_handle
        self._next_handle += 1
        self._handles[handle] = file
        return handle

    def close(self, handle: int) -> None:
        file = self._handles.pop(handle)
        if file.locked_by == handle:
            file.locked_by = -1

    def try_lock(self, handle: int) -> bool:
        file = self._handles[handle]
        if file.locked_by not in (-1, handle):
            return False
        file.locked_by = handle
        return True

    def size(self, handle: int) -> int:
        return len(self._handles[handle].content)

    def pread(self, handle: int, size: int, offset: int) -> bytes:
        self._call()
        return bytes(self._handles[handle].content[offset : offset + size])

    def pwrite(self, handle: int, data: bytes, offset: int) -> None:
        file = self._handles[handle]
        self._check_capacity(offset + len(data) - len(file.content))
        failure: OSError | None = None
        try:
            self._call()
        except OSError as error:
            failure = error
            data = data[: len(data) // 2]
        if len(file.content) < offset:
            file.resize(offset)
        file.content[offset : offset + len(data)] = data
        file.touch(offset, offset + len(data))
        if failure is not None:
            raise failure

    def write_durable(self, handle: int, data: bytes, offset: int) -> None:
        self.pwrite(handle, data, offset)
        self._handles[handle].sync_range(offset, offset + len(data))

    def rewrite(self, handle: int, data: bytes, offset: int) -> None:
        self.pwrite(handle, data, offset)

    def fdatasync(self, handle: int) -> None:
        self._call()
        self._handles[handle].sync()

    def truncate(self, handle: int, size: int) -> None:
        self._call()
        self._handles[handle].resize(size)

    def preallocate(self, handle: int, size: int) -> None:
        self._call()
        file = self._handles[handle]
        self._check_capacity(size - len(file.content))
        if len(file.content) < size:
            file.resize(size)

    def exists(self, path: str) -> bool:
        return (
            path in self._names
            or path in self._directories
            or any(name.startswith(path + "/") for name in self._names)
        )

    def list(self, path: str) -> list[str]:
        self._call()
        return sorted(name[len(path) + 1 :] for name in self._names if os.path.dirname(name) == path)

    def make_dirs(self, path: str) -> None:
        self._call()
        self._directories.add(path)

    def rename(self, old: str, new: str) -> None:
        self._call()
        if old not in self._names and old not in self._directories:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), old)

        def move(names: _Names) -> None:
            for path in list(names):
                if path == old or path.startswith(old + "/"):
                    names[new + path[len(old) :]] = names.pop(path)

        self._change({old, new}, move)
        if old in self._directories:
            self._directories.discard(old)
            self._directories.add(new)

    def unlink(self, path: str) -> None:
        self._call()
        if path not in self._names:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        self._change({path}, lambda names: names.pop(path, None))

    def sync_dir(self, path: str) -> None:
        self._call()
        left = []
        for directories, change in self._journal:
            if path in directories:
                change(self._durable_names)
            else:
                left.append((directories, change))
        self._journal = left
