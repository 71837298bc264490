"""The contents of the archive's files.

    file         "kvorum-archive 1\\n" | body, as a zlib stream | SHA-256 of the file's name and all before
    encrypted    "kvorum-archive 2\\n" | the recipients, with spaces between them and "\\n" after them
                 | the zlib stream, as an age file | SHA-256 as above
    changes      batches of log entries (``batches.py``)
    clock step   nothing; up to release 0.2.0, the milliseconds back and those forward, as decimal numbers
    description  JSON: the number of blocks, the size of the v2 tree, and the log position
    blocks       together: the v2 tree as etcd's JSON, then the database as etcd's bbolt file

The checksum keeps its form in later formats, so that a reader can tell a newer file from a damaged one.
It covers the encrypted bytes, and descriptions are never encrypted, because they have no data of clients.
So a reader without a secret key still finds each damaged or missing file.
"""

import hashlib
import re
import zlib
from collections.abc import Sequence
from typing import Final, final

from kvorum.features.archive.encryption import Identities, Recipients
from kvorum.features.archive.errors import ArchiveError, DamagedError
from kvorum.features.archive.names import SNAPSHOTS
from kvorum.features.archive.stores import ArchiveStore

FORMAT_VERSION: Final = 2
_PLAIN_LINE: Final = b"kvorum-archive 1\n"
_ENCRYPTED_LINE: Final = b"kvorum-archive 2\n"
_RECIPIENTS: Final = re.compile(rb"[0-9a-z][0-9a-z ]*\n")
_DIGEST_BYTES: Final = 32
_SAMPLE_BYTES: Final = 64 * 1024
"""A body is compressed if this much of it shrinks to half. Random bytes would take zlib the most time."""


@final
class TimelineFiles:
    """The files of one timeline. All methods block, and raise ArchiveError.

    A member with ``recipients`` encrypts what it writes, and a tool needs ``identities`` to read that.
    """

    def __init__(
        self,
        store: ArchiveStore,
        name: str,
        *,
        recipients: Recipients | None = None,
        identities: Identities | None = None,
    ) -> None:
        self.name: Final = name
        self.url: Final = f"{store.url}/{name}"
        self.identities: Final = identities or Identities()
        self._store: Final = store
        self._recipients: Final = recipients

    def write(self, name: str, pieces: Sequence[bytes]) -> int:
        """Write a file with these pieces as its body. Returns its size."""
        body = b"".join(pieces)
        sample = body[len(body) // 2 :][:_SAMPLE_BYTES]
        head = _PLAIN_LINE
        packed = zlib.compress(body, 1 if 2 * len(zlib.compress(sample, 1)) < len(sample) else 0)
        if self._recipients is not None and not name.startswith(SNAPSHOTS):
            head = _ENCRYPTED_LINE + " ".join(self._recipients.public_keys).encode() + b"\n"
            packed = self._recipients.encrypt(packed)
        digest = hashlib.sha256(name.encode() + head)
        digest.update(packed)
        data = b"".join((head, packed, digest.digest()))
        self._store.put(f"{self.name}/{name}", data)
        return len(data)

    def read(self, name: str) -> bytes:
        """Return the body of a file. Raises EncryptedError only if the file's checksum is right."""
        return self._body(name, *self._fetch(name))

    def check(self, name: str) -> tuple[str, ...]:
        """Check a file's checksum, and its body if that can be read. Returns the recipients of the file."""
        public_keys, packed = self._fetch(name)
        if not public_keys or self.identities.can_decrypt(public_keys):
            self._body(name, public_keys, packed)
        return public_keys

    def recipients_of(self, name: str) -> tuple[str, ...]:
        return self._fetch(name)[0]

    def _fetch(self, name: str) -> tuple[tuple[str, ...], bytes]:
        data = self._store.get(f"{self.name}/{name}")
        if data is None:
            raise DamagedError(name, "is missing")
        digest = hashlib.sha256(name.encode())
        digest.update(memoryview(data)[:-_DIGEST_BYTES])
        if digest.digest() != data[-_DIGEST_BYTES:]:
            raise DamagedError(name, "is damaged: its checksum is wrong")
        if data.startswith(_PLAIN_LINE):
            return (), data[len(_PLAIN_LINE) : -_DIGEST_BYTES]
        if not data.startswith(_ENCRYPTED_LINE):
            raise ArchiveError(f"{name} has a later format than {FORMAT_VERSION}: use a newer release")
        found = _RECIPIENTS.match(data, len(_ENCRYPTED_LINE))
        if found is None:
            raise DamagedError(name, "is damaged: it names no recipients")
        return tuple(found[0].decode().split()), data[found.end() : -_DIGEST_BYTES]

    def _body(self, name: str, public_keys: Sequence[str], packed: bytes) -> bytes:
        return zlib.decompress(self.identities.decrypt(name, public_keys, packed) if public_keys else packed)

    def names(self, start: str = "") -> list[str]:
        """Return the names that sort after ``start``."""
        return self._store.names(self.name, start)

    def delete(self, names: Sequence[str]) -> None:
        """Delete files, also if they do not exist."""
        self._store.delete([f"{self.name}/{name}" for name in names])
