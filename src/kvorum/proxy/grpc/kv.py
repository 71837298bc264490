"""The KV service of the v3 proxy: it adds the namespace, and keeps serializable reads in order.

Unlike etcd's proxy, it caches no responses. Only a member knows that a lease has expired, that another client
has written a key, or that a user has lost a permission.

A serializable read is repeated as a linearizable one if the member has not applied an earlier write through
this proxy, which can happen after a change of members. With ``--experimental-serializable-ordering``, the
same holds for an earlier read. Source of behaviour: etcd ``server/proxy/grpcproxy/kv.go``,
``client/v3/ordering``.
"""

from collections.abc import Iterator
from typing import Final, final

from google.protobuf.message import DecodeError, Message

from kvorum.base import limits
from kvorum.client.namespace import KeyRequest, Namespace
from kvorum.errors import ERR_EMPTY_KEY, ERR_TOO_MANY_OPS
from kvorum.net.grpc.messages import unreadable_message
from kvorum.proto import rpc_pb2
from kvorum.proto.elements import takes_long_to_parse
from kvorum.proxy.grpc.history import SeenHistory, header_of
from kvorum.proxy.grpc.passthrough import SendRequest
from kvorum.proxy.grpc.upstream import Metadata
from kvorum.proxy.metrics import GrpcProxyMetrics


@final
class KvProxy:
    def __init__(
        self, history: SeenHistory, namespace: Namespace, metrics: GrpcProxyMetrics, *, is_ordered: bool
    ) -> None:
        self._history: Final = history
        self._namespace: Final = namespace
        self._metrics: Final = metrics
        self._is_ordered: Final = is_ordered

    async def range(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        request = parsed(rpc_pb2.RangeRequest, message)
        self._metrics.serializable_reads += request.serializable
        if self._namespace:
            message = self._entered(request)
        oldest = self._history.revision if self._is_ordered else self._history.written_revision
        answer = await send(message)
        if request.serializable and header_of(answer).revision < oldest:
            request.serializable = False
            answer = await send(request.SerializeToString())
        return self._left(rpc_pb2.RangeResponse.FromString(answer)) if self._namespace else answer

    async def put(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        request = parsed(rpc_pb2.PutRequest, message)
        if not self._namespace:
            return await send(message)
        return self._left(rpc_pb2.PutResponse.FromString(await send(self._entered(request))))

    async def delete_range(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        request = parsed(rpc_pb2.DeleteRangeRequest, message)
        if not self._namespace:
            return await send(message)
        return self._left(rpc_pb2.DeleteRangeResponse.FromString(await send(self._entered(request))))

    async def txn(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        if not self._namespace:
            return await send(message)
        return self._left(rpc_pb2.TxnResponse.FromString(await send(self._entered(parsed_txn(message)))))

    async def time_to_live(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        """Serve Lease.LeaseTimeToLive, whose response contains keys."""
        answer = await send(message)
        if not self._namespace or not parsed(rpc_pb2.LeaseTimeToLiveRequest, message).keys:
            return answer
        return self._left(rpc_pb2.LeaseTimeToLiveResponse.FromString(answer))

    def _entered(self, request: KeyRequest | rpc_pb2.TxnRequest) -> bytes:
        if not isinstance(request, rpc_pb2.TxnRequest) and not request.key:  # the prefix would make it valid
            raise ERR_EMPTY_KEY
        self._namespace.enter(request)
        return request.SerializeToString()

    def _left(self, answer: Message) -> bytes:
        self._namespace.leave(answer)
        return answer.SerializeToString()


def parsed[M: Message](kind: type[M], message: bytes) -> M:
    """Parse a client's message. Raises StatusError with grpc-go's text if it is invalid."""
    try:
        return kind.FromString(message)
    except DecodeError:
        raise unreadable_message() from None


def parsed_txn(message: bytes) -> rpc_pb2.TxnRequest:
    """Parse a client's transaction. Raises as ``parsed``, or EtcdError if that would take seconds."""
    if takes_long_to_parse(message, rpc_pb2.TxnRequest, limits.MAX_REQUEST_ELEMENTS):
        raise ERR_TOO_MANY_OPS
    return parsed(rpc_pb2.TxnRequest, message)


def written_intervals(txn: rpc_pb2.TxnRequest) -> Iterator[tuple[bytes, bytes]]:
    """Yield the keys and ranges that a transaction may write."""
    for operation in (*txn.success, *txn.failure):
        kind = operation.WhichOneof("request")
        if kind == "request_put":
            yield operation.request_put.key, b""
        elif kind == "request_delete_range":
            yield operation.request_delete_range.key, operation.request_delete_range.range_end
        elif kind == "request_txn":
            yield from written_intervals(operation.request_txn)
