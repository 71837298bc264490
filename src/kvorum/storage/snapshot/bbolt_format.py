"""The parts of bbolt's file format that etcd uses (bbolt v1.3 ``page.go``, ``db.go``, ``bucket.go``).

A file is an array of pages of equal size, little-endian throughout. A page has a header of 16 bytes, and may
continue in the ``overflow`` pages after it:

    page   id u64 | flags u16 | count u16 | overflow u32
    meta   magic u32 | version u32 | page size u32 | flags u32 | root bucket (page u64, sequence u64)
           | freelist page u64 | number of pages u64 | transaction u64 | FNV-1a of all before u64
    branch count of (pos u32, key size u32, page u64), then the keys
    leaf   count of (flags u32, pos u32, key size u32, value size u32), then keys and values
    freelist   count of page u64

``pos`` is relative to the element's own first byte. Pages 0 and 1 are metas. The valid one with the higher
transaction is the current state of the file. It refers to the root bucket, whose leaves contain the other
buckets. A bucket is a leaf element with the bucket flag. Its value is the page of the bucket's tree and a
sequence number. If that page is 0, the bucket's only page follows in the value ("inline").

Only the meta pages have checksums.
"""

import struct
from typing import Final, NamedTuple

MAGIC: Final = 0xED0CDAED
VERSION: Final = 2

BRANCH_PAGE: Final = 0x01
LEAF_PAGE: Final = 0x02
META_PAGE: Final = 0x04
FREELIST_PAGE: Final = 0x10
BUCKET_ELEMENT: Final = 0x01

PAGE_HEADER: Final = struct.Struct("<QHHI")
BRANCH_ELEMENT: Final = struct.Struct("<IIQ")
LEAF_ELEMENT: Final = struct.Struct("<IIII")
BUCKET: Final = struct.Struct("<QQ")
_META: Final = struct.Struct("<IIIIQQQQQ")
_CHECKSUM: Final = struct.Struct("<Q")

PAGE_HEADER_BYTES: Final = PAGE_HEADER.size
ELEMENT_BYTES: Final = LEAF_ELEMENT.size
"""Branch and leaf elements have the same size."""
META_BYTES: Final = PAGE_HEADER_BYTES + _META.size + _CHECKSUM.size
MIN_PAGE_BYTES: Final = 1024
MAX_PAGE_BYTES: Final = 65536
"""bbolt uses the page size of the machine that writes the file, which is within these limits."""
MAX_COUNT: Final = 0xFFFF


class BboltError(Exception):
    """The bytes are not a valid bbolt file; the message is one line with the problem and its position."""


class Meta(NamedTuple):
    page_bytes: int
    root: int
    freelist: int
    pages: int
    """All pages in use are before this one."""
    txn_id: int


def fnv1a(data: bytes) -> int:
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return value


def encode_meta(page: int, meta: Meta) -> bytes:
    """Encode a meta page, without the zeros after it."""
    content = _META.pack(
        MAGIC, VERSION, meta.page_bytes, 0, meta.root, 0, meta.freelist, meta.pages, meta.txn_id
    )
    return PAGE_HEADER.pack(page, META_PAGE, 0, 0) + content + _CHECKSUM.pack(fnv1a(content))


def decode_meta(data: bytes) -> Meta:
    """Decode and check a meta page. Raises BboltError."""
    if len(data) < META_BYTES:
        raise BboltError("truncated")
    content = data[PAGE_HEADER_BYTES : META_BYTES - _CHECKSUM.size]
    magic, version, page_bytes, _, root, _, freelist, pages, txn_id = _META.unpack(content)
    if magic != MAGIC:
        raise BboltError("not a bbolt file")
    if version != VERSION:
        raise BboltError(f"version {version} instead of {VERSION}")
    if _CHECKSUM.unpack_from(data, META_BYTES - _CHECKSUM.size)[0] != fnv1a(content):
        raise BboltError("wrong checksum")
    if not MIN_PAGE_BYTES <= page_bytes <= MAX_PAGE_BYTES or page_bytes & (page_bytes - 1):
        raise BboltError(f"a page size of {page_bytes}")
    return Meta(page_bytes, root, freelist, pages, txn_id)
