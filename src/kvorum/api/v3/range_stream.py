"""The method RangeStream of the KV service. Source: etcd ``server/etcdserver/v3_server.go``.

etcd reads each chunk when it has sent the last one, so a compaction ends its stream. Here all chunks are read
first, and wait in the spool, which keeps them in memory while there is room.
"""

import asyncio
from collections import deque
from dataclasses import dataclass, field
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_checks
from kvorum.api.v3.service import Responder, only_request, parse_streamed
from kvorum.base import limits
from kvorum.base.pieces import Keep, PieceWriter
from kvorum.base.steps import Steps
from kvorum.errors import EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.proto.wire import varint
from kvorum.runtime import failpoint
from kvorum.runtime.piece_reader import PieceReader
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import checkpoint
from kvorum.server.reads.reader import Reader
from kvorum.state.apply import range as ranges
from kvorum.state.apply.decode import range_of
from kvorum.state.apply.operations import RangeOp

INITIAL_STREAM_CHUNK_LIMIT: Final = 10
"""Keys in the first chunk of a RangeStream. Later ones grow towards max-request-bytes (``v3_server.go``)."""
MAX_STREAM_CHUNK_LIMIT: Final = 8192
"""Keys in the largest chunk, which is built in one turn of the event loop. etcd only limits its bytes."""

_RANGE_RESPONSE_TAG: Final = b"\x0a"


@final
class _Chunks:
    """Cuts key-values into messages. Their number of keys doubles until they come near ``chunk_bytes``."""

    def __init__(self, keep: Keep, chunk_bytes: int) -> None:
        self.messages: Final[deque[PieceReader]] = deque()
        self._keep: Final = keep
        self._chunk_bytes: Final = chunk_bytes
        self._limit = INITIAL_STREAM_CHUNK_LIMIT
        self._keys = self._kvs_bytes = self._size = 0
        self._writer = self._new_writer()

    def _new_writer(self) -> PieceWriter:
        """Begin a message. One that ends in the spool must begin there, because no pool counts its memory."""
        return PieceWriter(self._keep, self._size, limits.KEPT_STREAM_BYTES)

    def add(self, kvs: list[bytes]) -> int:
        """Take the next key-values. Returns the change in memory."""
        change = 0
        while kvs:
            if self._keys == self._limit or self._kvs_bytes >= self._chunk_bytes:
                change += self.end_chunk()
            room = self._limit - self._keys
            some, kvs = kvs[:room], kvs[room:]
            fields = ranges.encode(some, 0, False)
            self._keys += len(some)
            self._kvs_bytes += len(fields)
            change += self._writer.add(fields)
        return change

    def end_chunk(self, header: bytes = b"", count: int = 0, more: bool = False) -> int:
        """Make a message of the key-values that are in none yet. Returns the change in memory."""
        change, tail = self._writer.end_piece(), ranges.encode([], count, more)
        size = self._kvs_bytes + len(tail)
        head = _RANGE_RESPONSE_TAG + varint(len(header) + size) + header
        self.messages.append(PieceReader([head, *self._writer.finish(), tail]))
        self._size += size
        self._writer = self._new_writer()
        self._keys = self._kvs_bytes = 0
        if size < self._chunk_bytes // 2:
            self._limit = min(self._limit * 2, MAX_STREAM_CHUNK_LIMIT)
        return change


@final
@dataclass
class _Backlog:
    """The streams of one connection. A further one begins only while few of their chunks are unsent."""

    streams: int = 0
    unsent_bytes: int = 0
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    shrunk: asyncio.Event = field(default_factory=asyncio.Event)

    async def wait_for_room(self) -> None:
        while self.unsent_bytes >= limits.MAX_UNSENT_BYTES:
            self.shrunk.clear()
            await self.shrunk.wait()

    def subtract(self, size: int) -> None:
        """Note that chunks are sent or dropped."""
        self.unsent_bytes -= size
        self.shrunk.set()


@final
@dataclass(kw_only=True, eq=False)
class RangeStreams:
    gate: Gate
    responder: Responder
    reader: Reader
    chunk_bytes: int
    _backlogs: dict[object, _Backlog] = field(default_factory=dict)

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
        backlog = self._backlogs.setdefault(call.connection, _Backlog())
        backlog.streams += 1
        rest: deque[PieceReader] = deque()
        try:
            read = partial(self._read, call, request, backlog, rest)
            while True:
                async with backlog.turn:  # so that a sent chunk wakes only one of the waiting streams
                    await backlog.wait_for_room()
                await call.caught_up()
                if await self.reader.long_reads.finish(call.connection, read):
                    break
            while rest:
                await checkpoint(scheduler_of(self.reader.timers).long, call.connection)
                await call.caught_up()
                backlog.subtract(rest[0].length)
                _send(call, rest.popleft())
        finally:
            backlog.subtract(sum(message.length for message in rest))
            rest.clear()
            backlog.streams -= 1
            if not backlog.streams:
                del self._backlogs[call.connection]

    def _read(
        self, call: StreamCall, request: RangeOp, backlog: _Backlog, rest: deque[PieceReader]
    ) -> Steps[bool]:
        """Read the range, send the chunks that are in memory, and leave the others in ``rest``.

        Returns False if other responses have filled the connection while this read waited for its turn.
        """
        if call.is_congested or backlog.unsent_bytes >= limits.MAX_UNSENT_BYTES:
            return False
        self.gate.check_range(call, request.key, request.range_end)
        view, spool = self.reader.view(), self.reader.spool
        if not ranges.is_by_key(request):
            # One chunk has all sorted keys. etcd sorts each chunk alone, and then misses some keys.
            revision, pieces = yield from ranges.execute_in_steps(view, request, spool.for_read())
            pieces.insert(0, self.responder.header(revision))
            call.queue_pieces([_RANGE_RESPONSE_TAG + varint(sum(map(len, pieces))), *pieces])
            return True
        chunks = _Chunks(spool.for_stream(), self.chunk_bytes)
        revision, count, more = yield from ranges.find_in_steps(view, request, chunks.add)
        chunks.end_chunk(self.responder.header(revision), count, more)
        while chunks.messages and chunks.messages[0].is_in_memory:
            _send(call, chunks.messages.popleft())  # the connection counts its memory
        rest += chunks.messages
        backlog.unsent_bytes += sum(message.length for message in rest)
        return True


def _send(call: StreamCall, message: PieceReader) -> None:
    if failpoint.enabled:
        failpoint.hit("beforeRangeStreamChunk")
    call.queue_pieces([*iter(partial(message.read, message.length), b"")])
