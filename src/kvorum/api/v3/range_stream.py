"""The method RangeStream of the KV service. Source: etcd ``server/etcdserver/v3_server.go``."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeVar, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_checks
from kvorum.api.v3.service import Responder, only_request, parse_streamed
from kvorum.base.steps import Steps
from kvorum.errors import EtcdError
from kvorum.net.grpc.server import StreamCall
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.proto.wire import varint
from kvorum.runtime import failpoint
from kvorum.server.reads.reader import Reader
from kvorum.state.apply import range as ranges
from kvorum.state.apply.decode import range_of
from kvorum.state.apply.operations import RangeOp

T = TypeVar("T")

INITIAL_STREAM_CHUNK_LIMIT: Final = 10
"""Keys in the first chunk of a RangeStream. Later ones grow towards max-request-bytes (``v3_server.go``)."""
MAX_STREAM_CHUNK_LIMIT: Final = 8192
"""Keys in the largest chunk, which is built in one turn of the event loop. etcd only limits its bytes."""

_RANGE_RESPONSE_TAG: Final = b"\x0a"


@final
@dataclass(kw_only=True, eq=False)
class RangeStreams:
    """Handles RangeStream."""

    gate: Gate
    responder: Responder
    reader: Reader
    chunk_bytes: int

    async def range_stream(self, call: StreamCall) -> None:
        """Stream a range in chunks, all at the revision of the first chunk.

        The last chunk carries the header, ``more`` and the count.

        Raises:
            EtcdError: as for Range; UNIMPLEMENTED for sort orders and revision bounds.
        """
        body = await only_request(call)
        request = range_of(parse_streamed(RangeRequest, body))
        kv_checks.check_range(request)
        if request.sort_order != RangeRequest.SortOrder.NONE and not (
            request.sort_target == RangeRequest.SortTarget.KEY
            and request.sort_order == RangeRequest.SortOrder.ASCEND
        ):
            raise EtcdError(errors.UNIMPLEMENTED, "RangeStream does not support custom sort orders")
        if request.is_bounded:
            raise EtcdError(errors.UNIMPLEMENTED, "RangeStream does not support revision filters")
        if not request.serializable:
            await self.reader.linearizable_read(request_bytes=len(body))
        with call.keeping(len(body)):
            del body
            await self._stream_range(call, request)

    async def _stream_range(self, call: StreamCall, request: RangeOp) -> None:
        """Send the whole answer of a RangeStream."""
        if request.range_end and (request.count_only or not ranges.is_by_key(request)):
            # One chunk has all sorted keys. etcd sorts each chunk alone, and then misses some keys.
            execute = partial(ranges.execute_in_steps, keeps=self.reader.long_reads.keeps)
            revision, pieces = await self._read(call, request, execute)
            pieces = [self.responder.header(revision), *pieces]
            head = _RANGE_RESPONSE_TAG + varint(sum(map(len, pieces)))
            call.queue_pieces([head, *pieces])
            return
        await self._stream(call, request)

    async def _read(
        self,
        call: StreamCall,
        request: RangeOp,
        read: Callable[[ranges.Readable, RangeOp], Steps[T]],
    ) -> T:
        """Read one chunk in steps, so that other requests are answered meanwhile.

        A client that doesn't read makes the member hold some chunks for each connection, not for each stream.
        """

        def begin() -> Steps[T | None]:
            if call.is_congested:  # by the chunks of other streams, since this read waits
                return _not_yet()
            self.gate.check_range(call, request.key, request.range_end)  # the read may have waited for long
            return read(self.reader.view(), request)

        while True:
            await call.caught_up()
            chunk = await self.reader.long_reads.finish(call.connection, begin)
            if chunk is not None:
                return chunk

    async def _stream(self, call: StreamCall, request: RangeOp) -> None:
        """Send the chunks. Double or halve their number of keys to keep their size near max-request-bytes."""
        total_limit = request.limit
        sent = 0
        head_revision = 0
        chunk = INITIAL_STREAM_CHUNK_LIMIT
        request.sort_order = RangeRequest.SortOrder.NONE
        request.sort_target = RangeRequest.SortTarget.KEY
        select = partial(ranges.select_in_steps, max_bytes=self.chunk_bytes)
        while True:
            request.limit = min(chunk, total_limit - sent) if total_limit > 0 else chunk
            if failpoint.enabled:
                failpoint.hit("beforeRangeStreamChunk")
            revision, kvs, count, more = await self._read(call, request, select)
            if not head_revision:
                head_revision = revision
                request.revision = request.revision if request.revision > 0 else revision
            done = not more or sent + len(kvs) == total_limit
            out = ranges.encode(kvs, sent + count if done else 0, more and done)
            if done:
                out = self.responder.header(head_revision) + out
            call.queue_pieces([_RANGE_RESPONSE_TAG + varint(len(out)), out])
            if done:
                return
            sent += len(kvs)
            request.key = ranges.key_of(kvs[-1]) + b"\0"
            if len(out) < self.chunk_bytes // 2:
                chunk = min(request.limit * 2, MAX_STREAM_CHUNK_LIMIT)
            elif len(out) > self.chunk_bytes * 2:
                chunk = max(1, request.limit // 2)
            del kvs, out  # the client may never read on


def _not_yet() -> Steps[None]:
    yield from ()
