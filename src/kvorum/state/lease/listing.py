"""Lists the keys of a lease in steps, as they were at the start. A copy of a million keys takes 0.1 s."""

from collections.abc import Iterator
from typing import Final, final

from kvorum.base.keyset import KeySet, count_fitting

_PAGE_BYTES: Final = 512 * 1024
"""The most bytes that a page takes from the attached keys, and from the removed ones. Each key is compared
several times, and a megabyte takes 0.1 ms."""


def _page_limit(keys: list[bytes], limit: int) -> int:
    """Return how many of the keys fit into a page, at least one; ``limit`` if all of them do."""
    fitting = count_fitting(keys, _PAGE_BYTES)
    return fitting if fitting < len(keys) else limit


@final
class KeyListing:
    """A running listing of ``keys``. The lessor reports each change of that set."""

    def __init__(self, keys: KeySet) -> None:
        self.keys: Final = keys
        self._left = len(keys)
        self._position = b""
        """All keys before this one are listed."""
        self._added: Final = KeySet()
        self._removed: Final = KeySet()

    def note_change(self, key: bytes, *, is_added: bool) -> None:
        if key < self._position:
            return
        same, opposite = (self._added, self._removed) if is_added else (self._removed, self._added)
        if key in opposite:
            opposite.remove(key)
        else:
            same.add(key)

    def pages(self, limit: int) -> Iterator[list[bytes]]:
        """Yield the keys in order, at most ``limit`` at a time. A page may be empty."""
        while self._left:
            page = self.keys.page(self._position, None, limit)
            removed = self._removed.page(self._position, None, limit)
            count = min(_page_limit(page, limit), _page_limit(removed, limit))
            page = sorted(page[:count] + removed[:count])[:count] if removed else page[:count]
            self._position = page[-1] + b"\0"
            if self._added:
                page = [key for key in page if key not in self._added]
            self._left -= len(page)
            yield page
