"""Reads bbolt files from untrusted sources: backups, snapshots from peers, attackers.

Everything is checked: sizes and positions against their page, page numbers against the file, each key against
the previous one, depth and number of visited pages against those of a valid file. So loops and shared pages
end with an error, as do truncated and damaged files. The error is always BboltError. Damage that leaves the
structure valid cannot be detected, because only the meta pages have checksums.
"""

import hashlib
import mmap
import os
from collections.abc import Iterator
from typing import Final, NamedTuple, final

from kvorum.base.presence import is_file
from kvorum.runtime.system.regular_files import check_regular
from kvorum.storage.snapshot.bbolt_format import (
    BRANCH_ELEMENT,
    BRANCH_PAGE,
    BUCKET,
    BUCKET_ELEMENT,
    ELEMENT_BYTES,
    LEAF_ELEMENT,
    LEAF_PAGE,
    MAGIC,
    MAX_PAGE_BYTES,
    META_BYTES,
    MIN_PAGE_BYTES,
    PAGE_HEADER,
    PAGE_HEADER_BYTES,
    BboltError,
    Meta,
    decode_meta,
)

MAX_BBOLT_DEPTH: Final = 32
"""Levels of a tree in a bbolt file. Every branch has at least two children, so no tree needs more levels than
page numbers have bits; etcd's trees have three or four."""
MAX_BBOLT_BUCKETS: Final = 1024
"""Top-level buckets accepted in a foreign bbolt file (etcd has 10)."""
_SECTOR_BYTES: Final = 512
"""Database sizes are multiples of this, so a file with 32 more bytes ends with a SHA-256."""
_DIGEST_BYTES: Final = 32
_READ_BYTES: Final = 1 << 20


class _Page(NamedTuple):
    flags: int
    size: int
    content: bytes
    """The page with its header, so offsets are relative to the page."""
    name: str


@final
class BboltReader:
    """A mapped bbolt file, which must not be truncated meanwhile. Close it or use it as a context manager.

    Raises BboltError or OSError.
    """

    def __init__(self, path: str) -> None:
        self.path: Final = path
        check_regular(path)
        with open(path, "rb") as file:
            self._file_bytes = os.fstat(file.fileno()).st_size
            if self._file_bytes < 2 * MIN_PAGE_BYTES:
                raise BboltError(f"{path}: a file of {self._file_bytes} bytes is not a bbolt file")
            self._map: Final = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        try:
            self.meta: Final = self._newest_meta()
            self._roots: Final = self._read_roots()
        except BaseException:
            self._map.close()
            raise

    @property
    def size_bytes(self) -> int:
        """Size of bbolt's data. Unused space, or a checksum of the whole file, may follow."""
        return self.meta.pages * self.meta.page_bytes

    @property
    def buckets(self) -> list[bytes]:
        return list(self._roots)

    def records(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of a bucket in order, none if the bucket does not exist.

        Raises:
            BboltError: during the iteration, if the tree is invalid or has a nested bucket.
        """
        root = self._roots.get(bucket)
        name = bucket.decode("utf-8", "backslashreplace")
        if root is None:
            return
        for flags, key, value in self._elements(root, name):
            if flags:
                raise BboltError(f"{self.path}: bucket {name} has a nested bucket, which etcd never has")
            yield key, value

    def last_key(self, bucket: bytes) -> bytes:
        """Return the last key of a bucket, or b"" without one. This reads few pages. Raises BboltError."""
        root, name = self._roots.get(bucket), bucket.decode("utf-8", "backslashreplace")
        if root is None:
            return b""
        number = BUCKET.unpack_from(root)[0]
        for _ in range(MAX_BBOLT_DEPTH if number else 0):
            page = self._page(number, name)[0]
            if page.flags != BRANCH_PAGE:
                break
            number = self._branch(page)[-1]
        subtree = BUCKET.pack(number, 0) if number else root
        return max((key for _, key, _ in self._elements(subtree, name)), default=b"")

    def close(self) -> None:
        self._map.close()

    def __enter__(self) -> BboltReader:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # --- metas and the root ---------------------------------------------------------------------------------

    def _newest_meta(self) -> Meta:
        found: list[Meta] = []
        try:
            found.append(decode_meta(self._map[:META_BYTES]))
            sizes = [found[0].page_bytes]
            problem = ""
        except BboltError as error:
            # The position of the second meta page depends on the page size, which the first one would have.
            sizes = [
                1 << shift for shift in range(MIN_PAGE_BYTES.bit_length() - 1, MAX_PAGE_BYTES.bit_length())
            ]
            problem = str(error)
        for size in sizes:
            try:
                meta = decode_meta(self._map[size : size + META_BYTES])
            except BboltError:
                continue
            if meta.page_bytes == size:
                found.append(meta)
        if not found:
            raise BboltError(f"{self.path}: both meta pages are damaged; the first: {problem}")
        meta = max(found, key=lambda meta: meta.txn_id)
        if meta.pages * meta.page_bytes > self._file_bytes:
            needed = meta.pages * meta.page_bytes
            raise BboltError(
                f"{self.path}: it has {self._file_bytes} bytes and needs {needed}: it is truncated"
            )
        return meta

    def _read_roots(self) -> dict[bytes, bytes]:
        roots: dict[bytes, bytes] = {}
        for flags, key, value in self._elements(BUCKET.pack(self.meta.root, 0), "the root"):
            if flags != BUCKET_ELEMENT:
                raise BboltError(f"{self.path}: a record outside a bucket")
            if len(value) < BUCKET.size:
                raise BboltError(f"{self.path}: the bucket {key!r} is truncated")
            if len(roots) == MAX_BBOLT_BUCKETS:
                raise BboltError(f"{self.path}: more than {MAX_BBOLT_BUCKETS} buckets")
            roots[key] = value
        return roots

    # --- trees ----------------------------------------------------------------------------------------------

    def _elements(self, root: bytes, name: str) -> Iterator[tuple[int, bytes, bytes]]:
        page = BUCKET.unpack_from(root)[0]
        if page == 0:
            header = root[BUCKET.size :][:PAGE_HEADER_BYTES].ljust(PAGE_HEADER_BYTES, b"\0")
            _, flags, size, _ = PAGE_HEADER.unpack(header)
            inline = _Page(flags, size, root[BUCKET.size :], f"{name}, inline")
            if inline.flags != LEAF_PAGE:
                raise BboltError(f"{self.path}: {inline.name}: flags {inline.flags:#x}")
            yield from self._leaf(inline, b"")
            return
        last = b""
        for leaf in self._leaves(page, name):
            elements = self._leaf(leaf, last)
            if elements:
                last = elements[-1][1]
                yield from elements

    def _leaves(self, root: int, name: str) -> Iterator[_Page]:
        budget = self.meta.pages
        path = [iter((root,))]
        while path:
            number = next(path[-1], -1)
            if number < 0:
                path.pop()
                continue
            page, span = self._page(number, name)
            budget -= span
            if budget < 0:
                raise BboltError(f"{self.path}: {name}: pages are used more than once")
            if page.flags == LEAF_PAGE:
                yield page
            elif page.flags != BRANCH_PAGE:
                raise BboltError(f"{self.path}: {page.name}: flags {page.flags:#x} in a tree")
            elif len(path) == MAX_BBOLT_DEPTH:
                raise BboltError(f"{self.path}: {page.name}: deeper than {MAX_BBOLT_DEPTH}")
            else:
                path.append(iter(self._branch(page)))

    def _page(self, number: int, name: str) -> tuple[_Page, int]:
        meta = self.meta
        if not 2 <= number < meta.pages:
            raise BboltError(f"{self.path}: {name}: page {number} of {meta.pages}")
        start = number * meta.page_bytes
        itself, flags, count, overflow = PAGE_HEADER.unpack_from(self._map, start)
        if itself != number:
            raise BboltError(f"{self.path}: {name}: page {number} has the number {itself}")
        if overflow >= meta.pages - number:
            raise BboltError(f"{self.path}: {name}: page {number} extends beyond the end of the file")
        content = self._map[start : start + (overflow + 1) * meta.page_bytes]
        return _Page(flags, count, content, f"{name}, page {number}"), overflow + 1

    def _branch(self, page: _Page) -> list[int]:
        end = PAGE_HEADER_BYTES + page.size * ELEMENT_BYTES
        if not page.size or end > len(page.content):
            raise BboltError(f"{self.path}: {page.name}: a branch of {page.size}")
        heads = BRANCH_ELEMENT.iter_unpack(page.content[PAGE_HEADER_BYTES:end])
        return [child for _, _, child in heads]

    def _leaf(self, page: _Page, last: bytes) -> list[tuple[int, bytes, bytes]]:
        """Return the elements of a leaf; the first key must be greater than ``last``."""
        content = page.content
        size = len(content)
        at = PAGE_HEADER_BYTES
        end = at + page.size * ELEMENT_BYTES
        if end > size:
            raise BboltError(f"{self.path}: {page.name}: {page.size} elements do not fit")
        elements = []
        for flags, pos, key_size, value_size in LEAF_ELEMENT.iter_unpack(content[at:end]):
            start = at + pos
            middle = start + key_size
            behind = middle + value_size
            if behind > size or flags > BUCKET_ELEMENT:
                raise BboltError(f"{self.path}: {page.name}: an element extends beyond the page")
            key = content[start:middle]
            if key <= last:
                raise BboltError(f"{self.path}: {page.name}: keys out of order")
            elements.append((flags, key, content[middle:behind]))
            last = key
            at += ELEMENT_BYTES
        return elements


def is_bbolt_file(path: str) -> bool:
    """Return whether a file exists and begins like a database of bbolt. Raises OSError."""
    if not is_file(path):
        return False
    with open(path, "rb") as file:
        file.seek(PAGE_HEADER.size)
        return int.from_bytes(file.read(4), "little") == MAGIC


def check_digest(path: str) -> bool:
    """Check the SHA-256 that follows the database in a backup. Returns False if the file has none.

    Raises BboltError or OSError.
    """
    with open(path, "rb") as file:
        left = os.fstat(file.fileno()).st_size - _DIGEST_BYTES
        if left < 0 or left % _SECTOR_BYTES:
            return False
        digest = hashlib.sha256()
        while piece := file.read(min(left, _READ_BYTES)):
            digest.update(piece)
            left -= len(piece)
        expected = file.read()
    if digest.digest() != expected:
        raise BboltError(f"expected sha256 {expected.hex()}, got {digest.hexdigest()}")
    return True
