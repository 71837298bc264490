"""The KV service. Writes go through Raft; reads run locally after ReadIndex confirms them.

Source: etcd ``server/etcdserver/api/v3rpc/key.go``, ``v3_server.go``.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_checks
from kvorum.api.v3.kept_values import ValueKeepingPuts
from kvorum.api.v3.service import Methods, V3Service, known_fields, parse
from kvorum.api.v3.stepped_answer import SteppedAnswer
from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.errors import EtcdError
from kvorum.net.grpc.server import StreamCall, UnaryCall
from kvorum.proto.rpc_pb2 import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    TxnRequest,
)
from kvorum.proto.wire import varint
from kvorum.runtime import failpoint
from kvorum.server import requests
from kvorum.server.node import Node
from kvorum.server.timed_out import TimedOutProposals
from kvorum.state.apply import range as ranges
from kvorum.state.apply import txn
from kvorum.state.apply.alarms import cost_of_put
from kvorum.state.apply.applier import Result
from kvorum.state.apply.txn import ParsedTxn, parse_txn
from kvorum.state.auth.store import LENIENT_VERSIONS

T = TypeVar("T")

INITIAL_STREAM_CHUNK_LIMIT: Final = 10
"""Keys in the first chunk of a RangeStream. Later ones grow towards max-request-bytes (``v3_server.go``)."""
MAX_STREAM_CHUNK_LIMIT: Final = 8192
"""Keys in the largest chunk, which is built in one turn of the event loop. etcd only limits its bytes."""

_RANGE_RESPONSE_TAG: Final = b"\x0a"


@final
class KvService(V3Service):
    """Handles Range, RangeStream, Put, DeleteRange, Txn, Compact."""

    def __init__(
        self,
        node: Node,
        gate: Gate,
        *,
        max_txn_ops: int = limits.MAX_TXN_OPS,
        max_request_bytes: int = limits.MAX_REQUEST_BYTES,
    ) -> None:
        super().__init__(node, gate)
        self._times: Final = node.times.ranges
        node.reads.run_batch = self._times.run
        self._max_txn_ops: Final = max_txn_ops
        self._chunk_bytes: Final = max_request_bytes
        timed_out = TimedOutProposals(node.position, node.reads)
        self._kept_values: Final = ValueKeepingPuts(
            timed_out, node.propose, node.quota_bytes, max_request_bytes
        )

    def register(self, server: Methods) -> None:
        """Register the service's methods."""
        server.unary("/etcdserverpb.KV/Range", self.range)
        server.unary("/etcdserverpb.KV/Put", self.put)
        server.unary("/etcdserverpb.KV/DeleteRange", self.delete_range)
        server.unary("/etcdserverpb.KV/Txn", self.txn)
        server.unary("/etcdserverpb.KV/Compact", self.compact)
        server.stream("/etcdserverpb.KV/RangeStream", self.range_stream)

    def range(self, call: UnaryCall, body: bytes) -> None:
        """Read the keys of a range. The read is linearizable unless the request says serializable."""
        request = parse(RangeRequest, body)
        error = kv_checks.check_range(request)
        if error is not None:
            call.fail(error.code, error.message)
        elif request.serializable:
            self._times.run(partial(self._run_range, call, request, None))
        else:
            self.node.reads.wait(partial(self._run_range, call, request), len(body))

    def _run_range(self, call: UnaryCall, request: RangeRequest, error: EtcdError | None) -> None:
        if error is not None:
            call.fail(error.code, error.message)
        elif request.range_end or call.is_congested:
            # The answer may be large: build it only after the client has read its earlier answers.
            call.when_writable(partial(self._answer_range, call, request), _key_bytes(request))
        else:
            self._answer_range(call, request)

    def _answer_range(self, call: UnaryCall, request: RangeRequest) -> None:
        """Answer at once, or in steps if the range has many keys."""
        if call.cancelled:
            return
        try:
            if self.users.enabled:
                self.gate.check_range(call, request.key, request.range_end)
            answered = ranges.execute_if_small(self.node.view(), request)
        except EtcdError as refused:
            self._times.observe(0.0, call.started, success="false")
            call.fail(refused.code, refused.message)
            errors.drop_frames(refused)
            return
        if answered is not None:
            self._times.answered += 1
            self._times.arrivals += call.started
            self.reply(call, *answered)
        else:
            begin = partial(self._range_steps, call, request)
            reply = partial(self._reply_to_long_range, self.node.timers.time())
            SteppedAnswer(call, begin, reply, self.node.background_jobs.reads, _key_bytes(request)).start()

    def _reply_to_long_range(self, began: float, call: UnaryCall, revision: int, pieces: list[bytes]) -> None:
        self._times.observe(self.node.timers.time() - began, call.started)
        self.reply_in_pieces(call, revision, pieces)

    def _range_steps(self, call: UnaryCall, request: RangeRequest) -> Steps[tuple[int, list[bytes]]]:
        if self.users.enabled:  # permissions may have changed while the read waited for its turn
            self.gate.check_range(call, request.key, request.range_end)
        return ranges.execute_in_steps(self.node.view(), request)

    def put(self, call: UnaryCall, body: bytes) -> None:
        """Write a key."""
        request = parse(PutRequest, body)
        error = kv_checks.check_put(request)
        if error is None and not self.node.has_room_for(cost_of_put(request.key, request.value)):
            error = errors.ERR_NO_SPACE()
        if error is not None:
            call.fail(error.code, error.message)
        else:
            done = partial(self.answer, call)
            through = partial(self._kept_values.propose, 1) if request.ignore_value else None
            self.propose_body(call, requests.PUT, put_for_log(request, body), done, request, through)

    def delete_range(self, call: UnaryCall, body: bytes) -> None:
        """Delete the keys of a range."""
        request = parse(DeleteRangeRequest, body)
        error = kv_checks.check_delete(request)
        if error is not None:
            call.fail(error.code, error.message)
        else:
            self.propose(call, requests.DELETE_RANGE, request)

    def txn(self, call: UnaryCall, body: bytes) -> None:
        """Run a transaction. One that only reads needs no log entry."""
        max_total = self._max_txn_ops * limits.NESTED_TXN_OPS_FACTOR
        max_elements = max_total * limits.MAX_ELEMENTS_PER_OPERATION
        request = parse(TxnRequest, body, max_elements, errors.ERR_TOO_MANY_OPS)
        opened = parse_txn(request, max_total)
        error = kv_checks.check_txn(opened, self._max_txn_ops)
        if error is not None:
            call.fail(error.code, error.message)
        elif not self.node.has_room_for(opened.cost_bytes):
            call.fail(errors.ERR_NO_SPACE.code, errors.ERR_NO_SPACE.message)
        elif not opened.is_read_only:
            body = known_fields(request)
            # Thousands may wait for a leader. They are parsed again when they are applied.
            parsed = opened if self.node.position.leader else body
            txn.refuse_lost_keys(opened)  # in any cluster: a member of etcd may join and get the log
            if self.node.cluster.version in LENIENT_VERSIONS:
                body = txn.for_lenient_members(body, opened)
            kept = opened.kept_values
            through = partial(self._kept_values.propose, kept) if kept else None
            self.propose_body(call, requests.TXN, body, partial(self.answer, call), parsed, through)
        else:
            size = len(body) + opened.memory_bytes
            run = partial(self._run_txn, call, opened, size)
            if opened.is_serializable:
                run(None)
            else:
                self.node.reads.wait(run, size)

    def _run_txn(self, call: UnaryCall, request: ParsedTxn, size: int, error: EtcdError | None) -> None:
        if error is not None:
            call.fail(error.code, error.message)
        else:
            call.when_writable(partial(self._answer_txn, call, request, size), size)

    def _answer_txn(self, call: UnaryCall, request: ParsedTxn, size: int) -> None:
        begin = partial(self._txn_steps, call, request)
        reads = self.node.background_jobs.reads
        SteppedAnswer(call, begin, self._reply_to_read_only_txn, reads, size).start()

    def _reply_to_read_only_txn(self, call: UnaryCall, revision: int, pieces: list[bytes]) -> None:
        self._times.requests.observe(("true", "ReadonlyTxn"), self.node.timers.time() - call.started)
        self.reply_in_pieces(call, revision, pieces)

    def _txn_steps(self, call: UnaryCall, request: ParsedTxn) -> Steps[tuple[int, list[bytes]]]:
        if self.users.enabled:
            self.gate.check_txn(call, request)
        return txn.execute_read_only(self.node.view(), request, self.node.db_file_bytes)

    def compact(self, call: UnaryCall, body: bytes) -> None:
        """Compact the history of keys. With ``physical``, answer after the revisions are deleted."""
        request = parse(CompactionRequest, body)
        done = partial(self._compacted, call) if request.physical else partial(self.answer, call)
        self.propose(call, requests.COMPACTION, request, done)

    def _compacted(self, call: UnaryCall, result: Result) -> None:
        if result.error is not None:
            self.answer(call, result)
        else:
            answer = partial(self.answer, call, result)
            self.node.background_jobs.when_compacted(partial(call.run_deferred, answer))

    async def range_stream(self, call: StreamCall) -> None:
        """Stream a range in chunks, all at the revision of the first chunk.

        The last chunk carries the header, ``more`` and the count.

        Raises:
            EtcdError: as for Range; UNIMPLEMENTED for sort orders and revision bounds.
        """
        body = await call.read()
        if body is None:
            raise EtcdError(errors.INTERNAL, "grpc: client closed the stream without a request")
        request = parse(RangeRequest, body)
        error = kv_checks.check_range(request)
        if error is not None:
            raise error
        if request.sort_order != RangeRequest.SortOrder.NONE and not (
            request.sort_target == RangeRequest.SortTarget.KEY
            and request.sort_order == RangeRequest.SortOrder.ASCEND
        ):
            raise EtcdError(errors.UNIMPLEMENTED, "RangeStream does not support custom sort orders")
        if ranges.is_bounded(request):
            raise EtcdError(errors.UNIMPLEMENTED, "RangeStream does not support revision filters")
        if not request.serializable:
            await self.node.linearizable_read(request_bytes=len(body))
        with call.keeping(len(body)):
            del body
            await self._stream_range(call, request)

    async def _stream_range(self, call: StreamCall, request: RangeRequest) -> None:
        """Send the whole answer of a RangeStream."""
        if request.range_end and (request.count_only or not ranges.is_by_key(request)):
            # One chunk has all sorted keys. etcd sorts each chunk alone, and then misses some keys.
            revision, pieces = await self._read(call, request, ranges.execute_in_steps)
            pieces = [self.header.encode(revision, self.node.position.term), *pieces]
            head = _RANGE_RESPONSE_TAG + varint(sum(map(len, pieces)))
            call.queue_pieces([head, *pieces])
            return
        await self._stream(call, request)

    async def _read(
        self,
        call: StreamCall,
        request: RangeRequest,
        read: Callable[[ranges.Readable, RangeRequest], Steps[T]],
    ) -> T:
        """Read one chunk in steps, so that other requests are answered meanwhile.

        A client that doesn't read makes the member hold some chunks for each connection, not for each stream.
        """

        def begin() -> Steps[T | None]:
            if call.is_congested:  # by the chunks of other streams, since this read waits
                return _not_yet()
            self.gate.check_range(call, request.key, request.range_end)  # the read may have waited for long
            return read(self.node.view(), request)

        while True:
            await call.caught_up()
            chunk = await self.node.background_jobs.reads.finish(call.connection, begin)
            if chunk is not None:
                return chunk

    async def _stream(self, call: StreamCall, request: RangeRequest) -> None:
        """Send the chunks. Double or halve their number of keys to keep their size near max-request-bytes."""
        total_limit = request.limit
        sent = 0
        head_revision = 0
        chunk = INITIAL_STREAM_CHUNK_LIMIT
        request.sort_order = RangeRequest.SortOrder.NONE
        request.sort_target = RangeRequest.SortTarget.KEY
        select = partial(ranges.select_in_steps, max_bytes=self._chunk_bytes)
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
                out = self.header.encode(head_revision, self.node.position.term) + out
            call.queue_pieces([_RANGE_RESPONSE_TAG + varint(len(out)), out])
            if done:
                return
            sent += len(kvs)
            request.key = ranges.key_of(kvs[-1]) + b"\0"
            if len(out) < self._chunk_bytes // 2:
                chunk = min(request.limit * 2, MAX_STREAM_CHUNK_LIMIT)
            elif len(out) > self._chunk_bytes * 2:
                chunk = max(1, request.limit // 2)
            del kvs, out  # the client may never read on


def _key_bytes(request: RangeRequest) -> int:
    return len(request.key) + len(request.range_end)


def _not_yet() -> Steps[None]:
    yield from ()


def put_for_log(request: PutRequest, body: bytes) -> bytes:
    """Return ``known_fields`` of a put that was parsed from ``body``.

    Most bodies hold only a key and a value of up to 16 KiB. They are returned unchanged, which is four times
    as fast. Both fields must have content: then their tags and lengths fill the rest of the body, and an
    unknown field cannot fit.
    """
    key, value = len(request.key), len(request.value)
    rest = len(body) - key - value
    if 0 < key < 0x4000 and 0 < value < 0x4000 and rest == 4 + (key > 0x7F) + (value > 0x7F):
        return body
    return known_fields(request)
