"""Writes a bbolt file from sorted records, from the leaves up.

Each bucket's records are sorted, so its leaves are filled one after another and never changed. Only the first
key of each page is kept in memory, for the branches above. bbolt's own code must also be able to write to the
file. Therefore a branch never has fewer than two children: when bbolt removes a page, it merges it with a
neighbour.
"""

from collections.abc import Iterable
from struct import Struct
from typing import BinaryIO, Final, final

from kvorum.storage.snapshot.bbolt_format import (
    BRANCH_ELEMENT,
    BRANCH_PAGE,
    BUCKET,
    BUCKET_ELEMENT,
    ELEMENT_BYTES,
    FREELIST_PAGE,
    LEAF_PAGE,
    MAX_COUNT,
    META_BYTES,
    PAGE_HEADER,
    PAGE_HEADER_BYTES,
    Meta,
    encode_meta,
)

_META_PAGES: Final = 2
_MIN_CHILDREN: Final = 2
_UNUSED_SHARE: Final = 16
"""A leaf continues in overflow pages until at most one in this many of its bytes is unused. Otherwise a value
of 2 kB would take a page of 4 kB. bbolt splits such a leaf when it changes it."""
_LEAF_HEADS: Final[dict[int, Struct]] = {}
"""Packers for the heads of ``n`` elements at once."""


@final
class BboltWriter:
    """Writes one file: call ``bucket`` for each bucket, then ``finish``.

    Args:
        file: an empty, seekable file opened for writing. The caller closes it.
        page_bytes: a power of two from 1024 to 65536.
    """

    def __init__(self, file: BinaryIO, page_bytes: int = 4096) -> None:
        self._file: Final = file
        self._page_bytes: Final = page_bytes
        self._next = _META_PAGES
        self._buckets: Final[dict[bytes, bytes]] = {}
        file.write(bytes(_META_PAGES * page_bytes))

    def bucket(self, name: bytes, records: Iterable[tuple[bytes, bytes]]) -> int:
        """Write a bucket; return its number of records.

        Records must be sorted by key, and keys must not be empty.

        Raises:
            OSError: the disk failed.
        """
        assert name not in self._buckets, "a bucket twice"
        pages: list[tuple[bytes, int]] = []
        count = 0
        parts: list[bytes] = []
        sizes: list[int] = []
        size = PAGE_HEADER_BYTES
        for key, value in records:
            key_size, value_size = len(key), len(value)
            need, unused = ELEMENT_BYTES + key_size + value_size, -size % self._page_bytes
            if need > unused and unused * _UNUSED_SHARE <= size + unused:
                pages.append((parts[0], self._leaf(parts, sizes, 0)))
                count += len(parts) >> 1
                parts, sizes = [], []
                size = PAGE_HEADER_BYTES
            size += need
            parts += (key, value)
            sizes += (key_size, value_size)
        if not parts:
            # an inline bucket, as bbolt creates empty ones
            self._buckets[name] = BUCKET.pack(0, 0) + PAGE_HEADER.pack(0, LEAF_PAGE, 0, 0)
            return 0
        pages.append((parts[0], self._leaf(parts, sizes, 0)))
        self._buckets[name] = BUCKET.pack(self._tree(pages), 0)
        return count + (len(parts) >> 1)

    def finish(self) -> int:
        """Write the root, the (empty) freelist and the metas; return the size of the file in bytes.

        Raises:
            OSError: the disk failed.
        """
        parts: list[bytes] = []
        for name in sorted(self._buckets):
            parts += (name, self._buckets[name])
        root = self._leaf(parts, [len(part) for part in parts], BUCKET_ELEMENT)
        freelist = self._write(FREELIST_PAGE, 0, b"")
        size = self._next * self._page_bytes
        for page, txn_id in enumerate((2, 1)):
            meta = encode_meta(page, Meta(self._page_bytes, root, freelist, self._next, txn_id))
            assert len(meta) == META_BYTES
            self._file.seek(page * self._page_bytes)
            self._file.write(meta)
        self._file.flush()
        return size

    def _leaf(self, parts: list[bytes], sizes: list[int], flags: int) -> int:
        """Write a leaf from alternating keys and values; return its page number."""
        count = len(parts) >> 1
        head: list[int] = []
        pos = count * ELEMENT_BYTES
        for at in range(0, len(sizes), 2):
            key_size, value_size = sizes[at], sizes[at + 1]
            head += (flags, pos, key_size, value_size)
            pos += key_size + value_size - ELEMENT_BYTES
        packer = _LEAF_HEADS.get(count)
        if packer is None:
            packer = _LEAF_HEADS[count] = Struct(f"<{4 * count}I")
        return self._write(LEAF_PAGE, count, packer.pack(*head) + b"".join(parts))

    def _tree(self, pages: list[tuple[bytes, int]]) -> int:
        """Write the branches above the pages, level by level; return the root's page number."""
        while len(pages) > 1:
            pages = [(group[0][0], self._branch(group)) for group in self._groups(pages)]
        return pages[0][1]

    def _groups(self, children: list[tuple[bytes, int]]) -> list[list[tuple[bytes, int]]]:
        """Group children into branches: as many as fit, but at least two."""
        groups: list[list[tuple[bytes, int]]] = [[]]
        size = PAGE_HEADER_BYTES
        for child in children:
            need = ELEMENT_BYTES + len(child[0])
            size += need
            if size > self._page_bytes and len(groups[-1]) >= _MIN_CHILDREN:
                groups.append([])
                size = PAGE_HEADER_BYTES + need
            groups[-1].append(child)
        if len(groups) > 1 and len(groups[-1]) < _MIN_CHILDREN:
            last, before = groups[-1], groups[-2]
            if len(before) > _MIN_CHILDREN:
                last.insert(0, before.pop())
            else:
                before += groups.pop()
        return groups

    def _branch(self, children: list[tuple[bytes, int]]) -> int:
        head = []
        pos = len(children) * ELEMENT_BYTES
        for key, page in children:
            head.append(BRANCH_ELEMENT.pack(pos, len(key), page))
            pos += len(key) - ELEMENT_BYTES
        return self._write(BRANCH_PAGE, len(children), b"".join((*head, *(key for key, _ in children))))

    def _write(self, flags: int, count: int, content: bytes) -> int:
        """Write a page, with overflow pages if needed; return its number."""
        assert count <= MAX_COUNT, "a page is too small for so many elements"
        page = self._next
        size = PAGE_HEADER_BYTES + len(content)
        span = -(-size // self._page_bytes)
        self._next += span
        header = PAGE_HEADER.pack(page, flags, count, span - 1)
        self._file.write(b"".join((header, content, bytes(span * self._page_bytes - size))))
        return page
