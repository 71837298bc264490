"""HPACK decoding (RFC 7541) of request headers.

Go clients put every new value into the dynamic table, also a ``grpc-timeout`` that differs with each call. So
most blocks change the table, and decoding has to be cheap:

* A field keeps what is expensive to compute: the validity of name and value, and the size.
* Literal fields are cached by their bytes. A field that the timeouts have pushed out of the table, such as a
  long token, is not decoded again, and remains the same object.
* A block that did not change the table means the same until the table changes. The caller may cache its
  result; ``HeaderDecoder.changes`` counts the changes.

Bounds: the table has at most ``HEADER_TABLE_SIZE`` bytes. One block yields at most ``max_list_size`` bytes
(name + value + 32 each, RFC 9113 6.5.2). Decoding stops far above that, as the block is then a bomb.

A cache in front of the ``hpack`` library would not do, because each change of the table would empty it.
"""

import re
from typing import Final, final

from hpack.huffman_table import HUFFMAN_COMPLETE, HUFFMAN_EMIT_SYMBOL, HUFFMAN_FAIL, HUFFMAN_TABLE
from hpack.table import HeaderTable

from kvorum.base import limits
from kvorum.net.http2.frames import COMPRESSION_ERROR, ENHANCE_YOUR_CALM, ConnectionFailed

HEADER_BOMB_FACTOR: Final = 4
"""A decompressed header list this many times larger than allowed is an attack: the connection ends with
GOAWAY and the rest stays unread."""
LITERAL_CACHE_BYTES: Final = 4 * limits.HEADER_TABLE_SIZE
"""Literal fields cached for each connection, in their encoded and decoded form. A full cache is cleared."""
TIMEOUT_NAME: Final = "grpc-timeout"
"""The field that differs with each call. It is not cached, because it would displace the others."""

ENTRY_OVERHEAD: Final = 32
"""What an entry counts beyond its bytes (RFC 7541 4.1)."""

_OUTSIDE: Final = "header index outside the table"
_NAME: Final = re.compile(r":?[!#$%&'*+\-.^_`|~0-9a-z]+")
"""A token in lower case (RFC 9113 8.2.1), with the colon of a pseudo-header."""
_BAD_VALUE: Final = re.compile(r"[\0\r\n]|\A[ \t]|[ \t]\Z")
"""What RFC 9113 8.2.1 forbids in a value."""
_HUFFMAN_STATES: Final = bytes([state for state, _, _ in HUFFMAN_TABLE])
_HUFFMAN_FLAGS: Final = bytes([flags for _, flags, _ in HUFFMAN_TABLE])
_HUFFMAN_SYMBOLS: Final = [chr(byte) for _, _, byte in HUFFMAN_TABLE]
"""The decoder's steps, by 16 times its state plus the next four bits. Tuples would not stay in the cache."""
_COMPLETE: Final[int] = HUFFMAN_COMPLETE
_EMITS: Final[int] = HUFFMAN_EMIT_SYMBOL
_FAILS: Final[int] = HUFFMAN_FAIL


@final
class Field:
    """One header field. It never changes, and is compared by identity, which makes it a fast key.

    ``valid`` says whether RFC 9113 8.2.1 allows it. Strings are Latin-1: one character per byte.
    """

    __slots__ = ("name", "size", "valid", "value")

    def __init__(self, name: str, value: str) -> None:
        self.name: Final = name
        self.value: Final = value
        self.size: Final = len(name) + len(value) + ENTRY_OVERHEAD
        self.valid: Final = (name == TIMEOUT_NAME and value.isalnum()) or (
            _NAME.fullmatch(name) is not None and _BAD_VALUE.search(value) is None
        )


STATIC_TABLE: Final = tuple(
    [Field(name.decode(), value.decode()) for name, value in HeaderTable.STATIC_TABLE]
)
_FIRST_DYNAMIC: Final = 1 + len(STATIC_TABLE)


@final
class HeaderDecoder:
    """The HPACK decoder of one connection.

    ``table`` has the fields by their index: an unused one, the static table, and then the dynamic table.

    Invariant: ``size`` is the size of the dynamic table. It is at most ``capacity``, which is at most
    ``limits.HEADER_TABLE_SIZE``.
    """

    __slots__ = (
        "capacity", "changes", "list_size", "literal_bytes", "literals", "max_list_size", "size", "table",
    )  # fmt: skip

    def __init__(self, max_list_size: int) -> None:
        self.max_list_size = max_list_size
        self.table: Final = [STATIC_TABLE[0], *STATIC_TABLE]
        self.size = 0
        self.capacity: int = limits.HEADER_TABLE_SIZE
        self.changes = 0
        self.list_size = 0
        """The size of the last block's fields."""
        self.literals: Final[dict[tuple[str, bool, bytes], Field]] = {}
        """By the name, whether the value has Huffman code, and its bytes."""
        self.literal_bytes = 0

    def decode(self, block: bytes) -> list[Field] | None:
        """Return the fields of a complete block, or None if the list is too long.

        The dynamic table is updated in both cases.

        Raises:
            ConnectionFailed: COMPRESSION_ERROR for invalid HPACK, ENHANCE_YOUR_CALM for a bomb.
        """
        fields: list[Field] = []
        left = self.max_list_size
        table = self.table
        pos = 0
        end = len(block)
        while pos < end:
            byte = block[pos]
            pos += 1
            if byte >= 0x80:
                index = byte - 0x80
                if index == 0x7F:
                    index, pos = _integer(block, pos, 0x7F)
                if not 0 < index < len(table):
                    raise ConnectionFailed(COMPRESSION_ERROR, _OUTSIDE)
                field = table[index]
            elif byte & 0x60 == 0x20:
                if fields or left < self.max_list_size:
                    raise ConnectionFailed(COMPRESSION_ERROR, "table size update inside a header block")
                pos = self._resize(block, pos, byte & 0x1F)
                continue
            elif byte & 0x40:
                field, pos = self._literal(block, pos, byte & 0x3F, 0x3F)
                table.insert(_FIRST_DYNAMIC, field)
                self.size += field.size
                self._table_changed()
            else:
                field, pos = self._literal(block, pos, byte & 0x0F, 0x0F)
            left -= field.size
            if left >= 0:
                fields.append(field)
            elif left < -HEADER_BOMB_FACTOR * self.max_list_size:
                raise ConnectionFailed(ENHANCE_YOUR_CALM, "header list far too large")
        self.list_size = self.max_list_size - left
        return fields if left >= 0 else None

    def check_invariants(self) -> None:
        assert self.size == sum(field.size for field in self.table[_FIRST_DYNAMIC:])
        assert self.size <= self.capacity <= limits.HEADER_TABLE_SIZE
        assert self.literal_bytes == sum(
            len(raw) + field.size for (_, _, raw), field in self.literals.items()
        )
        assert self.literal_bytes <= LITERAL_CACHE_BYTES

    def _literal(self, block: bytes, pos: int, index: int, mask: int) -> tuple[Field, int]:
        """Return a literal field (RFC 7541 6.2), and the position after it."""
        if index == mask:
            index, pos = _integer(block, pos, mask)
        if not index:
            is_huffman, raw, pos = _string(block, pos)
            name = _text(is_huffman, raw)
        elif index < len(self.table):
            name = self.table[index].name
        else:
            raise ConnectionFailed(COMPRESSION_ERROR, _OUTSIDE)
        is_huffman, raw, pos = _string(block, pos)
        if name == TIMEOUT_NAME:
            return Field(name, _text(is_huffman, raw)), pos
        field = self.literals.get((name, is_huffman, raw))
        if field is None:
            field = Field(name, _text(is_huffman, raw))
            if field.size <= limits.HEADER_CACHE_BLOCK_BYTES:
                if self.literal_bytes + len(raw) + field.size > LITERAL_CACHE_BYTES:
                    self.literals.clear()
                    self.literal_bytes = 0
                self.literals[name, is_huffman, raw] = field
                self.literal_bytes += len(raw) + field.size
        return field, pos

    def _table_changed(self) -> None:
        self.changes += 1
        while self.size > self.capacity:
            self.size -= self.table.pop().size

    def _resize(self, block: bytes, pos: int, capacity: int) -> int:
        if capacity == 0x1F:
            capacity, pos = _integer(block, pos, 0x1F)
        if capacity > limits.HEADER_TABLE_SIZE:
            raise ConnectionFailed(COMPRESSION_ERROR, "header table larger than allowed")
        self.capacity = capacity
        self._table_changed()
        return pos


def _string(block: bytes, pos: int) -> tuple[bool, bytes, int]:
    """Return whether a string (RFC 7541 5.2) has Huffman code, its bytes, and the position after it."""
    if pos >= len(block):
        raise ConnectionFailed(COMPRESSION_ERROR, "truncated header block")
    byte = block[pos]
    length = byte & 0x7F
    pos += 1
    if length == 0x7F:
        length, pos = _integer(block, pos, 0x7F)
    stop = pos + length
    if stop > len(block):
        raise ConnectionFailed(COMPRESSION_ERROR, "truncated header block")
    return byte >= 0x80, block[pos:stop], stop


def _text(is_huffman: bool, raw: bytes) -> str:
    """Decode a string. The loop of ``hpack`` is not used, because it would not be compiled."""
    if not is_huffman:
        return raw.decode("latin-1")
    state, flags = 0, _COMPLETE
    pieces: list[str] = []
    for at in range(len(raw)):
        byte = raw[at]
        high = state * 16 + (byte >> 4)
        low = _HUFFMAN_STATES[high] * 16 + (byte & 0x0F)
        state, high_flags, flags = _HUFFMAN_STATES[low], _HUFFMAN_FLAGS[high], _HUFFMAN_FLAGS[low]
        if (high_flags | flags) & _FAILS:
            flags = _FAILS
            break
        if high_flags & _EMITS:
            pieces.append(_HUFFMAN_SYMBOLS[high])
        if flags & _EMITS:
            pieces.append(_HUFFMAN_SYMBOLS[low])
    if not flags & _COMPLETE:
        raise ConnectionFailed(COMPRESSION_ERROR, "bad Huffman code")
    return "".join(pieces)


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
