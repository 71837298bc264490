"""The spool: an unnamed temporary file for the parts of responses that do not fit into memory.

A response is complete, in memory and in the spool, before its first byte is sent. So nothing that happens to
the store can change it, and nothing waits for its client. The file is never synced, so a response that is
read soon stays in the kernel's cache.

All responses share one file, because a file for each could use up the descriptors that the log needs. The
file consists of blocks, which are reused. It shrinks by moving its last blocks into free ones, because not
every file system can punch holes.

While the disk is nearly full or fails, blocks stay in memory instead, as far as the pool of responses has
room. A call whose room is taken by other responses gives up its blocks and waits (``NoRoomYetError``).
Two incomplete responses therefore cannot wait for each other.

A RangeStream is read completely before its first chunk is sent, too. So no compaction can end it. Its chunks
are blocks in memory while these and the pool ``responses`` take at most ``STREAM_MEMORY_SHARE`` of that
pool's limit.

Blocks stay in memory if the disk has less than twice its minimum free (``LOW_DISK_BYTES``, or a tenth of a
small disk), or if a write to the file has failed within the last minute. They may take three quarters of the
limit of the pool ``responses``, less what that pool holds. The response of a write stays in memory if the
disk is full or the spool has twice its limit, and then counts in that pool.

A gRPC client that stops reading keeps its space until the call ends or the space is needed. The member drops
the responses of reads, beginning with the one that has been idle for longest, in these cases:

- The client has taken nothing for ``STALLED_RESPONSE_SECONDS``, and another call lacks room, or the
  disk has less than twice the minimum above free.
- The disk has less than that minimum free. This also ends reads that make progress, if they use the file,
  because a full disk would stop the member.
- The responses that stay in memory instead of the file, together with the pool ``responses``, exceed the
  limit of that pool. This ends only those that are in memory because of the disk.

The spool serves ranges, RangeStream, transactions, ``prev_kv`` and the listings of leases, over gRPC, JSON
and WebSocket. A single key, a range of up to 64 keys and about a megabyte, and the current chunk of a
RangeStream are always sent from memory.
"""

import errno
import os
import tempfile
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import IO, Final, final

from crc32c import crc32c

from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.base.pieces import Keep, Piece
from kvorum.errors import DATA_LOSS, RESOURCE_EXHAUSTED, EtcdError
from kvorum.runtime.memory import MemoryBudget
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.system.disk_space import disk_space
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import Timers, next_period
from kvorum.storage.own_directory import is_replaced
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems

_BLOCK_BYTES: Final = 64 * 1024
_ALWAYS_KEPT_BYTES: Final = 64 * 1024
"""So much of each response stays in memory, however full the pool is."""
_SHORT_PIECE_BYTES: Final = 4096
"""Such a piece is not worth a block. A response has at most one for each operation."""
_BLOCK_MEMORY_BYTES: Final = 200
_CLOSED_AT_ONCE_BYTES: Final = 8 * 1024 * 1024
"""A larger file is closed in a thread, because the kernel takes long to free its pages."""
_SHRINK_STEP_BLOCKS: Final = 16
_REPORTED_SECONDS: Final = 60.0
_DISK_AVOIDED_SECONDS: Final = 60.0
_MEMORY_SHARE: Final = 0.75
"""How far blocks in memory may fill the pool of responses. The rest is for watch events and small calls."""
_DISK_IS_LOW: Final = "the member's disk is nearly full"
_BUSY_SECONDS: Final = 0.1
"""How often a spool that is in use looks at the disk, which writes can fill within a second."""
_IDLE_SECONDS: Final = 1.0


class NoRoomYetError(EtcdError):
    """A response will fit when others have been read. The call should begin again once ``may_retry()``."""

    def __init__(self, message: str, may_retry: Callable[[], bool]) -> None:
        super().__init__(RESOURCE_EXHAUSTED, message)
        self.may_retry: Final = may_retry


@final
@dataclass(slots=True, eq=False)
class _Block:
    offset: int
    size: int
    checksum: int
    data: bytes = b""
    """The contents of a block that is in memory. Its offset and checksum are 0."""


@final
@dataclass(slots=True, eq=False)
class _Response:
    """The unread blocks of a response. ``failure`` says why they were taken from it."""

    blocks: set[_Block] = field(default_factory=set)
    progress_at: float = 0.0
    failure: str = ""
    uses_file: bool = False
    uses_memory: bool = False
    avoids_disk: bool = False

    def check(self) -> None:
        if self.failure:
            raise EtcdError(RESOURCE_EXHAUSTED, f"etcdserver: {self.failure}")


@final
class Spool:
    """Decides where the pieces of responses wait for their clients.

    Invariant: each block below ``file_bytes`` is in ``_free``, or is in ``_used`` and in one response.
    """

    def __init__(
        self,
        directory: str,
        memory: MemoryBudget,
        database_bytes: Callable[[], int],
        log: Logger,
        clock: Callable[[], float],
    ) -> None:
        self._directory: Final = directory
        self._memory: Final = memory
        self._database_bytes: Final = database_bytes
        self._log: Final = log
        self._clock: Final = clock
        self._file: IO[bytes] | None = None
        self._free: Final[list[int]] = []
        self._used: Final[dict[int, _Block]] = {}
        self._reads: Final[dict[_Response, None]] = {}
        """The responses that have blocks and may lose them."""
        self._postponed: list[tuple[_Response, list[_Block]]] | None = None
        """While blocks move: what a garbage collection has freed meanwhile."""
        self._last_failure = "", 0.0
        self._avoid_disk_until = 0.0
        self._heap_end = b""
        """The chunk with the highest address since the last ``return_space``. glibc returns memory to the
        kernel only from the end of its heap, so the next stream can reuse the pages below this chunk. To get
        them from the kernel again would take a third of its time."""
        self._lock: Final = threading.RLock()  # a garbage collection can free a piece on any thread
        self.file_bytes = 0
        self.used_bytes = 0
        self.memory_bytes = 0
        """The blocks that are in memory, which ``used_bytes`` does not include."""
        self.reserved_bytes = 0
        """The expected responses of writes that are not applied yet."""

    @property
    def failure(self) -> str:
        """Why a call was recently delayed, refused or ended, or ""."""
        text, until = self._last_failure
        return text if self._clock() < until else ""

    def for_read(self, most_bytes: int | None = None) -> Keep:
        """Return what keeps the response of one read, of which ``most_bytes`` may stay in memory.

        It raises NoRoomYetError, or RESOURCE_EXHAUSTED if the response would not fit even alone.
        """
        return partial(
            self._keep, _Response(), limits.KEPT_RESPONSE_BYTES if most_bytes is None else most_bytes
        )

    def for_stream(self) -> Keep:
        """Do the same for a RangeStream, whose chunks no connection counts until they are sent."""
        return partial(self._keep_chunk, _Response())

    def _keep_chunk(self, response: _Response, data: bytes, size: int) -> Piece:
        is_tight = self._memory_used + len(data) > limits.STREAM_MEMORY_SHARE * self._memory.responses.limit
        if is_tight or size <= limits.KEPT_STREAM_BYTES or not self._is_within_limit(len(data)):
            return self._keep(response, limits.KEPT_STREAM_BYTES, data, size)
        response.check()
        response.progress_at = self._clock()
        self._reads[response] = None
        if len(data) > _SHORT_PIECE_BYTES:  # Python keeps small objects outside of the heap
            self._heap_end = max(self._heap_end or data, data, key=id)
        return self._store_in_memory(response, data, len(data))

    def _keep(self, response: _Response, most_bytes: int, data: bytes, size: int) -> Piece:
        response.check()
        response.progress_at = self._clock()
        if self._fits_memory(data, size, most_bytes):
            return data
        whole = max(size, len(response.blocks) * _BLOCK_BYTES + len(data))
        try:
            if cause := self._make_room(len(data), size):
                raise self._no_room(cause, size, whole)
            self._reads[response] = None
            if self._has_memory(len(data), size) and self._should_avoid_disk(len(data)):
                response.avoids_disk = True
                return self._store_in_memory(response, data, _BLOCK_BYTES)
            return self._store(response, data)
        except OSError as error:
            cause = str(error.strerror)
        # A quota may be exhausted. The member needs that space back, so the read begins again in memory.
        self._avoid_disk_until = self._clock() + _DISK_AVOIDED_SECONDS
        may_retry = partial(self._make_memory, size, cause) if size <= self._memory_limit else None
        raise self._refusal(cause, may_retry)

    def keep_for_write(self, data: bytes, size: int) -> Piece:
        """Keep a piece of the response to a log entry. It is too late to refuse, so this never fails."""
        if self._fits_memory(data, size, limits.KEPT_WRITE_RESPONSE_BYTES):
            return data
        try:
            while cause := self._lack_of_room_for_write(len(data)):
                if size <= self._memory_limit - self._memory_used:
                    return data
                if not self._end_a_read(limits.STALLED_RESPONSE_SECONDS, cause):
                    raise OSError(errno.ENOSPC, cause)
            return self._store(_Response(), data)
        except OSError as error:
            self._log.warn("kept the large response of a write in memory", error=error.strerror)
            return data

    def reserve(self, size: int) -> None:
        """Set space aside for the response to a write, before it is proposed. Raises as ``for_read``."""
        try:
            if cause := self._make_room(size, size):
                raise self._no_room(cause, size, size)
        except OSError as error:
            raise self._refusal(error.strerror) from None
        self.reserved_bytes += size

    def unreserve(self, size: int) -> None:
        self.reserved_bytes -= size

    def _no_room(self, cause: str, size: int, file_bytes: int) -> EtcdError:
        """Return the error for a response of at least ``size`` bytes, or ``file_bytes`` in whole blocks."""

        def fits_alone() -> bool:
            free, spare = self._disk_space(file_bytes)
            fits_disk = free + self.used_bytes - file_bytes >= max(spare, file_bytes)
            return file_bytes <= self._limit and (fits_disk or size <= self._memory_limit)

        def may_retry() -> bool:
            with suppress(OSError):  # the next attempt reports it
                more = size if size <= self._memory_limit else file_bytes
                return not fits_alone() or not self._make_room(more, size)
            return True

        return self._refusal(cause, may_retry if fits_alone() else None)

    def _refusal(self, cause: str | None, may_retry: Callable[[], bool] | None = None) -> EtcdError:
        cause = f"{cause} (unread responses hold {human_bytes(self.used_bytes + self.memory_bytes)})"
        outcome = "delayed a call" if may_retry else "refused a call"
        self._last_failure = f"{outcome}: {cause}", self._clock() + _REPORTED_SECONDS
        self._log.warn(f"{outcome} with a large response", error=cause, path=self._directory)
        message = f"etcdserver: no temporary space for a large response: {cause}"
        return NoRoomYetError(message, may_retry) if may_retry else EtcdError(RESOURCE_EXHAUSTED, message)

    def _fits_memory(self, data: bytes, size: int, most_bytes: int) -> bool:
        """Stay well below the limits at which a connection is closed, or its reads are refused."""
        if size <= _ALWAYS_KEPT_BYTES or len(data) <= _SHORT_PIECE_BYTES:
            return True
        responses = self._memory.responses
        used = responses.used + max(self._memory.partial_responses.used, size)
        room = min(responses.limit // 4 - self.memory_bytes, limits.MAX_UNSENT_BYTES // 2)
        return size <= most_bytes and used <= room

    @property
    def _limit(self) -> int:
        return max(limits.SPOOL_BYTES, limits.SPOOL_DATABASES * self._database_bytes())

    @property
    def _memory_limit(self) -> float:
        return _MEMORY_SHARE * self._memory.responses.limit

    @property
    def _memory_used(self) -> int:
        return self._memory.responses.used + self.memory_bytes

    def _has_memory(self, more: int, size: int) -> bool:
        """Return whether ``more`` bytes fit into memory, of a response that then has ``size``."""
        return max(size, self._memory_used + self.reserved_bytes + more) <= self._memory_limit

    def _has_disk(self, more: int) -> bool:
        more += self.reserved_bytes
        needed = self.used_bytes + more
        if needed <= self.file_bytes:
            return True
        free, spare = self._disk_space(more)
        return free - more >= max(spare, needed)

    def _should_avoid_disk(self, more: int) -> bool:
        """Return whether the disk fails, or is so full that a response in the file might soon be dropped."""
        if self._clock() < self._avoid_disk_until:
            return True
        free, spare = self._disk_space(more)
        more += self.reserved_bytes
        return free - more < max(2 * spare, self.used_bytes + more)

    def _make_memory(self, size: int, cause: str) -> bool:
        """End stalled reads until a response fits into memory. Returns whether it does."""
        while not self._has_memory(size, size):
            if not self._end_a_read(limits.STALLED_RESPONSE_SECONDS, cause, lambda read: read.uses_memory):
                return False
        return True

    def _make_room(self, more: int, size: int) -> str:
        """End stalled reads until ``more`` bytes fit. Returns why they still do not, or ""."""
        while cause := self._lack_of_room(more, size):
            if not self._end_a_read(limits.STALLED_RESPONSE_SECONDS, cause):
                break
        return cause

    def _is_within_limit(self, more: int) -> bool:
        return self.used_bytes + self.memory_bytes + self.reserved_bytes + more <= self._limit

    def _lack_of_room(self, more: int, size: int) -> str:
        if not self._is_within_limit(more):
            return f"unread responses would exceed {human_bytes(self._limit)}"
        if self._has_memory(more, size) or self._has_disk(more):
            return ""
        return f"{_DISK_IS_LOW}, and --memory-budget-bytes leaves no room for the response"

    def _lack_of_room_for_write(self, more: int) -> str:
        """Return why the file has no room for a committed write, which may have outgrown its estimate."""
        needed = self.used_bytes + more
        if needed > 2 * self._limit:
            return f"unread responses would exceed {human_bytes(self._limit)}"
        free, spare = self._disk_space(more)
        return _DISK_IS_LOW if needed > self.file_bytes and free - more < spare else ""

    def _folder(self) -> str:
        """Return the place for a new file. The keys of a deleted or replaced directory must stay readable."""
        is_usable = os.path.isdir(self._directory) and not is_replaced(self._directory)
        return self._directory if is_usable else tempfile.gettempdir()

    def _disk_space(self, more: int) -> tuple[int, float]:
        """Return the free bytes, with those in the file, and how many the member needs. Raises OSError.

        The first number may be too low if no decision about ``more`` further bytes depends on it.
        """
        enough = 2 * (limits.LOW_DISK_BYTES + self.used_bytes + self.reserved_bytes + more)
        with self._lock:
            file = self._file
            disk = disk_space(self._folder() if file is None else file.fileno(), enough)
        spare = min(limits.LOW_DISK_BYTES, limits.LOW_DISK_SHARE * disk.total)
        return disk.free + self.file_bytes - self.used_bytes, spare

    def _end_a_read(
        self, idle_seconds: float, cause: str, among: Callable[[_Response], bool] | None = None
    ) -> bool:
        """Free the read that has been idle for longest, if for ``idle_seconds``. Returns whether it did."""
        now = self._clock()
        read = min(filter(among, self._reads.copy()), key=lambda each: each.progress_at, default=None)
        if read is None or now - read.progress_at < idle_seconds:
            return False
        read.failure = (
            f"dropped a large response that was not read for {now - read.progress_at:.0f} s: {cause}"
        )
        self._last_failure = read.failure, now + _REPORTED_SECONDS
        self._log.warn("ended a read to free temporary space", error=read.failure)
        with self._lock:
            blocks, read.blocks = read.blocks, set()
            self._reads.pop(read, None)
            self._release(blocks)
        return True

    def return_space(self) -> bool:
        """Shrink the file by one step, or end a read if space runs low. Returns whether to continue.

        Raises:
            OSError: the disk fails. The responses are unchanged.
        """
        self._heap_end = b""
        if self._reads:
            free, spare = self._disk_space(0)
            if free < 2 * spare:
                idle_seconds = 0 if free < spare else limits.STALLED_RESPONSE_SECONDS
                self._end_a_read(idle_seconds, _DISK_IS_LOW, lambda read: read.uses_file)
            if self._memory_used > self._memory.responses.limit:
                self._end_a_read(0, "the memory for responses is full", lambda read: read.avoids_disk)
        self._close_if_empty()
        with self._lock:
            postponed = self._postponed = []
            try:
                return self._shrink()
            finally:
                self._postponed = None
                for response, blocks in postponed:
                    self.free(response, blocks)

    def _shrink(self) -> bool:
        if self._file is None or not self._free:
            return False
        handle = self._file.fileno()
        self._free.sort(reverse=True)
        for _ in range(min(_SHRINK_STEP_BLOCKS, len(self._free))):
            last = self.file_bytes - _BLOCK_BYTES
            if block := self._used.get(last):
                _write(handle, os.pread(handle, block.size, last), self._free[-1])
                block.offset = self._free.pop()
                self._used[block.offset] = self._used.pop(last)
            else:
                self._free.remove(last)
            self.file_bytes = last
        os.ftruncate(handle, self.file_bytes)
        return True

    def _store_in_memory(self, response: _Response, data: bytes, block_bytes: int) -> Piece:
        parts = [data[at : at + block_bytes] for at in range(0, len(data), block_bytes)]
        blocks = [_Block(0, len(part), 0, part) for part in parts]
        with self._lock:
            self.memory_bytes += len(data)
        response.uses_memory = True
        response.blocks.update(blocks)
        return _SpooledPiece(self, response, blocks[::-1], len(data))

    def _store(self, response: _Response, data: bytes) -> Piece:
        """Write data to free blocks. Raises OSError."""
        response.uses_file = True
        view = memoryview(data)
        parts = [view[at : at + _BLOCK_BYTES] for at in range(0, len(data), _BLOCK_BYTES)]
        offsets = self._allocate(len(parts))
        blocks = [_Block(at, len(part), crc32c(part)) for at, part in zip(offsets, parts, strict=True)]
        self._used.update({block.offset: block for block in blocks})
        response.blocks.update(blocks)
        piece = _SpooledPiece(self, response, blocks[::-1], len(data))  # which frees them after an error, too
        if self._file is None:
            self._file = tempfile.TemporaryFile(  # noqa: SIM115
                buffering=0, dir=self._folder(), prefix=TEMPORARY_PREFIX
            )
        if offsets and offsets[-1] - offsets[0] < len(data):  # the blocks are adjacent
            _write(self._file.fileno(), data, offsets[0])
        else:
            for part, offset in zip(parts, offsets, strict=True):
                _write(self._file.fileno(), part, offset)
        return piece

    def _allocate(self, count: int) -> list[int]:
        with self._lock:
            self.used_bytes += count * _BLOCK_BYTES
            offsets = sorted([self._free.pop() for _ in range(min(count, len(self._free)))])
            end = self.file_bytes
            self.file_bytes += (count - len(offsets)) * _BLOCK_BYTES
            return [*offsets, *range(end, self.file_bytes, _BLOCK_BYTES)]

    def take(self, response: _Response, blocks: list[_Block]) -> bytes:
        """Read and free a block in memory, or adjacent ones in the file. Raises as ``DeferredPiece.read``."""
        response.check()
        response.progress_at = self._clock()
        if data := blocks[0].data:
            self.free(response, blocks)
            return data
        assert self._file is not None, "the file is open while a block is in use"
        try:
            start = blocks[0].offset
            data = os.pread(self._file.fileno(), blocks[-1].offset + blocks[-1].size - start, start)
            view = memoryview(data)
            for block in blocks:
                at = block.offset - start
                if crc32c(view[at : at + block.size]) != block.checksum:
                    raise OSError(errno.EIO, "wrong checksum")
        except OSError as error:
            text = f"etcdserver: cannot read the temporary file of a large response: {error.strerror}"
            raise EtcdError(DATA_LOSS, text) from None
        finally:
            self.free(response, blocks)
        return data

    def free(self, response: _Response, blocks: list[_Block]) -> None:
        """Give up blocks, unless the response has lost them already."""
        with self._lock:
            if self._postponed is not None:
                self._postponed.append((response, blocks))
            elif not response.failure:
                response.blocks.difference_update(blocks)
                if not response.blocks:
                    self._reads.pop(response, None)
                self._release(blocks)
                self._close_if_empty()

    def _release(self, blocks: Iterable[_Block]) -> None:
        for block in blocks:
            if block.data:
                self.memory_bytes -= block.size
                block.data = b""
                continue
            del self._used[block.offset]
            self._free.append(block.offset)
            self.used_bytes -= _BLOCK_BYTES

    def _close_if_empty(self) -> None:
        with self._lock:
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


def _write(handle: int, data: bytes | memoryview, offset: int) -> None:
    if os.pwrite(handle, data, offset) < len(data):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _close(file: IO[bytes] | None) -> None:
    if file is not None:
        with suppress(OSError):  # its data is not needed
            file.close()


@final
class _SpooledPiece:
    """A ``DeferredPiece``. Like bytes in memory, it is freed with its last reference."""

    __slots__ = ("_blocks", "_left", "_response", "_spool", "memory_bytes")

    def __init__(self, spool: Spool, response: _Response, blocks: list[_Block], size: int) -> None:
        self._spool: Final = spool
        self._response: Final = response
        self._blocks: Final = blocks
        """The unread blocks, the next one last."""
        self._left = size
        self.memory_bytes: Final = _BLOCK_MEMORY_BYTES * len(blocks)

    def __len__(self) -> int:
        return self._left

    def read(self, wanted_bytes: int = 0) -> bytes:
        rest = self._blocks
        taken = [rest.pop()]
        while (
            rest
            and len(taken) * _BLOCK_BYTES < wanted_bytes
            and rest[-1].offset == taken[-1].offset + _BLOCK_BYTES
        ):
            taken.append(rest.pop())
        data = self._spool.take(self._response, taken)
        self._left -= len(data)
        return data

    def __del__(self) -> None:
        if self._blocks:
            self._spool.free(self._response, self._blocks)


async def keep_small(spool: Spool, timers: Timers, problems: Problems) -> None:
    """Return the space of a spool's file to the disk, and report its failures, until this is cancelled."""
    failure = ""
    problems.poll("response-space", lambda: spool.failure)
    problems.poll("response-space", lambda: failure)
    while True:
        await next_period(_BUSY_SECONDS if spool.file_bytes else _IDLE_SECONDS)
        try:
            while spool.return_space():
                await checkpoint(scheduler_of(timers).long, spool)
            failure = ""
        except OSError as error:
            failure = f"cannot shrink the temporary file: {error.strerror}"
