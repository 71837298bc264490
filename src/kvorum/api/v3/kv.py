"""The KV service. Writes go through Raft; reads run locally after ReadIndex confirms them.

Source: etcd ``server/etcdserver/api/v3rpc/key.go``, ``v3_server.go``.
"""

from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_checks
from kvorum.api.v3.kept_values import ValueKeepingPuts
from kvorum.api.v3.range_stream import RangeStreams
from kvorum.api.v3.service import Methods, Reply, V3Service, known_fields, parse
from kvorum.api.v3.stepped_answer import SteppedAnswer
from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.errors import EtcdError
from kvorum.net.grpc.server import UnaryCall
from kvorum.proto.rpc_pb2 import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    TxnRequest,
)
from kvorum.server import requests
from kvorum.server.node import Node
from kvorum.server.timed_out import TimedOutProposals
from kvorum.state.apply import plain, txn
from kvorum.state.apply import range as ranges
from kvorum.state.apply.alarms import KEY_OVERHEAD_BYTES, cost_of_put
from kvorum.state.apply.applier import Result
from kvorum.state.apply.txn import ParsedTxn, parse_txn
from kvorum.state.auth.store import LENIENT_VERSIONS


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
        self._max_txn_ops: Final = max_txn_ops
        self._max_plain_ops: Final = min(max_txn_ops, plain.MAX_OPERATIONS)
        self._streams: Final = RangeStreams(node, gate, max_request_bytes)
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
        server.stream("/etcdserverpb.KV/RangeStream", self._streams.range_stream)

    def range(self, call: UnaryCall, body: bytes) -> None:
        """Read the keys of a range. The read is linearizable unless the request says serializable."""
        get = plain.read_get(body, 0, len(body))
        if get is not None:
            read = _PlainGet(self, call, get)
            if get.serializable:
                self._times.run(partial(read, None))
            else:
                self.node.reads.wait(read, len(body))
            return
        request = parse(RangeRequest, body)
        error = kv_checks.check_range(request)
        if error is not None:
            call.fail(error.code, error.message)
        elif request.serializable:
            self._times.run(partial(self.run_range, call, request, None))
        else:
            self.node.reads.wait(partial(self.run_range, call, request), len(body))

    def run_range(self, call: UnaryCall, request: RangeRequest, error: EtcdError | None) -> None:
        """Answer a checked range that needs no further confirmation, or fail with ``error``."""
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
        put = plain.read_put(body, 0, len(body))
        if put is not None:
            if not self.node.has_room_for(KEY_OVERHEAD_BYTES + len(put.key) + len(put.value)):
                raise errors.ERR_NO_SPACE
            self.propose_body(call, requests.PUT, body, Reply(self, call), put)
            return
        request = parse(PutRequest, body)
        error = kv_checks.check_put(request)
        if error is None and not self.node.has_room_for(cost_of_put(request.key, request.value)):
            error = errors.ERR_NO_SPACE()
        if error is not None:
            call.fail(error.code, error.message)
        else:
            done = Reply(self, call)
            through = partial(self._kept_values.propose, 1) if request.ignore_value else None
            self.propose_body(call, requests.PUT, known_fields(request), done, request, through)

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
        request = None if self.users.enabled else plain.read_txn(body, self._max_plain_ops)
        if request is None:
            self._any_txn(call, body)
        elif request.cost_bytes:
            if not self.node.has_room_for(request.cost_bytes):
                raise errors.ERR_NO_SPACE
            parsed = request if self.node.position.leader else None  # thousands may wait for a leader
            self.propose_body(call, requests.TXN, body, Reply(self, call), parsed)
        elif request.is_serializable:
            self._times.run(partial(self._run_plain_txn, call, request, body, None))
        else:
            size = 2 * len(body) + request.memory_bytes
            self.node.reads.wait(partial(self._run_plain_txn, call, request, body), size)

    def _run_plain_txn(
        self, call: UnaryCall, request: plain.Txn, body: bytes, error: EtcdError | None
    ) -> None:
        """Answer at once if nothing is in the way. Otherwise go on as for any transaction that only reads."""
        if error is None and call.takes_answer and not self.users.enabled:
            response = self.node.plain_reads.txn(request)
            if response is not None:
                self._times.txns += 1
                self._times.txn_arrivals += call.started
                self.reply(call, self.node.revision, response)
                return
        opened = parse_txn(TxnRequest.FromString(body))
        self._run_txn(call, opened, len(body) + opened.memory_bytes, error)

    def _any_txn(self, call: UnaryCall, body: bytes) -> None:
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
            self.propose_body(call, requests.TXN, body, Reply(self, call), parsed, through)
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
        done = partial(self._compacted, call) if request.physical else Reply(self, call)
        self.propose(call, requests.COMPACTION, request, done)

    def _compacted(self, call: UnaryCall, result: Result) -> None:
        if result.error is not None:
            self.answer(call, result)
        else:
            answer = partial(self.answer, call, result)
            self.node.background_jobs.when_compacted(partial(call.run_deferred, answer))


@final
class _PlainGet:
    """A plain get that waits for its confirmation."""

    __slots__ = ("_call", "_get", "_service")

    def __init__(self, service: KvService, call: UnaryCall, get: plain.Get) -> None:
        self._service: Final = service
        self._call: Final = call
        self._get: Final = get

    def __call__(self, error: EtcdError | None) -> None:
        """Answer at once if nothing is in the way. Otherwise go on as for any range."""
        service, call, get = self._service, self._call, self._get
        if error is None and call.takes_answer and not service.users.enabled:
            node = service.node
            response = node.plain_reads.get(get)
            if response is not None:
                times = node.times.ranges
                times.answered += 1
                times.arrivals += call.started
                call.reply(node.header.encode(node.revision, node.position.term) + response)
                return
        service.run_range(call, RangeRequest(key=get.key, revision=get.revision), error)


def _key_bytes(request: RangeRequest) -> int:
    return len(request.key) + len(request.range_end)
