"""The keys that were recently created, or deleted, in the order of their revisions.

The number of keys in a range at an old revision is their number now, less the creations since, plus the
deletions since. Each page of a paginated list needs this count. An entry takes 20 bytes, because it usually
shares its key with the index. A compaction removes the entries that no read can need.
"""

from bisect import bisect_left
from typing import Final, final

from kvorum.storage.mvcc.revision import REVISION_BYTES
from kvorum.storage.mvcc.revision_list import offset_in

_LOG_BYTES: Final = 8 * 1024 * 1024
"""The size of a log if it shares no key. A count from before its oldest entry visits each key instead."""
_ENTRY_BYTES: Final = 64
"""The size of such an entry without the bytes of its key."""
_PARTS: Final = 256


@final
class KeyLog:
    """Keys with ascending packed revisions. Invariant: no entry after ``_forgotten`` is missing."""

    __slots__ = ("_forgotten", "_keys", "_most_bytes", "_parts", "_parts_bytes", "_revisions", "_size")

    def __init__(self, most_bytes: int = _LOG_BYTES) -> None:
        self._most_bytes: Final = most_bytes
        self._parts: Final[list[tuple[bytes, tuple[bytes, ...], int]]] = []
        """The concatenated revisions, the keys and the size of each full part."""
        self._parts_bytes = 0
        self._revisions: Final[list[bytes]] = []
        self._keys: Final[list[bytes]] = []
        self._size = 0
        self._forgotten = b""

    def add(self, key: bytes, revision: bytes) -> None:
        self._keys.append(key)
        self._revisions.append(revision)
        self._size += len(key) + _ENTRY_BYTES
        if self._size * _PARTS >= self._most_bytes:
            self._end_part()

    def _end_part(self) -> None:
        self._parts.append((b"".join(self._revisions), tuple(self._keys), self._size))
        self._parts_bytes += self._size
        self._revisions.clear()
        self._keys.clear()
        self._size = 0
        while self._parts_bytes > self._most_bytes:
            self._forget_part()

    def _forget_part(self) -> None:
        revisions, _, size = self._parts.pop(0)
        self._parts_bytes -= size
        self._forgotten = max(self._forgotten, revisions[-REVISION_BYTES:])

    def forget_before(self, bound: bytes) -> None:
        if self._revisions and self._revisions[-1] < bound:
            self._end_part()
        while self._parts and self._parts[0][0][-REVISION_BYTES:] < bound:
            self._forget_part()

    def clear(self) -> None:
        """Remove all entries. Their revisions may be used again."""
        self.forget_before(b"\xff")

    def since(self, bound: bytes) -> list[tuple[bytes, ...]] | None:
        """Return the keys from the bound on, in groups that never change. None if some are forgotten."""
        if bound <= self._forgotten:
            return None
        groups = [tuple(self._keys[bisect_left(self._revisions, bound) :])]
        for revisions, keys, _ in reversed(self._parts):
            if revisions < bound:
                groups.append(keys[offset_in(revisions, bound) // REVISION_BYTES :])
                break
            groups.append(keys)
        return groups


def count_within(keys: tuple[bytes, ...], start: bytes, end: bytes | None) -> int:
    return len([key for key in keys if key >= start and (end is None or key < end)])
