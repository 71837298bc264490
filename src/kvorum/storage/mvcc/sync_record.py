"""The record of a database's last synced commit, and the rollback to that commit after a crash.

A member commits without a sync (``syncs.py``). After a power cut, LMDB's two meta pages may then point to
pages that never reached the disk. So the file also has a copy of the meta pages as they were at the last
synced commit. Putting them back undoes all later commits, and the Raft log applies their entries again.

The record is in the unused rest of the first page, in a sector of its own, so a crash cannot tear it. Its
fields are ``_MAGIC``, the page size, the start of both meta pages, and a CRC-32. A member that stops in order
removes it. A member that runs holds a lock on the file, so that no other program rolls it back.

A failed sync leaves pages in the kernel's cache that the disk does not have. They belong to later commits
than the record's, so the rollback frees them. The record itself is taken back if its own sync fails.

A start after a crash drops only those parts of the file from the cache that unsynced commits can have
written: the meta pages, the free pages and the end. Reading gigabytes again would dominate the start.
"""

import errno
import fcntl
import os
import struct
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import Lock
from typing import Final, final

from kvorum.runtime import failpoint
from kvorum.runtime.system.file_sync import drop_cache, sync_file
from kvorum.storage.damage import is_bad_sector
from kvorum.storage.mvcc.errors import DamagedDatabaseError

_OFFSET: Final = 512
_MAGIC: Final = b"kvorumSC"
_META_BYTES: Final = 192
"""More than the page header and ``MDB_meta`` of LMDB's ``mdb.c``, which have up to 160 bytes."""
_RECORD: Final = struct.Struct(f"<8sI{_META_BYTES}s{_META_BYTES}s")
_BYTES: Final = _RECORD.size + 4

type Sync = Callable[[int], None]
"""Makes an open file durable. Raises OSError."""


def sync_data(handle: int) -> None:
    sync_file(handle, data_only=True)


def skip_sync(_handle: int) -> None:
    """Do nothing, for ``--unsafe-no-fsync``."""


@final
class SyncRecord:
    """The record of a database that this process has open. All methods raise OSError."""

    def __init__(self, path: str, page_bytes: int, sync: Sync) -> None:
        """Lock the file, and record its newest commit."""
        self._page_bytes: Final = page_bytes
        self._sync: Final = sync
        self._in_use: Final = Lock()
        self._handle = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        try:
            _lock(self._handle)
            self._written = os.pread(self._handle, _BYTES, _OFFSET)
            self.write(self.of_newest_commit())
        except BaseException:
            self.close()
            raise

    @property
    def handle(self) -> int:
        return self._handle

    def of_newest_commit(self) -> bytes:
        """Return the record of the newest commit, for ``write``. Call it on the thread that commits."""
        return _encode(self._handle, self._page_bytes)

    def write(self, record: bytes) -> None:
        """Sync the file's pages, and then a record. Any thread may call it, also after ``close``."""
        with self._in_use:
            if self._handle >= 0:
                if failpoint.enabled:
                    failpoint.hit("backend_before_sync")
                self._sync(self._handle)
                if failpoint.enabled:
                    failpoint.hit("backend_before_record")
                _replace(self._handle, self._written, record, self._sync)
                self._written = record

    def remove(self) -> None:
        """Make the newest commit durable, and leave a plain file of LMDB."""
        self.write(bytes(_BYTES))

    def close(self) -> None:
        """Release the file, after a running ``write``. A second call does nothing."""
        with self._in_use:
            if self._handle >= 0:
                fcntl.flock(self._handle, fcntl.LOCK_UN)  # a forked process may share the handle
                os.close(self._handle)
                self._handle = -1


def has_record(path: str) -> bool:
    """Return whether a file is that of a member which runs, or has not stopped in order. Raises OSError."""
    with open(path, "rb") as file:
        return bool(_read(file.fileno()))


def needs_roll_back(path: str) -> bool:
    """Return whether a file has commits that are not synced, and no member runs on it. Raises OSError."""
    with open(path, "rb") as file:
        with _reading(path):
            record = _read(file.fileno())
            is_current = not record or (
                _is_intact(record) and record == _encode(file.fileno(), _RECORD.unpack_from(record)[1])
            )
        return not is_current and _try_lock(file.fileno())


def roll_back(path: str, writable_ranges: Callable[[str], list[tuple[int, int]]] | None = None) -> None:
    """Undo the commits that a member had not synced when it crashed. Call it before LMDB opens the file.

    ``writable_ranges`` is that of ``lmdb/walk.py``. Only these ranges can differ from the disk, so the rest
    of the file stays in the kernel's cache.

    Raises:
        DamagedDatabaseError: the record is damaged.
        OSError: the file cannot be written, or a member runs on it.
    """
    with open(path, "r+b") as file:
        handle = file.fileno()
        _lock(handle)
        with _reading(path):
            record = _read(handle)
        if not record:
            return
        if not _is_intact(record):
            raise DamagedDatabaseError(path, "the record of its last synced commit is damaged")
        _, page_bytes, first, second = _RECORD.unpack_from(record)
        os.pwrite(handle, first, 0)
        os.pwrite(handle, second, page_bytes)
        sync_data(handle)
        for offset, size in [(0, 0)] if writable_ranges is None else writable_ranges(path):
            drop_cache(handle, offset, size)
    forget_record(path)


def synced_meta_pages(start: bytes) -> list[bytes]:
    """Return both meta pages of the record in a file's first bytes; none without an intact record."""
    record = start[_OFFSET : _OFFSET + _BYTES]
    return list(_RECORD.unpack_from(record)[2:]) if _is_intact(record) else []


def _is_intact(record: bytes) -> bool:
    return len(record) == _BYTES and zlib.crc32(record[:-4]).to_bytes(4, "little") == record[-4:]


def forget_record(path: str) -> None:
    """Remove the record of a file that no member has open, and keep all commits. Raises OSError."""
    with open(path, "r+b") as file:
        if record := _read(file.fileno()):
            _replace(file.fileno(), record, bytes(_BYTES), sync_data)


def _replace(handle: int, old: bytes, record: bytes, sync: Sync) -> None:
    """Write a record durably. After an error, the next start reads the old one, which the disk may have."""
    os.pwrite(handle, record, _OFFSET)
    try:
        sync(handle)
    except OSError:
        with suppress(OSError):
            os.pwrite(handle, old, _OFFSET)
        raise


def _encode(handle: int, page_bytes: int) -> bytes:
    start = os.pread(handle, page_bytes + _META_BYTES, 0)
    fields = _RECORD.pack(_MAGIC, page_bytes, start[:_META_BYTES], start[page_bytes:])
    return fields + zlib.crc32(fields).to_bytes(4, "little")


def _read(handle: int) -> bytes:
    """Return the record of a file, even a damaged one, or nothing."""
    record = os.pread(handle, _BYTES, _OFFSET)
    has_magic = record.startswith(_MAGIC) or _is_intact(_MAGIC + record[len(_MAGIC) :])
    return record if len(record) == _BYTES and has_magic else b""


@contextmanager
def _reading(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if is_bad_sector(error):
            raise DamagedDatabaseError(path, f"the disk cannot read its start ({error.strerror})") from error
        raise


def _try_lock(handle: int) -> bool:
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _lock(handle: int) -> None:
    if not _try_lock(handle):
        raise OSError(errno.EBUSY, "another process has it open")
