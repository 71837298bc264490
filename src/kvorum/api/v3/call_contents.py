"""What interceptors read in the request and the response of a v3 call."""

from typing import Final

from kvorum.net.calls import Call
from kvorum.proto.rpc_pb2 import ResponseHeader
from kvorum.proto.wire import read_varint

_HEAD_BYTES: Final = 64
"""A response's header and the number after it are shorter."""
_SECOND_FIELD_TAG: Final = 0x10


def revision_of(call: Call) -> int:
    """Return the revision of a response, or 0. Only the frequent writes have it in their record."""
    if call.revision or not call.response or not call.response[0]:
        return call.revision
    head = call.response[0]
    return ResponseHeader.FromString(head[2 : 2 + head[1]]).revision


def number_after_header(pieces: list[bytes]) -> int:
    """Return the second field of a response: ``deleted``, or ``succeeded``. A long response is not joined."""
    head = pieces[0] if len(pieces) == 1 else b"".join([one[:_HEAD_BYTES] for one in pieces[:_HEAD_BYTES]])
    at = 2 + head[1]
    return read_varint(head, at + 1)[0] if at < len(head) and head[at] == _SECOND_FIELD_TAG else 0
