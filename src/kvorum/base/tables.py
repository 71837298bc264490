"""The interface of the backend's tables, for packages that store records without importing ``mvcc``.

``MemoryTables`` has the same interface, and keeps the records in memory.
"""

from collections.abc import Iterator
from hashlib import sha256
from typing import Final, Protocol, final

_MAX_KEY_BYTES: Final = 511

V2_TABLE_PREFIX: Final = b"v2"
"""The names of the v2 tree's tables begin with this."""
CLUSTER_TABLE: Final = b"cluster"
V2_MEMBERS_KEY: Final = b"kvorumV2Members"
"""A key of the cluster's table that only Kvorum has (``cluster/membership.py``: ``publishes_by_v2``)."""
RETURNING_KEY: Final = b"kvorumReturning"
"""Another such key (``Cluster.returning``). It exists only after an automatic removal."""


def key_of_name(name: bytes) -> bytes:
    """Return the key of a record with this name: the name, or the start of a long name and its hash."""
    if len(name) < _MAX_KEY_BYTES:
        return name
    hashed = sha256(name).digest()
    return name[: _MAX_KEY_BYTES - len(hashed)] + hashed


def is_whole_name(key: bytes) -> bool:
    """Return whether a key from ``key_of_name`` is the name itself."""
    return len(key) < _MAX_KEY_BYTES


class BackendTable(Protocol):
    """A named table of the backend, read and written in the open transaction."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None if the key is missing."""

    def put(self, key: bytes, value: bytes, is_adjacent: bool = False) -> None:
        """Set the value of a key, which must have 1 to 511 bytes.

        ``is_adjacent``: the key is that of the last put, or the next one. Such puts share their pages.
        """

    def delete(self, key: bytes) -> bool:
        """Remove a key; return False if it did not exist."""

    def iterate(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield all records in the order of keys."""


class BackendTables(Protocol):
    def table(self, name: bytes) -> BackendTable:
        """Return the table with this name; create it if it does not exist."""


@final
class MemoryTable:
    """A table in a dictionary, with LMDB's limit for keys."""

    def __init__(self) -> None:
        self.records: Final[dict[bytes, bytes]] = {}

    def get(self, key: bytes) -> bytes | None:
        assert 0 < len(key) <= _MAX_KEY_BYTES, "LMDB rejects this key"
        return self.records.get(key)

    def put(self, key: bytes, value: bytes, is_adjacent: bool = False) -> None:
        assert 0 < len(key) <= _MAX_KEY_BYTES, "LMDB rejects this key"
        self.records[key] = value

    def delete(self, key: bytes) -> bool:
        assert 0 < len(key) <= _MAX_KEY_BYTES, "LMDB rejects this key"
        return self.records.pop(key, None) is not None

    def iterate(self) -> Iterator[tuple[bytes, bytes]]:
        return iter(sorted(self.records.items()))


@final
class MemoryTables:
    def __init__(self) -> None:
        self.tables: Final[dict[bytes, MemoryTable]] = {}

    def table(self, name: bytes) -> MemoryTable:
        return self.tables.setdefault(name, MemoryTable())

    def records(self, table: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of a table in order."""
        return self.table(table).iterate()
