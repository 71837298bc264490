"""Full snapshots in the archive: their upload, their download, and the removal of what has expired."""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import IO, Final, NamedTuple, TypeVar

from kvorum.archive import names
from kvorum.archive.errors import ArchiveError
from kvorum.archive.files import HistoryFiles
from kvorum.archive.names import FullSnapshot, Position
from kvorum.base import limits
from kvorum.raft.codec import decode_conf_state, encode_conf_state
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.server.snapshots.transfer import ExportedSnapshot
from kvorum.storage.snapshot.schema import SnapshotPosition

T = TypeVar("T")

_BLOCK_ATTEMPTS: Final = 3
_RETRY_SECONDS: Final = 2.0


class Description(NamedTuple):
    """The body of a snapshot's last file."""

    blocks: int
    size: int
    v2_bytes: int
    entry: int
    term: int
    conf_state: str

    @property
    def position(self) -> SnapshotPosition:
        """The log position of the database."""
        return SnapshotPosition(self.entry, self.term, decode_conf_state(bytes.fromhex(self.conf_state)))


async def beside_loop(call: Callable[[], T]) -> T:
    """Run a call to the store. A store that hangs holds only this thread, and not the end of the program."""
    return await in_own_thread(call, "kvorum-archive", daemon=True)


async def upload(files: HistoryFiles, exported: ExportedSnapshot, position: Position) -> int:
    """Write a snapshot, one block at a time. Returns the size of its files. Raises ArchiveError."""
    snapshot = FullSnapshot(position, secrets.token_hex(4))
    count = size = 0
    try:
        async for pieces in _blocks(exported):
            count += 1
            size += await _write_block(partial(files.write, snapshot.block(count - 1), pieces))
    except ArchiveError:
        with suppress(ArchiveError):  # otherwise each attempt would leave less room in a full store
            await beside_loop(partial(files.delete, [snapshot.block(number) for number in range(count)]))
        raise
    v2_bytes, metadata = len(exported.snapshot.data), exported.snapshot.metadata
    conf_state = encode_conf_state(metadata.conf_state).hex()
    described = Description(
        count, v2_bytes + exported.size, v2_bytes, metadata.index, metadata.term, conf_state
    )
    body = json.dumps(described._asdict()).encode()
    return size + await _write_block(partial(files.write, snapshot.name, [body]))


async def _blocks(exported: ExportedSnapshot) -> AsyncIterator[list[bytes]]:
    v2 = exported.snapshot.data
    for at in range(0, len(v2), limits.ARCHIVE_FILE_BYTES):
        yield [v2[at : at + limits.ARCHIVE_FILE_BYTES]]
    pieces, size = [], 0
    async for piece in exported.pieces():
        pieces.append(piece)
        size += len(piece)
        if size >= limits.ARCHIVE_FILE_BYTES:
            yield pieces
            pieces, size = [], 0
        await asyncio.sleep(0)  # the pieces come from a file, and never wait
    if pieces:
        yield pieces


async def _write_block(write: Callable[[], int]) -> int:
    for _ in range(_BLOCK_ATTEMPTS - 1):
        with suppress(ArchiveError):
            return await beside_loop(write)
        await asyncio.sleep(_RETRY_SECONDS)
    return await beside_loop(write)


def describe(files: HistoryFiles, snapshot: FullSnapshot) -> Description:
    """Read the description of a snapshot. Raises ArchiveError."""
    return Description(**json.loads(files.read(snapshot.name)))


def download(
    files: HistoryFiles,
    snapshot: FullSnapshot,
    described: Description,
    out: IO[bytes],
    count: Callable[[int], None],
) -> bytes:
    """Write a snapshot's bbolt file, and return its v2 tree. Raises ArchiveError and OSError."""
    v2 = bytearray()
    for number in range(described.blocks):
        block = files.read(snapshot.block(number))
        (v2.extend if len(v2) < described.v2_bytes else out.write)(block)
        count(len(block))
    out.flush()
    return bytes(v2)


def oldest_needed(snapshots: Sequence[FullSnapshot], cutoff_ms: int) -> FullSnapshot | None:
    """Return the snapshot that the moment ``cutoff_ms`` needs, if there are older ones to remove."""
    before = [snapshot for snapshot in snapshots if snapshot.position.time_ms <= cutoff_ms]
    is_last = before and before[-1].position.mark.entry > before[0].position.mark.entry
    return before[-1] if is_last else None


def remove_before(files: HistoryFiles, kept: FullSnapshot) -> int:
    """Delete what only moments before a snapshot need. Returns the number of files. Raises ArchiveError.

    Descriptions go first, so that an interruption leaves no snapshot without its data.
    """
    expired = names.ending_before(files.names(), kept.position.mark.entry)
    files.delete([name for name in expired if name.startswith(names.SNAPSHOTS)])
    files.delete([name for name in expired if not name.startswith(names.SNAPSHOTS)])
    return len(expired)
