"""``V2Request``: a request to the v2 store, and its encoding in the log.

The encoding is ``etcdserverpb.Request`` (tests/facts/wire.json). It is field 2 of an InternalRaftRequest, or
the whole data of an entry if a member of etcd up to 3.5 proposed it (``is_raw``).

It is parsed by hand for two reasons. Text need not be UTF-8, because Go's strings are bytes (kept by
surrogateescape). And etcd tells the two forms apart by parsing an InternalRaftRequest first, so the parser
must be as strict as Go's.
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.proto.wire import int64, read_varint, varint

_VARINT: Final = 0
_FIXED64: Final = 1
_DELIMITED: Final = 2
_FIXED32: Final = 5

_RAW_METHODS: Final = frozenset((b"POST", b"PUT", b"DELETE", b"QGET", b"SYNC", b"GET", b"HEAD"))


class MalformedRequestError(ValueError):
    """The bytes are not an etcdserverpb.Request."""


@final
class V2Request:
    """A request. In the log, ``method`` is POST, PUT, DELETE, QGET or SYNC; GET and HEAD are never logged.

    ``expiration`` and ``time`` are in nanoseconds since 1970, or 0. ``prev_exist`` and ``refresh`` are None
    if the client didn't set them. ``since`` is the index from which to watch. ``id`` is set by members that
    propose raw requests.
    """

    __slots__ = (
        "dir",
        "expiration",
        "id",
        "method",
        "path",
        "prev_exist",
        "prev_index",
        "prev_value",
        "quorum",
        "recursive",
        "refresh",
        "since",
        "sorted",
        "stream",
        "time",
        "val",
        "wait",
    )

    def __init__(self, method: str, path: str = "", val: str = "") -> None:
        self.id = 0
        self.method = method
        self.path = path
        self.val = val
        self.dir = False
        self.prev_value = ""
        self.prev_index = 0
        self.prev_exist: bool | None = None
        self.expiration = 0
        self.wait = False
        self.since = 0
        self.recursive = False
        self.sorted = False
        self.quorum = False
        self.time = 0
        self.stream = False
        self.refresh: bool | None = None

    def encode(self) -> bytes:
        """Return the encoded request. Zero values are left out."""
        parts = [b"\x08" + varint(self.id)] if self.id else []
        if self.method:
            parts.append(_METHOD_FIELDS.get(self.method) or _text_field(b"\x12", self.method))
        if self.path:
            parts.append(_text_field(b"\x1a", self.path))
        if self.val:
            parts.append(_text_field(b"\x22", self.val))
        if self.dir:
            parts.append(b"\x28\x01")
        if self.prev_value:
            parts.append(_text_field(b"\x32", self.prev_value))
        if self.prev_index:
            parts.append(b"\x38" + varint(self.prev_index))
        if self.prev_exist is not None:
            parts.append(b"\x40\x01" if self.prev_exist else b"\x40\x00")
        if self.expiration:
            parts.append(b"\x48" + varint(self.expiration))
        if self.recursive:
            parts.append(b"\x60\x01")
        if self.sorted:
            parts.append(b"\x68\x01")
        if self.time:
            parts.append(b"\x78" + varint(self.time))
        if self.refresh is not None:
            parts.append(b"\x88\x01\x01" if self.refresh else b"\x88\x01\x00")
        return b"".join(parts)

    @staticmethod
    def decode(data: bytes) -> V2Request:
        """Parse an encoded request.

        Raises:
            MalformedRequestError: the bytes are invalid by Go's rules.
        """
        request = V2Request("")
        at = 0
        try:
            while at < len(data):
                tag, at = read_varint(data, at)
                number, kind = tag >> 3, tag & 7
                field = _FIELDS.get(number)
                if field is None:
                    at = _skip(data, at, kind)
                elif field[1] != kind:
                    raise MalformedRequestError(f"wrong wire type {kind} of field {number}")
                elif kind == _DELIMITED:
                    size, start = read_varint(data, at)
                    at = start + size
                    if at > len(data):
                        raise MalformedRequestError("the data ends inside a field")
                    setattr(request, field[0], data[start:at].decode("utf-8", "surrogateescape"))
                else:
                    value, at = read_varint(data, at)
                    setattr(request, field[0], field[2](value))
        except IndexError:
            raise MalformedRequestError("the data ends inside a number") from None
        return request


def _text_field(tag: bytes, text: str) -> bytes:
    raw = text.encode("utf-8", "surrogateescape")
    return tag + varint(len(raw)) + raw


_METHOD_FIELDS: Final = {method: _text_field(b"\x12", method) for method in ("PUT", "POST", "DELETE")}


_FIELDS: Final[dict[int, tuple[str, int, Callable[[int], object]]]] = {
    1: ("id", _VARINT, int),
    2: ("method", _DELIMITED, int),
    3: ("path", _DELIMITED, int),
    4: ("val", _DELIMITED, int),
    5: ("dir", _VARINT, bool),
    6: ("prev_value", _DELIMITED, int),
    7: ("prev_index", _VARINT, int),
    8: ("prev_exist", _VARINT, bool),
    9: ("expiration", _VARINT, int64),
    10: ("wait", _VARINT, bool),
    11: ("since", _VARINT, int),
    12: ("recursive", _VARINT, bool),
    13: ("sorted", _VARINT, bool),
    14: ("quorum", _VARINT, bool),
    15: ("time", _VARINT, int64),
    16: ("stream", _VARINT, bool),
    17: ("refresh", _VARINT, bool),
}
"""By field number: the attribute, the wire type, and the conversion of a number."""


def _skip(data: bytes, at: int, kind: int) -> int:
    """Return the position after an unknown field."""
    if kind == _VARINT:
        return read_varint(data, at)[1]
    if kind == _DELIMITED:
        length, at = read_varint(data, at)
        at += length
    elif kind in (_FIXED64, _FIXED32):
        at += 8 if kind == _FIXED64 else 4
    else:
        raise MalformedRequestError(f"wire type {kind}")
    if at > len(data):
        raise MalformedRequestError("the data ends inside a field")
    return at


def is_raw(data: bytes) -> bool:
    """Return whether an entry's data is a raw request, not an InternalRaftRequest.

    Both begin with an ID in field 1. Field 2 is the method in a raw request, but a whole V2 request in the
    other. If field 2 is a known method, the entry is a raw request. It cannot be the other form, because the
    letters of a method are not a valid V2 request (etcd ``applyEntryNormal``, ``pbutil.MaybeUnmarshal``).
    """
    if data[:1] != b"\x08":
        return False
    try:
        _, at = read_varint(data, 1)
        return data[at : at + 1] == b"\x12" and data[at + 2 : at + 2 + data[at + 1]] in _RAW_METHODS
    except IndexError:
        return False
