"""Protobuf encoding without message objects, for responses on hot paths.

Building and serializing a PutResponse message takes about 2 µs, its bytes alone 0.3 µs. This module has only
what hot paths need: varints, and fields of wire type 0 (varint) and 2 (length-delimited). Source:
https://protobuf.dev/programming-guides/encoding/.
"""

from collections.abc import Iterator
from typing import Final

SHORT: Final = 0x1000
SHORT_VARINTS: Final = tuple([bytes((n,) if n < 0x80 else (n & 0x7F | 0x80, n >> 7)) for n in range(SHORT)])
"""The varints below ``SHORT``. More would miss the CPU's cache, and be slower than arithmetic."""
_MASK_64: Final = (1 << 64) - 1


def varint(value: int) -> bytes:
    """Encode ``value`` (int64 or uint64) as a varint. Negative numbers take ten bytes, as in protobuf."""
    if value < SHORT:
        return SHORT_VARINTS[value] if value >= 0 else varint(value & _MASK_64)
    # Adding the higher bits to a number moves them up by one, which makes room for a continuation bit.
    if value < 1 << 14:
        return (value + (value & 0x3F80) + 0x80).to_bytes(2, "little")
    if value < 1 << 21:
        value += value & 0x1FFF80
        return (value + (value & 0x3F8000) + 0x8080).to_bytes(3, "little")
    low = value & 0xFFFFFFF
    low += low & 0xFFFFF80
    low += low & 0x1FFF8000
    low += low & 0x3F800000
    if value < 1 << 28:
        return (low + 0x808080).to_bytes(4, "little")
    high = value >> 28
    return (low + 0x80808080).to_bytes(4, "little") + (SHORT_VARINTS[high] if high < SHORT else varint(high))


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Decode the varint at ``at``. Returns its unsigned value and the index after it.

    Raises:
        IndexError: The data ends inside the varint, or the varint is longer than ten bytes.
    """
    byte = data[at]
    if byte < 0x80:
        return byte, at + 1
    value = byte & 0x7F
    shift = 7
    while True:
        at += 1
        byte = data[at]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value if shift < 63 else value & _MASK_64, at + 1
        shift += 7
        if shift > 63:
            raise IndexError("a varint is longer than ten bytes")


_VARINT: Final = 0
_DELIMITED: Final = 2
_START_GROUP: Final = 3
_END_GROUP: Final = 4
_FIXED_BYTES: Final = {1: 8, 5: 4}
_HEAD_BYTES: Final = 20
"""A tag and a number have at most ten bytes each."""


def fields(data: bytes | memoryview) -> Iterator[tuple[int, int | bytes]]:
    """Yield what ``field_views`` does, with copies instead of views. Raises ValueError."""
    for number, content in field_views(memoryview(data)):
        yield number, content if isinstance(content, int) else bytes(content)


def field_views(data: memoryview) -> Iterator[tuple[int, int | memoryview]]:
    """Yield the number and the content of each field: an unsigned number (varint) or a view (delimited).

    Groups and fields of fixed size are skipped, because no message read in this way has any.

    Raises:
        ValueError: The bytes are not a protobuf message.
    """
    at = groups = 0
    try:
        while at < len(data):
            head = bytes(data[at : at + _HEAD_BYTES])
            tag, end = read_varint(head, 0)
            number, kind = tag >> 3, tag & 7
            content: int | memoryview | None = None
            if kind == _VARINT:
                content, end = read_varint(head, end)
            elif kind == _DELIMITED:
                length, start = read_varint(head, end)
                end = start + length
                content = data[at + start : at + end]
            elif kind in _FIXED_BYTES:
                end += _FIXED_BYTES[kind]
            elif kind in (_START_GROUP, _END_GROUP):
                groups += 1 if kind == _START_GROUP else -1
            else:
                raise ValueError(f"wire type {kind}")
            at += end
            if groups < 0 or not 0 < number < 1 << 29 or at > len(data):
                raise ValueError("a malformed field")
            if content is not None and not groups:
                yield number, content
    except IndexError:
        raise ValueError("the data ends inside a number") from None
    if groups:
        raise ValueError("the data ends inside a group")


def int64(unsigned: int) -> int:
    """Convert a decoded varint to a signed number."""
    return unsigned - (1 << 64) if unsigned >> 63 else unsigned


def delimited(tag: bytes, payload: bytes) -> bytes:
    """Return a length-delimited field. ``tag`` is its encoded field number and wire type 2."""
    return tag + varint(len(payload)) + payload
