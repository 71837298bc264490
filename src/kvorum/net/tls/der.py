"""Splits certificates into their DER fields (RFC 5280), and makes copies that ``cryptography`` can parse."""

import re
from typing import Final

SEQUENCE: Final = b"\x30"
BIT_STRING: Final = b"\x03"
EXTENSIONS_TAG: Final = 0xA3
_BASIC_CONSTRAINTS: Final = bytes.fromhex("0603551d13")
_KEY_USAGE: Final = bytes.fromhex("0603551d0f")
_FALSE: Final = bytes.fromhex("010100")
_NO_AUTHORITY: Final = re.compile(rb"(\x01\x01\x00)?(\x02\x01[\x00-\x7f])?")
"""Basic constraints without ``cA: TRUE``. Their path length means nothing."""
_WITHOUT_ENCIPHER_ONLY: Final = 0xFE


def fields(outer: bytes) -> list[bytes]:
    """Return the fields within a field, each with its header. Raises ValueError or IndexError."""
    found, at = [], _span(outer, 0)[0]
    while at < len(outer):
        found.append(outer[at : _span(outer, at)[1]])
        at += len(found[-1])
    if filled(outer, *found) != outer:
        raise ValueError("a field has a wrong length")
    return found


def content_of(field: bytes) -> bytes:
    """Return a field without its header."""
    return field[_span(field, 0)[0] :]


def strict_copy(certificate: bytes) -> bytes:
    """Return a certificate without the needless parts that Go ignores and ``cryptography`` refuses.

    Common tools write them: a default value, ``CA:FALSE,pathlen:0``, or ``encipherOnly`` without
    ``keyAgreement``. The signature is not valid for a changed copy.
    """
    try:
        signed, *signature = fields(certificate)
        *others, tagged = fields(signed)
        if tagged[0] != EXTENSIONS_TAG:
            return certificate
        (extensions,) = fields(tagged)
        tagged = filled(tagged, filled(extensions, *map(_strict_extension, fields(extensions))))
        return filled(certificate, filled(signed, *others, tagged), *signature)
    except ValueError, IndexError:
        return certificate  # the parser names the fault


def _strict_extension(extension: bytes) -> bytes:
    kind, *critical, value = fields(extension)
    if kind in (_BASIC_CONSTRAINTS, _KEY_USAGE):
        (inner,) = fields(value)
        content = inner[2:]
        if kind == _BASIC_CONSTRAINTS and inner[1] == len(content) and _NO_AUTHORITY.fullmatch(content):
            value = filled(value, filled(inner))
        elif kind == _KEY_USAGE and re.fullmatch(rb"\x03\x02\x00.|\x03\x03\x07.\x80", inner, re.DOTALL):
            value = filled(value, filled(inner, bytes((0, content[1] & _WITHOUT_ENCIPHER_ONLY))))
    return filled(extension, kind, *([] if critical == [_FALSE] else critical), value)


def filled(field: bytes, *parts: bytes) -> bytes:
    """Return a field with the same tag and another content."""
    size = sum(map(len, parts))
    digits = size.to_bytes((size.bit_length() + 7) // 8, "big")
    length = bytes([size]) if size < 0x80 else bytes([0x80 + len(digits)]) + digits
    return b"".join((field[:1], length, *parts))


def _span(der: bytes, at: int) -> tuple[int, int]:
    """Return where the content of the field at ``at`` begins and ends."""
    size, start = der[at + 1], at + 2
    if size > 0x80:  # the number of bytes that hold the size
        start += size - 0x80
        size = int.from_bytes(der[at + 2 : start], "big")
    return start, start + size
