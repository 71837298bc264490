"""HPACK decoding (RFC 7541) of request headers.

Go clients put every new value into the dynamic table, also a ``grpc-timeout`` that differs with each call. So
most blocks change the table, and decoding has to be cheap:

* Table entries keep what is expensive to compute: the validity of name and value, and the size.
* Decoded Huffman strings are cached.
* A block that did not change the table means the same until the table changes. The caller may cache its
  result; ``HeaderDecoder.changes`` counts the changes.

Bounds: the table has at most ``HEADER_TABLE_SIZE`` bytes. One block yields at most ``max_list_size`` bytes
(name + value + 32 each, RFC 9113 6.5.2). Decoding stops far above that, as the block is then a bomb.
"""

import re
from collections import deque
from typing import Final, NamedTuple, final

from hpack.exceptions import HPACKError
from hpack.huffman_table import decode_huffman

from kvorum.base import limits
from kvorum.net.http2.frames import COMPRESSION_ERROR, ENHANCE_YOUR_CALM, ConnectionFailed

HEADER_BOMB_FACTOR: Final = 4
"""A decompressed header list this many times larger than allowed is an attack: the connection ends with
GOAWAY and the rest stays unread."""
HUFFMAN_CACHE_ENTRIES: Final = 256
"""Decoded Huffman strings cached for each connection. A full cache is cleared."""
HUFFMAN_CACHE_STRING_BYTES: Final = 64
"""Longer strings are not cached."""

ENTRY_OVERHEAD: Final = 32
"""What an entry counts beyond its bytes (RFC 7541 4.1)."""

_NAME: Final = re.compile(r":?[!#$%&'*+\-.^_`|~0-9a-z]+")
"""A token in lower case (RFC 9113 8.2.1), with the colon of a pseudo-header."""
_BAD_VALUE: Final = re.compile(r"[\0\r\n]|\A[ \t]|[ \t]\Z")
"""What RFC 9113 8.2.1 forbids in a value."""


class Field(NamedTuple):
    """One header field.

    ``valid`` says whether RFC 9113 8.2.1 allows it. Strings are Latin-1: one character per byte.
    """

    name: str
    value: str
    size: int
    valid: bool


def make_field(name: str, value: str) -> Field:
    """Return a field with its size and validity."""
    valid = _NAME.fullmatch(name) is not None and _BAD_VALUE.search(value) is None
    return Field(name, value, len(name) + len(value) + ENTRY_OVERHEAD, valid)


STATIC_TABLE: Final = tuple(
    make_field(name, value)
    for name, value in (
        (":authority", ""),
        (":method", "GET"),
        (":method", "POST"),
        (":path", "/"),
        (":path", "/index.html"),
        (":scheme", "http"),
        (":scheme", "https"),
        (":status", "200"),
        (":status", "204"),
        (":status", "206"),
        (":status", "304"),
        (":status", "400"),
        (":status", "404"),
        (":status", "500"),
        ("accept-charset", ""),
        ("accept-encoding", "gzip, deflate"),
        ("accept-language", ""),
        ("accept-ranges", ""),
        ("accept", ""),
        ("access-control-allow-origin", ""),
        ("age", ""),
        ("allow", ""),
        ("authorization", ""),
        ("cache-control", ""),
        ("content-disposition", ""),
        ("content-encoding", ""),
        ("content-language", ""),
        ("content-length", ""),
        ("content-location", ""),
        ("content-range", ""),
        ("content-type", ""),
        ("cookie", ""),
        ("date", ""),
        ("etag", ""),
        ("expect", ""),
        ("expires", ""),
        ("from", ""),
        ("host", ""),
        ("if-match", ""),
        ("if-modified-since", ""),
        ("if-none-match", ""),
        ("if-range", ""),
        ("if-unmodified-since", ""),
        ("last-modified", ""),
        ("link", ""),
        ("location", ""),
        ("max-forwards", ""),
        ("proxy-authenticate", ""),
        ("proxy-authorization", ""),
        ("range", ""),
        ("referer", ""),
        ("refresh", ""),
        ("retry-after", ""),
        ("server", ""),
        ("set-cookie", ""),
        ("strict-transport-security", ""),
        ("transfer-encoding", ""),
        ("user-agent", ""),
        ("vary", ""),
        ("via", ""),
        ("www-authenticate", ""),
    )
)
_STATIC: Final = (make_field("x", ""), *STATIC_TABLE)
"""The static table by HPACK index, which starts at 1."""
_FIRST_DYNAMIC: Final = len(_STATIC)


@final
class HeaderDecoder:
    """The HPACK decoder of one connection.

    Invariant: ``size`` is the sum of the sizes in ``table``. It is at most ``capacity``, which is at most
    ``limits.HEADER_TABLE_SIZE``.
    """

    __slots__ = ("capacity", "changes", "list_size", "max_list_size", "size", "strings", "table")

    def __init__(self, max_list_size: int) -> None:
        self.max_list_size = max_list_size
        self.table: deque[Field] = deque()
        self.size = 0
        self.capacity: int = limits.HEADER_TABLE_SIZE
        self.changes = 0
        self.list_size = 0
        """The size of the last block's fields."""
        self.strings: dict[bytes, str] = {}

    def decode(self, block: bytes) -> list[Field] | None:
        """Return the fields of a complete block, or None if the list is too long.

        The dynamic table is updated in both cases.

        Raises:
            ConnectionFailed: COMPRESSION_ERROR for invalid HPACK, ENHANCE_YOUR_CALM for a bomb.
        """
        fields: list[Field] = []
        left = self.max_list_size
        pos = 0
        end = len(block)
        while pos < end:
            byte = block[pos]
            if byte & 0x80:
                index = byte & 0x7F
                pos += 1
                if index < _FIRST_DYNAMIC and index:
                    field = _STATIC[index]
                else:
                    if index == 0x7F:
                        index, pos = _integer(block, pos, 0x7F)
                    field = self._entry(index)
            elif byte & 0x60 == 0x20:
                if fields or left < self.max_list_size:
                    raise ConnectionFailed(COMPRESSION_ERROR, "table size update inside a header block")
                pos = self._resize(block, pos)
                continue
            else:
                keep = byte & 0x40
                mask = 0x3F if keep else 0x0F
                index = byte & mask
                pos += 1
                if index == mask:
                    index, pos = _integer(block, pos, mask)
                if index:
                    name = self._entry(index).name
                else:
                    name, pos = self._string(block, pos)
                value, pos = self._string(block, pos)
                field = make_field(name, value)
                if keep:
                    self._insert(field)
            left -= field.size
            if left >= 0:
                fields.append(field)
            elif left < -HEADER_BOMB_FACTOR * self.max_list_size:
                raise ConnectionFailed(ENHANCE_YOUR_CALM, "header list far too large")
        self.list_size = self.max_list_size - left
        return fields if left >= 0 else None

    def check_invariants(self) -> None:
        """Assert the invariants of the class, for tests."""
        assert self.size == sum(field.size for field in self.table)
        assert self.size <= self.capacity <= limits.HEADER_TABLE_SIZE
        assert len(self.strings) <= HUFFMAN_CACHE_ENTRIES

    def _entry(self, index: int) -> Field:
        if 0 < index < _FIRST_DYNAMIC:
            return _STATIC[index]
        index -= _FIRST_DYNAMIC
        if 0 <= index < len(self.table):
            return self.table[index]
        raise ConnectionFailed(COMPRESSION_ERROR, "header index outside the table")

    def _insert(self, field: Field) -> None:
        self.changes += 1
        self.size += field.size
        self.table.appendleft(field)
        self._evict()

    def _evict(self) -> None:
        while self.size > self.capacity:
            self.size -= self.table.pop().size

    def _resize(self, block: bytes, pos: int) -> int:
        capacity = block[pos] & 0x1F
        pos += 1
        if capacity == 0x1F:
            capacity, pos = _integer(block, pos, 0x1F)
        if capacity > limits.HEADER_TABLE_SIZE:
            raise ConnectionFailed(COMPRESSION_ERROR, "header table larger than allowed")
        self.changes += 1
        self.capacity = capacity
        self._evict()
        return pos

    def _string(self, block: bytes, pos: int) -> tuple[str, int]:
        if pos >= len(block):
            raise ConnectionFailed(COMPRESSION_ERROR, "truncated header block")
        byte = block[pos]
        length = byte & 0x7F
        pos += 1
        if length == 0x7F:
            length, pos = _integer(block, pos, 0x7F)
        stop = pos + length
        raw = block[pos:stop]
        if len(raw) != length:
            raise ConnectionFailed(COMPRESSION_ERROR, "truncated header block")
        if not byte & 0x80:
            return raw.decode("latin-1"), stop
        known = self.strings.get(raw)
        return (self._huffman(raw) if known is None else known), stop

    def _huffman(self, raw: bytes) -> str:
        try:
            text = decode_huffman(raw).decode("latin-1")
        except HPACKError:
            raise ConnectionFailed(COMPRESSION_ERROR, "bad Huffman code") from None
        if len(raw) <= HUFFMAN_CACHE_STRING_BYTES:
            if len(self.strings) >= HUFFMAN_CACHE_ENTRIES:
                self.strings.clear()
            self.strings[raw] = text
        return text


def _integer(block: bytes, pos: int, value: int) -> tuple[int, int]:
    """Return the rest of an integer whose prefix was all ones, and the position after it.

    More than 28 further bits are an error.
    """
    shift = 0
    end = len(block)
    while pos < end and shift < 28:
        byte = block[pos]
        pos += 1
        value += (byte & 0x7F) << shift
        if byte < 0x80:
            return value, pos
        shift += 7
    raise ConnectionFailed(COMPRESSION_ERROR, "bad integer in a header block")
