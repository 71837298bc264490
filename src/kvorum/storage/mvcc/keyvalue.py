"""``mvccpb.KeyValue``, encoded and decoded by hand.

A KeyValue is serialized once, when it is put. From then on it is passed on as bytes. The bytes equal those of
gogo and upb: fields in the order of their numbers, zero values left out.

    key = 1 (bytes) · create_revision = 2 · mod_revision = 3 · version = 4 · value = 5 (bytes) · lease = 6

A tombstone is stored as a KeyValue that has only a key. In a watch event it also has its mod_revision.
"""

import re
from functools import lru_cache
from typing import Final, NamedTuple

from kvorum.proto.wire import SHORT, SHORT_VARINTS, int64, read_varint, varint
from kvorum.storage.mvcc.checksum import CHECKSUM_BYTES

_KEY: Final = 0x0A
_CREATE: Final = 0x10
_MOD: Final = 0x18
_VERSION: Final = 0x20
_VALUE: Final = 0x2A
_LEASE: Final = 0x30


def revisions_field(create: int, mod: int, version: int) -> bytes:
    """Serialize create revision, mod revision and version, the three fields between key and value."""
    return b"".join(
        (
            b"\x10" + varint(create) if create else b"",
            b"\x18" + varint(mod) if mod else b"",
            b"\x20" + varint(version) if version else b"",
        )
    )


def lease_field(lease: int) -> bytes:
    """Serialize a lease other than 0, which is the last field."""
    return b"\x30" + varint(lease)


def encode(key: bytes, create: int, mod: int, version: int, value: bytes, lease: int) -> bytes:
    kv = encode_around(
        key, revisions_field(create, mod, version), value, lease_field(lease) if lease else b""
    )
    return kv if key else kv[2:]


def encode_around(key: bytes, revisions: bytes, value: bytes, lease: bytes) -> bytes:
    """Serialize a KeyValue whose key is not empty. ``revisions`` and ``lease`` are serialized already."""
    size = len(key)
    key_size = SHORT_VARINTS[size] if size < SHORT else varint(size)
    if not value:
        return b"".join((b"\n", key_size, key, revisions, lease))
    size = len(value)
    value_size = SHORT_VARINTS[size] if size < SHORT else varint(size)
    if lease:
        return b"".join((b"\n", key_size, key, revisions, b"*", value_size, value, lease))
    return b"\n%b%b%b*%b" % (key_size, key, revisions, value_size) + value


def encode_key(key: bytes) -> bytes:
    """Serialize a KeyValue that has only a key, the stored form of a tombstone."""
    size = len(key)
    return b"\n" + (SHORT_VARINTS[size] if size < SHORT else varint(size)) + key if key else b""


def key_of(kv: bytes) -> bytes:
    if not len(kv) or kv[0] != _KEY:
        return b""
    length = kv[1]
    if length < 0x80:
        return kv[2 : 2 + length]
    length, at = read_varint(kv, 1)
    return kv[at : at + length]


def key_of_stored(stored: bytes) -> bytes:
    """Return the key of a KeyValue that is followed by its checksum."""
    return key_of(stored) if len(stored) > CHECKSUM_BYTES else b""


def key_end(kv: bytes) -> int:
    length, at = read_varint(kv, 1)
    return at + length


def is_delete(change: bytes) -> bool:
    """Return whether a change is a deletion: puts have a create revision, tombstones do not."""
    at = key_end(change)
    return at == len(change) or change[at] != _CREATE


_NUMBER: Final = rb"[\x80-\xff]*[\x00-\x7f]"
_VARINT: Final = rb"(%b)" % _NUMBER
_match_revisions: Final = re.compile(
    rb"(?:\x10%b)?(?:\x18%b)?(?:\x20%b)?" % (_VARINT, _VARINT, _VARINT)
).match

_skip_revisions: Final = re.compile(rb"\x10%b\x18%b\x20%b" % (_NUMBER, _NUMBER, _NUMBER)).match
"""Match the same if all three are there. The pattern has no groups and no options, which halves its time."""

_match_creation: Final = re.compile(rb"\x10%b\x18\1\x20\x01" % _VARINT).match


def is_creation(kv: bytes) -> bool:
    return _match_creation(kv, kv[1] + 2 if kv[1] < 0x80 else key_end(kv)) is not None


@lru_cache(4096)
def _number(encoded: bytes | None) -> int:
    return read_varint(encoded, 0)[0] if encoded else 0


def _revisions_of(kv: bytes) -> re.Match[bytes]:
    if kv[:1] != b"\n":
        at = 0
    elif kv[1] < 0x80:
        at = kv[1] + 2
    else:
        at = key_end(kv)
    found = _match_revisions(kv, at)
    assert found is not None, "all three may be left out"
    return found


def create_revision_of(kv: bytes) -> int:
    """Return the create revision of a put. This function and the next ones suit thousands of keys."""
    return _number(_revisions_of(kv)[1])


def mod_revision_of(kv: bytes) -> int:
    return _number(_revisions_of(kv)[2])


def version_of(kv: bytes) -> int:
    return _number(_revisions_of(kv)[3])


def value_of(kv: bytes) -> bytes:
    found = _skip_revisions(kv, kv[1] + 2) if kv and kv[0] == _KEY and kv[1] < 0x80 else None
    at = (found or _revisions_of(kv)).end()
    if at == len(kv) or kv[at] != _VALUE:
        return b""
    length = kv[at + 1]
    if length < 0x80:
        return kv[at + 2 : at + 2 + length]
    length, at = read_varint(kv, at + 1)
    return kv[at : at + length]


def lease_of(kv: bytes) -> int:
    """Return the lease of a change, 0 for none. A deletion has none."""
    at = 0
    if kv and kv[0] == _KEY:
        at = kv[1] + 2 if kv[1] < 0x80 else key_end(kv)
    while at < len(kv) and kv[at] <= _VERSION:
        at += 2
        while kv[at - 1] > 0x7F:
            at += 1
    if at < len(kv) and kv[at] == _VALUE:
        length, at = read_varint(kv, at + 1)
        at += length
    return int64(read_varint(kv, at + 1)[0]) if at < len(kv) else 0


class KeyValueView(NamedTuple):
    """The fields of a serialized KeyValue. The value is ``kv[value_start:value_end]``, not copied."""

    key: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int
    value_start: int
    value_end: int


def parse(kv: bytes) -> KeyValueView:
    """Parse a KeyValue that this module has encoded; its known field order makes a search unnecessary."""
    at = 0
    key = b""
    if kv and kv[0] == _KEY:
        length, at = read_varint(kv, 1)
        key = kv[at : at + length]
        at += length
    create, mod, version, lease, start, stop = parse_after_key(kv, at, len(kv))
    return KeyValueView(key, create, mod, version, lease, start, stop)


def parse_after_key(kv: bytes, at: int, end: int) -> tuple[int, int, int, int, int, int]:
    """Return the numbers of ``KeyValueView`` from ``kv[at:end]``. Raises ValueError or IndexError."""
    create = mod = version = lease = start = stop = 0
    if at < end and kv[at] == _CREATE:
        create, at = read_varint(kv, at + 1)
    if at < end and kv[at] == _MOD:
        mod, at = read_varint(kv, at + 1)
    if at < end and kv[at] == _VERSION:
        version, at = read_varint(kv, at + 1)
    if at < end and kv[at] == _VALUE:
        length, start = read_varint(kv, at + 1)
        at = stop = start + length
    if at < end and kv[at] == _LEASE:
        lease, at = read_varint(kv, at + 1)
        if lease >> 63:
            lease -= 1 << 64
    if at != end:
        raise ValueError(f"not a KeyValue at offset {at} of {end}")
    return create, mod, version, lease, start, stop


def without_value(kv: bytes) -> bytes:
    found = _skip_revisions(kv, kv[1] + 2) if kv and kv[0] == _KEY and kv[1] < 0x80 else None
    at = (found or _revisions_of(kv)).end()
    if at == len(kv) or kv[at] != _VALUE:
        return kv
    length = kv[at + 1]
    if length < 0x80:
        rest = at + 2 + length
    else:
        length, rest = read_varint(kv, at + 1)
        rest += length
    return kv[:at] if rest == len(kv) else kv[:at] + kv[rest:]
