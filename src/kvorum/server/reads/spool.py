"""The spool: an unnamed temporary file for the parts of responses that do not fit into memory.

A response is complete, in memory and in the spool, before its first byte is sent. So nothing that happens to
the store can change it, and nothing waits for its client. The file is never synced, so a response that is
read soon stays in the kernel's cache.

All responses share one file, because a file for each could use up the descriptors that the log needs. The
file consists of blocks, which are reused, and it is closed when none of them is in use.
"""

import errno
import os
import shutil
import tempfile
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import IO, Final, final

from crc32c import crc32c

from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.base.pieces import Piece
from kvorum.errors import DATA_LOSS, RESOURCE_EXHAUSTED, EtcdError
from kvorum.runtime.memory import MemoryBudget
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX
from kvorum.telemetry.logging import Logger

_BLOCK_BYTES: Final = 64 * 1024
_ALWAYS_KEPT_BYTES: Final = 64 * 1024
"""So much of each response stays in memory, however full the pool is."""
_SHORT_PIECE_BYTES: Final = 4096
"""Such a piece is not worth a block. A response has at most one for each operation."""
_BLOCK_MEMORY_BYTES: Final = 200
_CLOSED_AT_ONCE_BYTES: Final = 8 * 1024 * 1024
"""A larger file is closed in a thread, because the kernel takes long to free its pages."""


@final
class Spool:
    """Decides where the pieces of responses wait for their clients. The ``keep`` methods are ``Keep``s.

    Invariant: each block below ``file_bytes`` is in ``_free``, or counts in ``used_bytes``.
    """

    def __init__(
        self, directory: str, memory: MemoryBudget, database_bytes: Callable[[], int], log: Logger
    ) -> None:
        self._directory: Final = directory
        self._memory: Final = memory
        self._database_bytes: Final = database_bytes
        self._log: Final = log
        self._file: IO[bytes] | None = None
        self._free: Final[list[int]] = []
        self._lock: Final = threading.RLock()  # a garbage collection can free a piece on any thread
        self.file_bytes = 0
        self.used_bytes = 0
        self.reserved_bytes = 0
        """The expected responses of writes that are not applied yet."""

    def keep(self, data: bytes, size: int, most_bytes: int | None = None) -> Piece:
        """Keep a piece of a read's response, of which ``most_bytes`` may stay in memory.

        Raises:
            EtcdError: RESOURCE_EXHAUSTED: the spool or the disk is full, or the disk fails.
        """
        if self._fits_memory(data, size, limits.KEPT_RESPONSE_BYTES if most_bytes is None else most_bytes):
            return data
        try:
            self._check_room(self.reserved_bytes + len(data))
            return self._store(data)
        except OSError as error:
            cause = error.strerror
        raise self._refusal(cause)

    def keep_for_write(self, data: bytes, size: int) -> Piece:
        """Keep a piece of the response to a log entry. It is too late to refuse, so this never fails."""
        if self._fits_memory(data, size, limits.KEPT_WRITE_RESPONSE_BYTES):
            return data
        try:
            self._check_room(len(data), is_committed=True)
            return self._store(data)
        except OSError as error:
            self._log.warn("kept the large response of a write in memory", error=error.strerror)
            return data

    def reserve(self, size: int) -> None:
        """Set space aside for the response to a write, before it is proposed. Raises as ``keep``."""
        try:
            self._check_room(self.reserved_bytes + size)
        except OSError as error:
            raise self._refusal(error.strerror) from None
        self.reserved_bytes += size

    def unreserve(self, size: int) -> None:
        """Undo ``reserve``."""
        self.reserved_bytes -= size

    def _refusal(self, cause: str | None) -> EtcdError:
        self._log.warn("refused a call with a large response", error=cause, path=self._directory)
        return EtcdError(RESOURCE_EXHAUSTED, f"etcdserver: no temporary space for a large response: {cause}")

    def _fits_memory(self, data: bytes, size: int, most_bytes: int) -> bool:
        """Allow only a quarter of the pool of responses, so that kept pieces never close a connection."""
        if size <= _ALWAYS_KEPT_BYTES or len(data) <= _SHORT_PIECE_BYTES:
            return True
        responses = self._memory.responses
        used = responses.used + max(self._memory.partial_responses.used, size)
        return size <= most_bytes and used <= responses.limit // 4

    def _check_room(self, size: int, *, is_committed: bool = False) -> None:
        """Raise OSError unless ``size`` more bytes fit. A committed write may have outgrown its estimate."""
        needed = self.used_bytes + size
        limit = max(limits.SPOOL_BYTES, limits.SPOOL_DATABASES * self._database_bytes())
        if needed > (2 * limit if is_committed else limit):
            raise OSError(errno.ENOSPC, f"unread responses would exceed {human_bytes(limit)}")
        if needed > self.file_bytes:
            disk = shutil.disk_usage(self._directory)
            spare = min(limits.LOW_DISK_BYTES, limits.LOW_DISK_SHARE * disk.total)
            if disk.free - (needed - self.file_bytes) < max(spare, 0 if is_committed else needed):
                raise OSError(errno.ENOSPC, "the member's disk is nearly full")

    def _store(self, data: bytes) -> Piece:
        """Write data to free blocks. Raises OSError."""
        view = memoryview(data)
        parts = [view[at : at + _BLOCK_BYTES] for at in range(0, len(data), _BLOCK_BYTES)]
        blocks = [(self._allocate(), len(part), crc32c(part)) for part in parts]
        piece = _SpooledPiece(self, blocks[::-1], len(data))  # which frees them after an error, too
        if self._file is None:
            self._file = tempfile.TemporaryFile(  # noqa: SIM115
                buffering=0, dir=self._directory, prefix=TEMPORARY_PREFIX
            )
        for part, (offset, size, _) in zip(parts, blocks, strict=True):
            if os.pwrite(self._file.fileno(), part, offset) < size:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return piece

    def _allocate(self) -> int:
        with self._lock:
            self.used_bytes += _BLOCK_BYTES
            if self._free:
                return self._free.pop()
            self.file_bytes += _BLOCK_BYTES
            return self.file_bytes - _BLOCK_BYTES

    def take(self, offset: int, size: int, checksum: int) -> bytes:
        """Read a block and free it. Raises as ``DeferredPiece.read``."""
        assert self._file is not None, "the file is open while a block is in use"
        try:
            data = os.pread(self._file.fileno(), size, offset)
            if crc32c(data) != checksum:
                raise OSError(errno.EIO, "wrong checksum")
        except OSError as error:
            text = f"etcdserver: cannot read the temporary file of a large response: {error.strerror}"
            raise EtcdError(DATA_LOSS, text) from None
        finally:
            self.free([offset])
        return data

    def free(self, offsets: list[int]) -> None:
        """Give up blocks, and with the last one the file."""
        with self._lock:
            self._free.extend(offsets)
            self.used_bytes -= _BLOCK_BYTES * len(offsets)
            if self.used_bytes:
                return
            file, size = self._file, self.file_bytes
            self._file, self.file_bytes = None, 0
            self._free.clear()
        if size > _CLOSED_AT_ONCE_BYTES:
            with suppress(RuntimeError):  # no thread can start
                threading.Thread(target=_close, args=(file,), name="kvorum-spool", daemon=True).start()
                return
        _close(file)


def _close(file: IO[bytes] | None) -> None:
    if file is not None:
        with suppress(OSError):  # its data is not needed
            file.close()


@final
class _SpooledPiece:
    """A ``DeferredPiece``. Like bytes in memory, it is freed with its last reference."""

    __slots__ = ("_blocks", "_left", "_spool", "memory_bytes")

    def __init__(self, spool: Spool, blocks: list[tuple[int, int, int]], size: int) -> None:
        self._spool: Final = spool
        self._blocks: Final = blocks
        """The offset, size and checksum of each unread block, the next one last."""
        self._left = size
        self.memory_bytes: Final = _BLOCK_MEMORY_BYTES * len(blocks)

    def __len__(self) -> int:
        return self._left

    def read(self) -> bytes:
        data = self._spool.take(*self._blocks.pop())
        self._left -= len(data)
        return data

    def __del__(self) -> None:
        if self._blocks:
            self._spool.free([offset for offset, _, _ in self._blocks])
