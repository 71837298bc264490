"""The KV service of the v3 proxy: serializable ranges come from the cache, all else from a member.

Responses to linearizable ranges are cached for later serializable ones. A write invalidates the keys that it
changes, both before it is sent and after it has ended. With ``--experimental-serializable-ordering``, a read
that returns an older revision than an earlier read is repeated as a linearizable one. Source of behaviour:
etcd ``server/proxy/grpcproxy/kv.go``, ``client/v3/ordering``.
"""

from collections.abc import Iterator
from typing import Final, TypeVar, final

from google.protobuf.message import DecodeError, Message

from kvorum.base import limits
from kvorum.client.namespace import Namespace
from kvorum.errors import ERR_COMPACTED, ERR_EMPTY_KEY, ERR_TOO_MANY_OPS
from kvorum.net.grpc.messages import unreadable_message
from kvorum.proto import rpc_pb2
from kvorum.proto.elements import takes_long_to_parse
from kvorum.proxy.grpc.cache import Cache
from kvorum.proxy.grpc.history import header_of
from kvorum.proxy.grpc.passthrough import SendRequest
from kvorum.proxy.grpc.upstream import CREDENTIALS, Metadata, Upstream
from kvorum.proxy.metrics import GrpcProxyMetrics

_EVERY_KEY: Final = (b"", b"\0")
M = TypeVar("M", bound=Message)


@final
class KvProxy:
    """Handles the methods of the KV service."""

    def __init__(
        self, upstream: Upstream, namespace: Namespace, metrics: GrpcProxyMetrics, *, is_ordered: bool
    ) -> None:
        self._upstream: Final = upstream
        self._namespace: Final = namespace
        self._metrics: Final = metrics
        self._is_ordered: Final = is_ordered
        self.cache: Final = Cache()
        self._seen_revision = 0
        upstream.history.on_restore.append(self._forget)

    async def range(self, message: bytes, send: SendRequest, metadata: Metadata) -> bytes:
        """Handle KV.Range."""
        request = parsed(rpc_pb2.RangeRequest, message)
        name = _cache_key(request, metadata)
        if request.serializable:
            if 0 < request.revision < self.cache.compacted_revision:
                self._metrics.cache_hits += 1
                raise ERR_COMPACTED
            kept = self.cache.get(name)
            if kept is not None:
                self._metrics.cache_hits += 1
                return kept
            self._metrics.cache_misses += 1
        if not request.key:
            raise ERR_EMPTY_KEY
        ticket = self.cache.begin(name, request)
        try:
            answer = await self._range(request, message, send)
        except BaseException:
            self.cache.drop(ticket)
            raise
        if revision_of(answer) >= self._upstream.latest_revision:
            self.cache.keep(ticket, answer)
        else:  # the member has not applied this proxy's last write yet
            self.cache.drop(ticket)
        self._count()
        return answer

    async def put(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        """Handle KV.Put."""
        request = parsed(rpc_pb2.PutRequest, message)
        if not request.key:
            raise ERR_EMPTY_KEY
        written = [(request.key, b"")]
        if not self._namespace:
            return await self._write(message, send, written)
        self._namespace.enter(request)
        answer = await self._write(request.SerializeToString(), send, written)
        put = rpc_pb2.PutResponse.FromString(answer)
        self._namespace.leave(put)
        return put.SerializeToString()

    async def delete_range(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        """Handle KV.DeleteRange."""
        request = parsed(rpc_pb2.DeleteRangeRequest, message)
        if not request.key:
            raise ERR_EMPTY_KEY
        written = [(request.key, request.range_end)]
        if not self._namespace:
            return await self._write(message, send, written)
        self._namespace.enter(request)
        answer = await self._write(request.SerializeToString(), send, written)
        deleted = rpc_pb2.DeleteRangeResponse.FromString(answer)
        self._namespace.leave(deleted)
        return deleted.SerializeToString()

    async def txn(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        """Handle KV.Txn.

        The compared keys are invalidated as well, because the result may reveal newer values.
        """
        if takes_long_to_parse(message, rpc_pb2.TxnRequest, limits.MAX_REQUEST_ELEMENTS):
            if self._namespace:
                raise ERR_TOO_MANY_OPS
            return await self._write(message, send, [_EVERY_KEY])  # finding the keys would take seconds
        request = parsed(rpc_pb2.TxnRequest, message)
        written = list(written_intervals(request, with_compares=True))
        if not self._namespace:
            return await self._write(message, send, written)
        self._namespace.enter_txn(request)
        answer = await self._write(request.SerializeToString(), send, written)
        done = rpc_pb2.TxnResponse.FromString(answer)
        self._namespace.leave_txn(done)
        return done.SerializeToString()

    async def compact(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        """Handle KV.Compact."""
        request = parsed(rpc_pb2.CompactionRequest, message)
        answer = await send(message)
        self.cache.compacted(request.revision)
        return answer

    # --- within -------------------------------------------------------------------------------------------

    async def _range(self, request: rpc_pb2.RangeRequest, message: bytes, send: SendRequest) -> bytes:
        answer = await self._range_in_namespace(request, message, send)
        revision = revision_of(answer)
        if self._is_ordered and request.serializable and revision < self._seen_revision:
            again = rpc_pb2.RangeRequest()
            again.CopyFrom(request)
            again.serializable = False
            answer = await self._range_in_namespace(again, again.SerializeToString(), send)
            revision = revision_of(answer)
        self._seen_revision = max(self._seen_revision, revision)
        return answer

    async def _range_in_namespace(
        self, request: rpc_pb2.RangeRequest, message: bytes, send: SendRequest
    ) -> bytes:
        if not self._namespace:
            return await send(message)
        inside = rpc_pb2.RangeRequest()
        inside.CopyFrom(request)
        self._namespace.enter(inside)
        answer = rpc_pb2.RangeResponse.FromString(await send(inside.SerializeToString()))
        self._namespace.leave(answer)
        return answer.SerializeToString()

    async def _write(self, message: bytes, send: SendRequest, written: list[tuple[bytes, bytes]]) -> bytes:
        self._invalidate(written)
        try:
            answer = await send(message)
        finally:  # after an error, too: the write may have been applied
            self._invalidate(written)
        self._upstream.latest_revision = max(self._upstream.latest_revision, revision_of(answer))
        return answer

    def _invalidate(self, written: list[tuple[bytes, bytes]]) -> None:
        self.cache.invalidate_each(written)
        self._count()

    def _forget(self, _: rpc_pb2.ResponseHeader) -> None:
        self._upstream.latest_revision = self._seen_revision = self.cache.compacted_revision = 0
        self.cache.clear()
        self._count()

    def _count(self) -> None:
        self._metrics.cache_keys = len(self.cache)


def parsed(kind: type[M], message: bytes) -> M:
    """Parse a client's message. Raises StatusError with grpc-go's text if it is invalid."""
    try:
        return kind.FromString(message)
    except DecodeError:
        raise unreadable_message() from None


def revision_of(answer: bytes) -> int:
    """Return the revision in a response's header, or 0 without a header."""
    return header_of(answer).revision


def _cache_key(request: rpc_pb2.RangeRequest, metadata: Metadata) -> bytes:
    """Return the cache key of a response: the request as a serializable one, and the client's token."""
    alike = rpc_pb2.RangeRequest()
    alike.CopyFrom(request)
    alike.serializable = True
    who = "\n".join(value for name, value in metadata if name in CREDENTIALS)
    return who.encode() + b"\0" + alike.SerializeToString(deterministic=True)


def written_intervals(
    txn: rpc_pb2.TxnRequest, *, with_compares: bool = False
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the keys and ranges that a transaction may write, and those that it compares if asked to."""
    for compare in txn.compare if with_compares else ():
        yield compare.key, compare.range_end
    for operation in (*txn.success, *txn.failure):
        kind = operation.WhichOneof("request")
        if kind == "request_put":
            yield operation.request_put.key, b""
        elif kind == "request_delete_range":
            yield operation.request_delete_range.key, operation.request_delete_range.range_end
        elif kind == "request_txn":
            yield from written_intervals(operation.request_txn, with_compares=with_compares)
