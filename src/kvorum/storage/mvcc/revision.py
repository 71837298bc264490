"""Revisions packed into twelve bytes.

A revision identifies one change of one key. ``main`` is the transaction, ``sub`` is the change's number
within it, and a flag distinguishes a deletion (tombstone) from a put. The packed form is

    main, 8 bytes big-endian | sub << 1 | tombstone, 4 bytes big-endian

It serves as the key in LMDB, as a key's state in the index, and as a record in a key's history. Packed
revisions compare as bytes in the order of the changes, so comparing them needs no decoding. etcd's form
("main '_' sub", 17 bytes, with a 't' after a tombstone's; ``server/mvcc/revision.go``) would cost 16 more
bytes of memory per key. It is created only for output: hashes and bbolt files.
"""

from struct import Struct
from typing import Final

REVISION_BYTES: Final = 12
MAX_SUB: Final = (1 << 31) - 1
"""The maximum number of changes in a transaction: sub has 31 bits."""
MAX_MAIN: Final = 1 << 62
"""The largest main revision accepted from elsewhere. Responses carry it in 63 bits, and it still grows."""

_REVISION: Final = Struct(">QI")
_unpack_main: Final = Struct(">Q").unpack_from
_ETCD_KEY: Final = Struct(">QcQ")
_ETCD_ENDS: Final = [b"_" + (rest >> 1).to_bytes(8, "big") + b"t" * (rest & 1) for rest in range(256)]
"""What follows the main revision in etcd's form, for the first changes of a transaction."""
pack_revision: Final = _REVISION.pack
"""``pack_revision(main, sub << 1 | tombstone)``, for hot paths."""


def revision(main: int, sub: int, tombstone: bool = False) -> bytes:
    return _REVISION.pack(main, sub << 1 | tombstone)


def main_of(packed: bytes | bytearray) -> int:
    main: int = _unpack_main(packed)[0]
    return main


def sub_of(packed: bytes | bytearray) -> int:
    return int.from_bytes(packed[8:12], "big") >> 1


def is_tombstone(packed: bytes | bytearray) -> bool:
    return packed[11] & 1 == 1


def after_main(main: int) -> bytes:
    """Return the upper bound of all revisions up to and including the transaction ``main``."""
    return _REVISION.pack(main + 1, 0)


def etcd_key(packed: bytes) -> bytes:
    if not (packed[8] or packed[9] or packed[10]):
        return packed[:8] + _ETCD_ENDS[packed[11]]
    main, rest = _REVISION.unpack_from(packed)
    if rest & 1:
        return _ETCD_KEY.pack(main, b"_", rest >> 1) + b"t"
    return _ETCD_KEY.pack(main, b"_", rest >> 1)


def from_etcd_key(key: bytes) -> bytes:
    """Return a packed revision from etcd's form. Raises ValueError."""
    if len(key) == 17 and key.endswith(b"_\0\0\0\0\0\0\0\0") and key[0] == 0:
        return key[:8] + b"\0\0\0\0"
    tombstone = len(key) == 18 and key[17:] == b"t"
    if not (len(key) == 17 or tombstone) or key[8:9] != b"_":
        raise ValueError(f"not a revision: {key!r}")
    main, _, sub = _ETCD_KEY.unpack_from(key)
    if main > MAX_MAIN or sub > MAX_SUB:
        raise ValueError(f"revision {main}.{sub} is too large")
    return _REVISION.pack(main, sub << 1 | tombstone)
