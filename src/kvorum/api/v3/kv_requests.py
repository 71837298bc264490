"""Decodes the request of a KV call, once: the result stays in ``call.parsed`` for all who need it."""

from typing import Final, final

from kvorum import errors
from kvorum.api.v3.service import known_fields, parse
from kvorum.base import limits
from kvorum.errors import EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from kvorum.state.apply import decode, quick_decode
from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp

RANGE: Final = "/etcdserverpb.KV/Range"
PUT: Final = "/etcdserverpb.KV/Put"
DELETE_RANGE: Final = "/etcdserverpb.KV/DeleteRange"
TXN: Final = "/etcdserverpb.KV/Txn"
PATHS: Final = frozenset((RANGE, PUT, DELETE_RANGE, TXN))


@final
class KvRequests:
    """The decoders of one member.

    Those for handlers raise EtcdError as ``service.parse`` does. The decoders of writes leave the
    request as it enters the log (``service.known_fields``) for ``take_body``.
    """

    __slots__ = ("_max_total",)

    def __init__(self, max_txn_ops: int) -> None:
        self._max_total: Final = max_txn_ops * limits.NESTED_TXN_OPS_FACTOR

    def before_handler(self, call: UnaryCall, body: bytes) -> KvOp | None:
        """Return the request to an interceptor, or None if it is malformed, or its method is not in PATHS."""
        path = call.request.path
        try:
            if path == PUT:
                return self.put(call, body)
            if path == TXN:
                return self.txn(call, body)
            if path == DELETE_RANGE:
                return self.delete(call, body)
            if path == RANGE:
                return self.range(call, body)
        except EtcdError as error:  # the handler will refuse the call
            errors.drop_frames(error)
        return None

    def of(self, call: UnaryCall) -> KvOp | None:
        """Return the same for a call that has ended, or None if its request was too long to keep."""
        kept = call.parsed
        if isinstance(kept, KvOp):
            return kept
        body = kept.body or call.message
        request = self.before_handler(call, body) if body else None
        call.parsed = kept  # a cancelled call may stay in a queue
        return request

    @staticmethod
    def range(call: UnaryCall, body: bytes) -> RangeOp:
        if isinstance(call.parsed, RangeOp):
            return call.parsed
        request = quick_decode.read_range(body, 0, len(body)) or decode.range_of(parse(RangeRequest, body))
        call.parsed = request
        return request

    def put(self, call: UnaryCall, body: bytes) -> PutOp:
        if isinstance(call.parsed, PutOp):
            return call.parsed
        request = quick_decode.read_put(body, 0, len(body))
        if request is None:
            message = parse(PutRequest, body)
            request, body = decode.put_of(message), known_fields(message)
        call.parsed, request.body = request, body
        return request

    def delete(self, call: UnaryCall, body: bytes) -> DeleteOp:
        if isinstance(call.parsed, DeleteOp):
            return call.parsed
        request = quick_decode.read_delete(body, 0, len(body))
        if request is None:
            message = parse(DeleteRangeRequest, body)
            request, body = decode.delete_of(message), known_fields(message)
        call.parsed, request.body = request, body
        return request

    def txn(self, call: UnaryCall, body: bytes) -> TxnOp:
        """Decode a TxnRequest. Raises ERR_TOO_MANY_OPS, too."""
        if isinstance(call.parsed, TxnOp):
            return call.parsed
        request = quick_decode.read_txn(body)
        if request is None:
            max_elements = self._max_total * limits.MAX_ELEMENTS_PER_OPERATION
            message = parse(TxnRequest, body, max_elements, errors.ERR_TOO_MANY_OPS)
            request = decode.txn_of(message, self._max_total)
            body = known_fields(message)
        call.parsed, request.body = request, body
        return request
