"""Writes a bbolt file from sorted records, from the leaves up.

Each bucket's records are sorted, so its leaves are filled one after another and never changed. Only the first
key of each page is kept in memory, for the branches above. bbolt's own code must also be able to write to the
file. Therefore a branch never has fewer than two children: when bbolt removes a page, it merges it with a
neighbour.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from struct import Struct
from typing import BinaryIO, Final, final

from kvorum.base.steps import Steps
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
_UNUSED_SHARE: Final = 64
"""A leaf continues in overflow pages until at most one in this many of its bytes is unused. Otherwise a value
of 2 kB would take a page of 4 kB. bbolt splits such a leaf when it changes it."""
_STEP_BYTES: Final = 256 * 1024
_STEP_RECORDS: Final = 512
"""Either takes about 0.3 ms to read and to lay out. A request may wait for a step in each of its turns."""
_BATCH_RECORDS: Final = 16
_LEAF_HEADS: Final[dict[int, Struct]] = {}
type Batch = tuple[list[bytes], list[bytes]]


def in_batches(records: Iterable[tuple[bytes, bytes]]) -> Iterator[Batch]:
    """Group records for ``bucket_in_steps``. The groups are small, because values may be large."""
    rest = iter(records)
    while some := list(islice(rest, _BATCH_RECORDS)):
        yield [record[0] for record in some], [record[1] for record in some]


@final
class BboltWriter:
    """Writes one file: call ``bucket`` or ``bucket_in_steps`` for each bucket, then ``finish``.

    Only ``bucket``, ``flush`` and ``finish`` use the file. They raise OSError if the disk fails.

    Args:
        file: an empty, seekable file opened for writing. The caller closes it.
        page_bytes: a power of two from 1024 to 65536.
    """

    def __init__(self, file: BinaryIO, page_bytes: int = 4096) -> None:
        self._file: Final = file
        self._page_bytes: Final = page_bytes
        self._next = _META_PAGES
        self._buckets: Final[dict[bytes, bytes]] = {}
        self._unwritten: Final = [bytes(_META_PAGES * page_bytes)]

    def bucket(self, name: bytes, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Write a bucket. Records must be sorted by key, and keys must not be empty."""
        for _ in self.bucket_in_steps(name, in_batches(records)):
            self.flush()

    def bucket_in_steps(self, name: bytes, batches: Iterable[Batch]) -> Steps[None]:
        """Do the same in memory. Call ``flush`` after each step."""
        assert name not in self._buckets, "a bucket twice"
        pages: list[tuple[bytes, int]] = []
        parts: list[bytes] = []
        size, page_bytes = PAGE_HEADER_BYTES, self._page_bytes
        count, first_page = 0, self._next
        for keys, values in batches:
            for at, key in enumerate(keys):
                value = values[at]
                need, unused = ELEMENT_BYTES + len(key) + len(value), -size & (page_bytes - 1)
                if need > unused and unused * _UNUSED_SHARE <= size + unused:
                    pages.append((parts[0], self._leaf(parts, 0)))
                    parts, size = [], PAGE_HEADER_BYTES
                size += need
                parts.append(key)
                parts.append(value)
            count += len(keys)
            if count >= _STEP_RECORDS or (self._next - first_page) * page_bytes >= _STEP_BYTES:
                count, first_page = 0, self._next
                yield
        if parts:
            pages.append((parts[0], self._leaf(parts, 0)))
            self._buckets[name] = BUCKET.pack(self._tree(pages), 0)
        else:  # an inline bucket, as bbolt creates empty ones
            self._buckets[name] = BUCKET.pack(0, 0) + PAGE_HEADER.pack(0, LEAF_PAGE, 0, 0)

    def flush(self) -> None:
        self._file.write(b"".join(self._unwritten))
        self._unwritten.clear()

    def finish(self) -> int:
        parts: list[bytes] = []
        for name in sorted(self._buckets):
            parts += (name, self._buckets[name])
        root = self._leaf(parts, BUCKET_ELEMENT)
        freelist = self._page(FREELIST_PAGE, 0, b"", [], 0)
        self.flush()
        size = self._next * self._page_bytes
        for page, txn_id in enumerate((2, 1)):
            meta = encode_meta(page, Meta(self._page_bytes, root, freelist, self._next, txn_id))
            assert len(meta) == META_BYTES
            self._file.seek(page * self._page_bytes)
            self._file.write(meta)
        self._file.flush()
        return size

    def _leaf(self, parts: list[bytes], flags: int) -> int:
        count = len(parts) >> 1
        head: list[int] = []
        pos = count * ELEMENT_BYTES
        for at in range(0, len(parts), 2):
            key_size, value_size = len(parts[at]), len(parts[at + 1])
            head.append(flags)
            head.append(pos)
            head.append(key_size)
            head.append(value_size)
            pos += key_size + value_size - ELEMENT_BYTES
        packer = _LEAF_HEADS.get(count)
        if packer is None:
            packer = _LEAF_HEADS[count] = Struct(f"<{4 * count}I")
        return self._page(LEAF_PAGE, count, packer.pack(*head), parts, pos)

    def _tree(self, pages: list[tuple[bytes, int]]) -> int:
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
        return self._page(BRANCH_PAGE, len(children), b"".join(head), [child[0] for child in children], pos)

    def _page(self, flags: int, count: int, elements: bytes, parts: list[bytes], parts_bytes: int) -> int:
        assert count <= MAX_COUNT, "a page is too small for so many elements"
        page = self._next
        size = PAGE_HEADER_BYTES + len(elements) + parts_bytes
        span = -(-size // self._page_bytes)
        self._next += span
        self._unwritten.append(PAGE_HEADER.pack(page, flags, count, span - 1))
        self._unwritten.append(elements)
        self._unwritten.extend(parts)
        self._unwritten.append(bytes(span * self._page_bytes - size))
        return page
