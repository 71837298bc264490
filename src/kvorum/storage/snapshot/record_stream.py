"""The direct form of a snapshot: the records of a Kvorum database, as one member streams them to another.

The stream has the same tables as a bbolt file (``schema.BUCKETS``), with Kvorum's own keys and values.
It is written and read in one pass. It does not depend on a machine's byte order or page size.

    stream   size of the sender's database u64 | for each table: its blocks, then a head of zeros
    block    head: number of keys and values u32, size of the rest u64
             rest: the size of each key and value u32, then the keys and values in turn

Numbers are little-endian. A CRC-32C follows the size of the database, each head and each rest. It covers
everything before it, the names of the tables, the name of the form, and the snapshot in Raft's message. So
the reader finds a damaged, missing or repeated part before it uses that part.
"""

import struct
from collections.abc import Iterator
from itertools import accumulate, chain, pairwise
from typing import BinaryIO, Final, final

from crc32c import crc32c

from kvorum.raft.codec import encode_conf_state
from kvorum.storage.mvcc.backend import take_batch
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.snapshot.schema import BUCKETS, SnapshotPosition

DIRECT_FORM: Final = "records-1-format-4"
"""The name of this form. Raise its first number with each change of the stream or of its tables.

The stream has no checksums of single records, so it is the same for the storage formats 4 and 5."""

_BLOCK_RECORDS: Final = 8192
_SIZE: Final = struct.Struct("<Q")
_HEAD: Final = struct.Struct("<IQ")
_CRC: Final = struct.Struct("<I")


class RecordStreamError(Exception):
    """The stream is damaged or incomplete; the message has one line."""


def _first_crc(position: SnapshotPosition, v2: bytes) -> int:
    described = f"{DIRECT_FORM} {position.index} {position.term} ".encode()
    return crc32c(v2, crc32c(described + encode_conf_state(position.conf_state)))


def write_records(
    view: CommittedReader, file: BinaryIO, size_bytes: int, position: SnapshotPosition, v2: bytes
) -> None:
    """Write the stream of a database of this size. ``position`` and ``v2`` are those of Raft's message.

    Raises OSError.
    """
    crc = _first_crc(position, v2)

    def write(data: bytes) -> None:
        nonlocal crc
        crc = crc32c(data, crc)
        file.write(data)
        file.write(_CRC.pack(crc))

    write(_SIZE.pack(size_bytes))
    for table in BUCKETS:
        crc = crc32c(table, crc)
        records = view.records(table)
        while parts := list(chain.from_iterable(take_batch(records, _BLOCK_RECORDS)[0])):
            rest = b"".join((struct.pack(f"<{len(parts)}I", *map(len, parts)), *parts))
            write(_HEAD.pack(len(parts), len(rest)))
            write(rest)
        write(_HEAD.pack(0, 0))


@final
class RecordReader:
    """Reads a stream. ``position`` and ``v2`` are those of Raft's message.

    Raises:
        RecordStreamError, OSError: here, and during each iteration.
    """

    def __init__(self, file: BinaryIO, position: SnapshotPosition, v2: bytes) -> None:
        self._file: Final = file
        self._crc = _first_crc(position, v2)
        self.size_bytes: Final[int] = _SIZE.unpack(self._read(_SIZE.size))[0]

    def tables(self) -> Iterator[tuple[bytes, Iterator[tuple[bytes, bytes]]]]:
        """Yield the name and the records of each table. Read all its records before the next table."""
        for table in BUCKETS:
            self._crc = crc32c(table, self._crc)
            yield table, chain.from_iterable(self._blocks())
        if self._file.read(1):
            raise RecordStreamError("more data follows the last table")

    def _blocks(self) -> Iterator[Iterator[tuple[bytes, bytes]]]:
        while True:
            count, size = _HEAD.unpack(self._read(_HEAD.size))
            if not count:
                return
            rest = self._read(size)
            sizes = struct.unpack_from(f"<{count}I", rest) if 4 * count <= size else ()
            ends = list(accumulate(sizes, initial=4 * count))
            if count & 1 or ends[-1] != size:
                raise RecordStreamError("the sizes of the records differ from that of their block")
            parts = [rest[start:end] for start, end in pairwise(ends)]
            yield zip(parts[::2], parts[1::2], strict=True)

    def _read(self, size: int) -> bytes:
        data, check = self._file.read(size), self._file.read(_CRC.size)
        if len(check) < _CRC.size:
            raise RecordStreamError("the stream of records is incomplete")
        self._crc = crc32c(data, self._crc)
        if check != _CRC.pack(self._crc):
            raise RecordStreamError("the stream of records has a wrong checksum")
        return data
