"""The contents of log entries: encodes and decodes ``InternalRaftRequest`` without message objects.

After the request comes a header with its ID and, while auth is enabled, the user, as in etcd.

Releases of etcd treat v2 requests (field 2) differently. Up to 3.5, a member applies field 2 and ignores all
others. 3.6 panics at field 2, unless a member publishes itself or the cluster version there. 3.7 ignores
field 2, and panics if there is no other. So Kvorum writes two fields, and each release finds one that it can
apply:

- A client's v2 request is followed by an empty RangeRequest, which changes nothing. Its ID is in field 1 and
  not in a header, because ``etcdutl backup`` of etcd 3.5 drops all entries that have a header.
- What a member publishes is written in both forms (``published.py``).
- A request to skip revisions follows these two forms, and takes their place for members that know it.
"""

from collections.abc import Container
from contextlib import suppress
from typing import Final

from kvorum.proto.go_strings import text
from kvorum.proto.revision_skip_pb2 import RevisionSkip
from kvorum.proto.wire import SHORT, SHORT_VARINTS, fields, read_varint, varint
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.server import published
from kvorum.state import request_numbers as numbers
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.identity import decode as decode_identity
from kvorum.storage.v2.comparison import INDEX_KEY
from kvorum.storage.v2.request import MalformedRequestError, V2Request, is_raw

_TAGS: Final = {
    number: varint(number << 3 | 2)
    for number in (
        *range(numbers.V2, numbers.LEASE_CHECKPOINT + 1),
        numbers.AUTH_ENABLE,
        *range(numbers.AUTH_DISABLE, numbers.AUTH_STATUS + 1),
        *range(numbers.AUTH_USER_ADD, numbers.AUTH_ROLE_LIST + 1),
        *range(numbers.AUTH_ROLE_ADD, numbers.AUTH_ROLE_REVOKE_PERMISSION + 1),
        *range(numbers.CLUSTER_VERSION_SET, numbers.DOWNGRADE_INFO_SET + 1),
        numbers.REVISION_SKIP,
    )
}
_HEADER_TAG: Final = varint(100 << 3 | 2)
_ID_TAG: Final = b"\x08"
_HEADER_TAG_FIRST: Final = 0xA2
_HEADER_TAG_SECOND: Final = 0x06
_ID_TAG_BYTE: Final = 0x08
"""The bytes of these two tags as numbers, which ``decode`` can compare without making a slice."""
_HIGH_BITS: Final = bytes(byte >> 7 for byte in range(256))
_VARINT_SHAPES: Final = tuple(b"\1" * length + b"\0" for length in range(10))
"""By length minus one: the highest bits of the bytes of a varint."""
_NUMBER_OF_FAST_TAG: Final = {
    _TAGS[number][0]: number
    for number in (numbers.RANGE, numbers.PUT, numbers.DELETE_RANGE, numbers.TXN, numbers.COMPACTION)
}
_HEADER: Final = 100
_EMPTY_RANGE: Final = _TAGS[numbers.RANGE] + b"\0"
_AS_V2_PUT: Final = {
    numbers.CLUSTER_VERSION_SET: published.version_put,
    numbers.CLUSTER_MEMBER_ATTR_SET: published.attributes_put,
    numbers.REVISION_SKIP: published.attributes_put,
}


def encode(number: int, body: bytes, request_id: bytes, identity: bytes = b"") -> bytes:
    """Return the entry's data for the request ``body`` of field ``number``.

    ``request_id`` is a varint. The header holds it, followed by the encoded ``Identity``. Fields are in the
    order of their numbers, as Go's generated code writes them.
    """
    length = len(body)
    tag, size = _TAGS[number], SHORT_VARINTS[length] if length < SHORT else varint(length)
    if number == numbers.V2:
        return b"".join((_ID_TAG, request_id, tag, size, body, _EMPTY_RANGE))
    length = len(request_id) + len(identity) + 1
    header_size = SHORT_VARINTS[length] if length < SHORT else varint(length)
    if number < _HEADER:
        return b"".join((tag, size, body, _HEADER_TAG, header_size, _ID_TAG, request_id, identity))
    if number == numbers.REVISION_SKIP:
        tag = _TAGS[numbers.CLUSTER_MEMBER_ATTR_SET] + size + body + tag
    request, header = tag + size + body, _HEADER_TAG + header_size + _ID_TAG + request_id + identity
    as_v2_put = _AS_V2_PUT.get(number)
    if as_v2_put is None:
        return header + request
    put = as_v2_put(body)
    return _TAGS[numbers.V2] + varint(len(put)) + put + header + request


def decode(data: bytes, known: Container[bytes] = ()) -> tuple[bytes, int, bytes, bytes]:
    """Decode an entry's data; any bytes are accepted.

    If its ID is in ``known``, the request's bytes may be left out, which saves a copy.

    Returns:
        The request's ID as a varint, the number of the request's field, the request's bytes, and the user as
        an encoded ``Identity``. The field number is NO_REQUEST if the data is not an InternalRaftRequest, or
        an empty one.
    """
    number = _NUMBER_OF_FAST_TAG.get(data[0])
    if number is not None:
        at = 2
        length = data[1] if len(data) > 1 else 0
        if length > 127 and len(data) > 2 and data[2] < 128:
            length, at = length - 128 + data[2] * 128, 3
        elif length > 127:
            try:
                length, at = read_varint(data, 1)
            except IndexError:
                return _NOTHING
        end = at + length
        # Kvorum's own format: the request, then a header with only an ID and a user. Four bytes precede
        # the ID: two for the header's tag, one for the header's length, and one for the ID's tag.
        start, stop = end + 4, len(data)
        if (
            start < stop
            and data[end] == _HEADER_TAG_FIRST
            and data[end + 1] == _HEADER_TAG_SECOND
            and data[end + 3] == _ID_TAG_BYTE
        ):
            length = stop - start
            if data[end + 2] == length + 1 and data[stop - 1] < 128:
                header = data[start:stop]
                if length <= 10 and header.translate(_HIGH_BITS) == _VARINT_SHAPES[length - 1]:
                    return header, number, b"" if header in known else data[at:end], b""
                return _decode_header(header, number, data[at:end]) or _decode_slowly(data)
    return _decode_v2(data) or _decode_slowly(data)


def changes_data(entry: Entry) -> bool:
    """Return whether an entry may change what clients have stored, unlike those that each start logs."""
    if entry.type != ENTRY_NORMAL or not entry.data:
        return False
    _, number, body, _ = decode(entry.data)
    if number == numbers.V2:
        with suppress(MalformedRequestError):
            return not V2Request.decode(body).path.startswith(("/0/", INDEX_KEY))
    return number not in (numbers.RANGE, numbers.CLUSTER_VERSION_SET, numbers.CLUSTER_MEMBER_ATTR_SET)


def is_forced_skip(entry: Entry) -> bool:
    """Return whether ``--force-new-cluster`` has appended an entry to skip revisions."""
    if entry.type != ENTRY_NORMAL or not entry.data:
        return False
    _, number, body, _ = decode(entry.data)
    return number == numbers.REVISION_SKIP and RevisionSkip.FromString(body).is_forced


def _decode_v2(data: bytes) -> tuple[bytes, int, bytes, bytes] | None:
    """Decode a v2 request as ``encode`` writes it; return None for all other data."""
    if len(data) < 24 or data[0] != _ID_TAG[0] or not data.endswith(_EMPTY_RANGE):
        return None
    last = 1
    while last < 10 and data[last] > 127:
        last += 1
    if not 0 < data[last] < (2 if last == 10 else 128) or data[last + 1] != numbers.V2 << 3 | 2:
        return None
    try:
        length, at = read_varint(data, last + 2)
    except IndexError:
        return None
    if length <= len("DELETE") or at + length + len(_EMPTY_RANGE) != len(data):
        return None  # so short a field may be the method of a raw request
    return data[1 : last + 1], numbers.V2, data[at : at + length], b""


def _decode_header(header: bytes, number: int, body: bytes) -> tuple[bytes, int, bytes, bytes] | None:
    """Split a header into its ID and its user; return None if it contains anything else."""
    end = 1
    while header[end - 1] > 127:  # its last byte is not
        end += 1
    try:
        decode_identity(header[end:])
    except ValueError, IndexError:
        return None
    return header[:end], number, body, header[end:]


_NOTHING: Final = (b"\0", numbers.NO_REQUEST, b"", b"")


def _decode_slowly(data: bytes) -> tuple[bytes, int, bytes, bytes]:
    """Decode entries of etcd's members, and malformed data.

    Several fields with the same number are concatenated, as in protobuf. If there are several requests, the
    one with the lowest field number counts, unless one skips revisions.
    """
    try:
        if data[0] == _ID_TAG[0] and is_raw(data):
            return varint(read_varint(data, 1)[0]), numbers.V2, data, b""
        request_id = 0
        parts: dict[int, list[bytes]] = {}
        for number, content in fields(data):
            if isinstance(content, bytes):
                parts.setdefault(number, []).append(content)
            elif number == 1:
                request_id = content
        header: dict[int, int | bytes] = dict(fields(b"".join(parts.pop(_HEADER, ()))))
    except ValueError:
        return _NOTHING
    header_id, username, revision = (header.get(number) for number in (1, 2, 3))
    identity = Identity(
        text(username) if isinstance(username, bytes) else "", revision if isinstance(revision, int) else 0
    )
    request_id = request_id or (header_id if isinstance(header_id, int) else 0)
    number = (
        numbers.REVISION_SKIP if numbers.REVISION_SKIP in parts else min(parts, default=numbers.NO_REQUEST)
    )
    return varint(request_id), number, b"".join(parts.get(number, ())), identity.encode()
