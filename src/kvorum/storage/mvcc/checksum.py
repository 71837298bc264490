"""The checksum of a stored record (format 5): four bytes after the value, which cover table, key and value.

The checksum is the CRC-32C of key and value, little-endian, continued from a start value that depends on the
table. The CRC of any data followed by its own CRC is a constant, ``RESIDUE``. So a record is verified without
taking it apart. The key table starts from that same constant, so the concatenation of many of its records has
the residue too, and one call verifies all of them. Zero bytes never pass, because they change the residue.

Two records of ``meta`` describe the file itself (``file_format.py``). Of these, the format version is the
only record without a checksum, because earlier releases must be able to read it.
"""

from struct import Struct
from typing import Final

from crc32c import crc32c

CHECKSUM_BYTES: Final = 4
RESIDUE: Final = 0x48674BC7
KEY_TABLE: Final = b"key"
META_TABLE: Final = b"meta"

pack_checksum: Final = Struct("<I").pack


def start_of(table: bytes) -> int:
    """Return the value from which the CRCs of a table's records continue."""
    return RESIDUE if table == KEY_TABLE else crc32c(table)


def seal(table: bytes, key: bytes, value: bytes) -> bytes:
    return value + pack_checksum(crc32c(value, crc32c(key, start_of(table))))


def unseal(table: bytes, key: bytes, stored: bytes) -> bytes | None:
    """Return the value in what LMDB has stored, or None if the record is damaged."""
    if len(stored) < CHECKSUM_BYTES or crc32c(stored, crc32c(key, start_of(table))) != RESIDUE:
        return None
    return stored[:-CHECKSUM_BYTES]


def sum_of_checksums(stored: list[bytes]) -> int:
    """Return what stored values contribute to the digest of their table."""
    return sum(checksum_in(value) for value in stored)


def checksum_in(stored: bytes) -> int:
    """Return the checksum of a stored value as a number. Compiled, this arithmetic creates no objects."""
    return stored[-4] | stored[-3] << 8 | stored[-2] << 16 | stored[-1] << 24
