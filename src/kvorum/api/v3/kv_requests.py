"""Decodes the request of a KV call, once: the result stays in ``call.parsed`` for all who need it."""

from typing import Final, final

from kvorum import errors
from kvorum.api.v3.service import known_fields, parse
from kvorum.base import limits
from kvorum.net.grpc.server import UnaryCall
from kvorum.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from kvorum.state.apply import decode, quick_decode
from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp

RANGE: Final = "/etcdserverpb.KV/Range"
PUT: Final = "/etcdserverpb.KV/Put"
DELETE_RANGE: Final = "/etcdserverpb.KV/DeleteRange"
TXN: Final = "/etcdserverpb.KV/Txn"


@final
class KvRequests:
    """The decoders of one member. They raise EtcdError as ``service.parse`` does.

    The decoders of writes also return the request as it enters the log (``service.known_fields``).
    """

    __slots__ = ("_max_total",)

    def __init__(self, max_txn_ops: int) -> None:
        self._max_total: Final = max_txn_ops * limits.NESTED_TXN_OPS_FACTOR

    def of(self, call: UnaryCall, body: bytes) -> KvOp | None:
        """Return the request of any call, or None if its method is not one of the four."""
        if isinstance(call.parsed, KvOp):
            return call.parsed
        path = call.request.path
        if path == RANGE:
            return self.range(call, body)
        if path == PUT:
            return self.put(call, body)[0]
        if path == DELETE_RANGE:
            return self.delete(call, body)[0]
        return self.txn(call, body)[0] if path == TXN else None

    def range(self, call: UnaryCall, body: bytes) -> RangeOp:
        """Decode a RangeRequest."""
        request = quick_decode.read_range(body, 0, len(body)) or decode.range_of(parse(RangeRequest, body))
        call.parsed = request
        return request

    def put(self, call: UnaryCall, body: bytes) -> tuple[PutOp, bytes]:
        """Decode a PutRequest."""
        request = quick_decode.read_put(body, 0, len(body))
        if request is None:
            message = parse(PutRequest, body)
            request, body = decode.put_of(message), known_fields(message)
        call.parsed = request
        return request, body

    def delete(self, call: UnaryCall, body: bytes) -> tuple[DeleteOp, bytes]:
        """Decode a DeleteRangeRequest."""
        request = quick_decode.read_delete(body, 0, len(body))
        if request is None:
            message = parse(DeleteRangeRequest, body)
            request, body = decode.delete_of(message), known_fields(message)
        call.parsed = request
        return request, body

    def txn(self, call: UnaryCall, body: bytes) -> tuple[TxnOp, bytes]:
        """Decode a TxnRequest. Raises ERR_TOO_MANY_OPS, too."""
        request = quick_decode.read_txn(body)
        if request is None:
            max_elements = self._max_total * limits.MAX_ELEMENTS_PER_OPERATION
            message = parse(TxnRequest, body, max_elements, errors.ERR_TOO_MANY_OPS)
            request = decode.txn_of(message, self._max_total)
            body = known_fields(message)
        call.parsed = request
        return request, body
