"""The KV service. Writes go through Raft; reads run locally after ReadIndex confirms them.

Each handler decodes its request (``kv_requests.py``), checks it (``kv_checks.py``), and then reads or
proposes. Permissions are checked when the read runs or the entry is applied (``state/apply/access.py``).

Source: etcd ``server/etcdserver/api/v3rpc/key.go``, ``v3_server.go``.
"""

from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_checks, kv_requests
from kvorum.api.v3.kept_values import ValueKeepingPuts, unless_cancelled
from kvorum.api.v3.range_stream import RangeStreams
from kvorum.api.v3.reservation import Reservation
from kvorum.api.v3.service import Methods, Reply, Responder, Writes, parse
from kvorum.api.v3.stepped_response import SteppedResponse
from kvorum.base import limits
from kvorum.base.pieces import Piece
from kvorum.base.steps import Steps
from kvorum.cluster.membership import Cluster
from kvorum.errors import EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.priority_calls import HEALTH_READ
from kvorum.proto.parsed_request import ParsedRequest
from kvorum.proto.rpc_pb2 import CompactionRequest
from kvorum.runtime.memory import Pool
from kvorum.server.maintenance.background_jobs import BackgroundJobs
from kvorum.server.proposals import ProposeWrite
from kvorum.server.reads.reader import Reader
from kvorum.server.reads.response_size import expected_bytes
from kvorum.server.timed_out import TimedOutProposals
from kvorum.state import request_numbers
from kvorum.state.apply import range as ranges
from kvorum.state.apply import txn
from kvorum.state.apply.applier import Result
from kvorum.state.apply.older_members import for_lenient_members
from kvorum.state.apply.operations import MANY_KEYS, DeleteOp, PutOp, RangeOp, TxnOp
from kvorum.state.auth.store import LENIENT_VERSIONS

_HEALTH_READ_BYTES: Final = len(HEALTH_READ)


@final
class KvService:
    def __init__(
        self,
        *,
        gate: Gate,
        responder: Responder,
        writes: Writes,
        reader: Reader,
        cluster: Cluster,
        background_jobs: BackgroundJobs,
        waiting_calls: Pool,
        max_txn_ops: int,
        max_request_bytes: int,
    ) -> None:
        self._gate: Final = gate
        self._users: Final = gate.users
        self._responder: Final = responder
        self._writes: Final = writes
        self._reader: Final = reader
        self._cluster: Final = cluster
        self._background_jobs: Final = background_jobs
        self._times: Final = reader.times
        self._max_txn_ops: Final = max_txn_ops
        self._requests: Final = kv_requests.KvRequests(max_txn_ops)
        self._streams: Final = RangeStreams(
            gate=gate, responder=responder, reader=reader, chunk_bytes=max_request_bytes
        )
        timed_out = TimedOutProposals(writes.proposer.position, reader.linearizable)
        self._kept_values: Final = ValueKeepingPuts(timed_out, writes.quota, waiting_calls, max_request_bytes)

    def install(self, server: Methods) -> None:
        server.unary(kv_requests.RANGE, self.range)
        server.unary(kv_requests.PUT, self.put)
        server.unary(kv_requests.DELETE_RANGE, self.delete_range)
        server.unary(kv_requests.TXN, self.txn)
        server.unary("/etcdserverpb.KV/Compact", self.compact)
        server.stream("/etcdserverpb.KV/RangeStream", self._streams.range_stream)

    def range(self, call: UnaryCall, body: bytes) -> None:
        """Read the keys of a range. The read is linearizable unless the request says serializable."""
        request = self._requests.range(call, body)
        kv_checks.check_range(request)
        self._read(call, request, len(body))

    def put(self, call: UnaryCall, body: bytes) -> None:
        request = self._requests.put(call, body)
        body = request.take_body()
        kv_checks.check_put(request)
        if not self._writes.quota.has_room_for(request.cost_bytes):
            raise errors.ERR_NO_SPACE
        through: ProposeWrite | None = (
            partial(self._kept_values.propose, call, 1) if request.ignore_value else None
        )
        if self._writes.quota.delay is not None:
            through = self._within_quota(call, request, through)
        self._writes.propose_body(
            call, request_numbers.PUT, body, Reply(self._responder, call), request, through
        )

    def delete_range(self, call: UnaryCall, body: bytes) -> None:
        request = self._requests.delete(call, body)
        body = request.take_body()
        kv_checks.check_delete(request)
        through = self._with_space(call, request, None) if request.prev_kv and request.range_end else None
        self._writes.propose_body(
            call, request_numbers.DELETE_RANGE, body, Reply(self._responder, call), request, through
        )

    def txn(self, call: UnaryCall, body: bytes) -> None:
        """Run a transaction. One that only reads needs no log entry."""
        request = self._requests.txn(call, body)
        body = request.take_body()
        kept_values = kv_checks.check_txn(request, self._max_txn_ops)
        if request.is_read_only:
            self._read(call, request, len(body) + request.memory_bytes)
            return
        if not self._writes.quota.has_room_for(request.cost_bytes):
            raise errors.ERR_NO_SPACE
        if request.writes > 1:
            kv_checks.refuse_lost_keys(request)  # in any cluster: a member of etcd may join and get the log
        parsed: object = request
        if not self._writes.proposer.position.leader:
            parsed, call.parsed = body, ParsedRequest(body)  # thousands may wait for one
        if self._cluster.version in LENIENT_VERSIONS:
            body = for_lenient_members(body, request)
        through: ProposeWrite | None = (
            partial(self._kept_values.propose, call, kept_values) if kept_values else None
        )
        if request.returned >= MANY_KEYS:
            through = self._with_space(call, request, through)
        if self._writes.quota.delay is not None:
            through = self._within_quota(call, request, through)
        self._writes.propose_body(
            call, request_numbers.TXN, body, Reply(self._responder, call), parsed, through
        )

    def _with_space(
        self, call: UnaryCall, request: DeleteOp | TxnOp, through: ProposeWrite | None
    ) -> ProposeWrite | None:
        """Return what proposes a write only when its response has room."""
        size = expected_bytes(self._reader.store, request)
        if size <= limits.KEPT_WRITE_RESPONSE_BYTES or not self._is_permitted(call, request):
            return through
        return Reservation(call, self._reader, size, through or self._writes.proposer.propose).propose

    def _within_quota(
        self, call: UnaryCall, request: PutOp | TxnOp, through: ProposeWrite | None
    ) -> ProposeWrite | None:
        """Return what proposes a write only when it fits into the quota, and its client still waits."""
        delay, cost = self._writes.quota.delay, request.cost_bytes
        if delay is None or delay(cost, None) is None or not self._is_permitted(call, request):
            return through
        return delay(cost, partial(unless_cancelled, call, through or self._writes.proposer.propose))

    def _is_permitted(self, call: UnaryCall, request: PutOp | DeleteOp | TxnOp) -> bool:
        """Return whether a write may claim space. The log decides whether it is applied."""
        try:
            if self._users.enabled:
                self._gate.check_request(call, request)
        except EtcdError as refused:
            errors.drop_frames(refused)
            return False
        return True

    def _read(self, call: UnaryCall, request: RangeOp | TxnOp, size: int) -> None:
        """Answer a read of ``size`` bytes, after a majority has confirmed it unless it is serializable."""
        read = _Read(self, call, request, size)
        if request.serializable:
            self._times.run(partial(read, None))
        elif size == _HEALTH_READ_BYTES and call.message == HEALTH_READ:
            self._reader.linearizable.wait_with_priority(read)
        else:
            self._reader.linearizable.wait(read, size)

    def answer_read(self, call: UnaryCall, request: RangeOp | TxnOp, size: int) -> None:
        """Answer a read that needs no further confirmation: at once, or in steps if it has many keys."""
        view = self._reader.view()
        try:
            if self._users.enabled:
                self._gate.check_request(call, request)
            if isinstance(request, RangeOp):
                response = ranges.execute_if_small(view, request)
            else:
                response = txn.read_if_small(view, request)
        except EtcdError as refused:
            call.fail(refused.code, refused.message)
            errors.drop_frames(refused)
            return
        if response is None:
            begin = partial(self._read_in_steps, call, request)
            call.steps_began = self._reader.timers.time()
            SteppedResponse(
                call, begin, self._responder.reply_in_pieces, self._reader.long_reads, size
            ).start()
            return
        call.reply(self._responder.header(view.revision) + response)

    def _read_in_steps(self, call: UnaryCall, request: RangeOp | TxnOp) -> Steps[tuple[int, list[Piece]]]:
        if self._users.enabled:  # permissions may have changed while the read waited for its turn
            self._gate.check_request(call, request)
        keep = self._reader.spool.for_read()
        if isinstance(request, RangeOp):
            return ranges.execute_in_steps(self._reader.view(), request, keep)
        return txn.read_in_steps(self._reader.view(), request, keep)

    def compact(self, call: UnaryCall, body: bytes) -> None:
        """Compact the history of keys. With ``physical``, answer after the revisions are deleted."""
        request = parse(CompactionRequest, body)
        done = partial(self._compacted, call) if request.physical else Reply(self._responder, call)
        self._writes.propose(call, request_numbers.COMPACTION, request, done)

    def _compacted(self, call: UnaryCall, result: Result) -> None:
        reply = Reply(self._responder, call)
        if result.error is not None:
            reply(result)
        else:
            self._background_jobs.when_compacted(partial(call.run_deferred, partial(reply, result)))


@final
class _Read:
    """A read that waits for its confirmation. Compiled, it is faster than ``partial``."""

    __slots__ = ("_call", "_request", "_service", "_size")

    def __init__(self, service: KvService, call: UnaryCall, request: RangeOp | TxnOp, size: int) -> None:
        self._service: Final = service
        self._call: Final = call
        self._request: Final = request
        self._size: Final = size

    def __call__(self, error: EtcdError | None) -> None:
        """Answer the call. The response may be large, so the client must have read the earlier ones."""
        call = self._call
        if error is not None:
            call.fail(error.code, error.message)
        elif call.takes_answer:
            self._service.answer_read(call, self._request, self._size)
        else:
            call.when_writable(
                partial(self._service.answer_read, call, self._request, self._size), self._size
            )
