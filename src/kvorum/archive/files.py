"""The contents of the archive's files.

    file         "kvorum-archive 1\\n" | body, as a zlib stream | SHA-256 of the file's name and all before
    changes      batches of log entries (``batches.py``)
    description  JSON: the number of blocks, the size of the v2 tree, and the log position
    blocks       together: the v2 tree as etcd's JSON, then the database as etcd's bbolt file

The checksum keeps its form in later formats, so that a reader can tell a newer file from a damaged one.
"""

import hashlib
import zlib
from collections.abc import Sequence
from typing import Final, final

from kvorum.archive.errors import ArchiveError, DamagedError
from kvorum.archive.stores import ArchiveStore

FORMAT_VERSION: Final = 1
_FIRST_LINE: Final = b"kvorum-archive %d\n" % FORMAT_VERSION
_DIGEST_BYTES: Final = 32
_SAMPLE_BYTES: Final = 64 * 1024
"""A body is compressed if this much of it shrinks to half. Random bytes would take zlib the most time."""


@final
class HistoryFiles:
    """The files of one history. All methods block, and raise ArchiveError."""

    def __init__(self, store: ArchiveStore, name: str) -> None:
        self.name: Final = name
        self.url: Final = f"{store.url}/{name}"
        self._store: Final = store

    def write(self, name: str, pieces: Sequence[bytes]) -> int:
        """Write a file with these pieces as its body. Returns its size."""
        body = b"".join(pieces)
        sample = body[len(body) // 2 :][:_SAMPLE_BYTES]
        packed = zlib.compress(body, 1 if 2 * len(zlib.compress(sample, 1)) < len(sample) else 0)
        digest = hashlib.sha256(name.encode() + _FIRST_LINE)
        digest.update(packed)
        data = b"".join((_FIRST_LINE, packed, digest.digest()))
        self._store.put(f"{self.name}/{name}", data)
        return len(data)

    def read(self, name: str) -> bytes:
        """Return the body of a file."""
        data = self._store.get(f"{self.name}/{name}")
        if data is None:
            raise DamagedError(name, "is missing")
        content, digest = memoryview(data)[:-_DIGEST_BYTES], hashlib.sha256(name.encode())
        digest.update(content)
        if digest.digest() != data[-_DIGEST_BYTES:]:
            raise DamagedError(name, "is damaged: its checksum is wrong")
        if not data.startswith(_FIRST_LINE):
            raise ArchiveError(f"{name} has a later format than {FORMAT_VERSION}: use a newer release")
        return zlib.decompress(content[len(_FIRST_LINE) :])

    def names(self, start: str = "") -> list[str]:
        """Return the names that sort after ``start``."""
        return self._store.names(self.name, start)

    def delete(self, names: Sequence[str]) -> None:
        """Delete files, also if they do not exist."""
        self._store.delete([f"{self.name}/{name}" for name in names])
