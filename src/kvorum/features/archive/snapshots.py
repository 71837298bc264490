"""Full snapshots in the archive: their upload, their download, and the removal of what has expired."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import partial
from typing import IO, Final, NamedTuple

from kvorum.features.archive import names
from kvorum.features.archive.errors import ArchiveError, DamagedError, StoreUnavailableError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import FullSnapshot
from kvorum.features.archive.surroundings import RunInThread
from kvorum.raft.codec import decode_conf_state, encode_conf_state
from kvorum.server.snapshots.transfer import ExportedSnapshot
from kvorum.storage.snapshot.schema import SnapshotPosition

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


async def upload(
    files: TimelineFiles,
    exported: ExportedSnapshot,
    snapshot: FullSnapshot,
    run_in_thread: RunInThread,
    block_bytes: int,
) -> int:
    """Write a snapshot, one block at a time. Returns the size of its files. Raises ArchiveError."""
    assert not exported.is_direct, "a restore reads only bbolt files"
    count = size = 0
    try:
        async for pieces in _blocks(exported, block_bytes):
            count += 1
            size += await _write_block(run_in_thread, partial(files.write, snapshot.block(count - 1), pieces))
    except ArchiveError:
        with suppress(ArchiveError):  # otherwise each attempt would leave less room in a full store
            await run_in_thread(partial(files.delete, [snapshot.block(number) for number in range(count)]))
        raise
    v2_bytes, metadata = len(exported.snapshot.data), exported.snapshot.metadata
    conf_state = encode_conf_state(metadata.conf_state).hex()
    described = Description(
        count, v2_bytes + exported.size, v2_bytes, metadata.index, metadata.term, conf_state
    )
    body = json.dumps(described._asdict()).encode()
    return size + await _write_block(run_in_thread, partial(files.write, snapshot.name, [body]))


async def _blocks(exported: ExportedSnapshot, block_bytes: int) -> AsyncIterator[list[bytes]]:
    v2 = exported.snapshot.data
    for at in range(0, len(v2), block_bytes):
        yield [v2[at : at + block_bytes]]
    pieces, size = [], 0
    async for piece in exported.pieces():
        pieces.append(piece)
        size += len(piece)
        if size >= block_bytes:
            yield pieces
            pieces, size = [], 0
        await asyncio.sleep(0)  # the pieces come from a file, and never wait
    if pieces:
        yield pieces


async def _write_block(run_in_thread: RunInThread, write: Callable[[], int]) -> int:
    for _ in range(_BLOCK_ATTEMPTS - 1):
        with suppress(ArchiveError):
            return await run_in_thread(write)
        await asyncio.sleep(_RETRY_SECONDS)
    return await run_in_thread(write)


def describe(files: TimelineFiles, snapshot: FullSnapshot) -> Description:
    """Read the description of a snapshot. Raises ArchiveError."""
    return Description(**json.loads(files.read(snapshot.name)))


def download(
    files: TimelineFiles,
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


def check(files: TimelineFiles, snapshot: FullSnapshot) -> None:
    """Read a snapshot's files, if the store permits that. It needs no secret key.

    Raises:
        DamagedError: a file is missing or damaged.
        StoreUnavailableError: the store cannot tell at present.
    """
    try:
        for number in range(describe(files, snapshot).blocks):
            files.check(snapshot.block(number))
    except DamagedError, StoreUnavailableError:
        raise
    except ArchiveError:
        pass  # a member may have only the permissions to list, write and delete


def remove_before(files: TimelineFiles, kept: FullSnapshot) -> int:
    """Delete what only moments before a snapshot need. Returns the number of files. Raises ArchiveError.

    Descriptions go first, so that an interruption leaves no snapshot without its data.
    """
    expired = names.ending_before(files.names(), kept.position.mark.entry)
    assert kept.name not in expired, "the kept snapshot stays"
    files.delete([name for name in expired if name.startswith(names.SNAPSHOTS)])
    files.delete([name for name in expired if not name.startswith(names.SNAPSHOTS)])
    return len(expired)
