"""What interceptors read in the request and the response of a v3 call."""

from typing import Final

from kvorum.net.calls import CallRecord
from kvorum.proto.rpc_pb2 import ResponseHeader
from kvorum.proto.wire import read_varint
from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp

_HEAD_BYTES: Final = 64
"""A response's header and the number after it are shorter."""
_HEADER_TAG: Final = b"\x0a"
_SECOND_FIELD_TAG: Final = 0x10


def first_keys(request: KvOp | None) -> tuple[bytes, bytes]:
    """Return the key and the ``range_end`` of a request's first operation, or else of its first condition."""
    if isinstance(request, TxnOp):
        operations = request.success or request.failure
        if operations:
            return first_keys(operations[0])
        if request.compares:
            return request.compares[0].key, request.compares[0].range_end
    if isinstance(request, (RangeOp, DeleteOp)):
        return request.key, request.range_end
    return request.key if isinstance(request, PutOp) else b"", b""


def revision_of(call: CallRecord) -> int:
    """Return the revision of a response, or 0. Only the frequent writes have it in their record."""
    if call.revision or not call.response or not call.response[0].startswith(_HEADER_TAG):
        return call.revision
    head = call.response[0]
    return ResponseHeader.FromString(head[2 : 2 + head[1]]).revision


def number_after_header(pieces: list[bytes]) -> int:
    """Return the second field of a response: ``deleted``, or ``succeeded``. A long response is not joined."""
    head = pieces[0] if len(pieces) == 1 else b"".join([one[:_HEAD_BYTES] for one in pieces[:_HEAD_BYTES]])
    at = 2 + head[1]
    return read_varint(head, at + 1)[0] if at < len(head) and head[at] == _SECOND_FIELD_TAG else 0
