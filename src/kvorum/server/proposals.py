"""Proposals: requests on their way into the log, and the calls that wait for their results.

Each request gets an ID and is encoded once. Its call waits until the entry is applied or the timeout expires.
After a timeout the entry may still be applied, so the error says "timed out" and not "failed". All proposals
of one loop turn reach Raft as one batch. If very many have gathered while there was no leader, they need
several batches.

An applied entry belongs to a waiting call only if the whole entry is identical, not only the ID. So a call
never gets the result of another member's request, even if two members generate the same ID. For the same
reason, an entry is never applied from the parsed form of another one. Source: etcd
``server/etcdserver/v3_server.go`` (processInternalRaftRequestOnce).
"""

from bisect import bisect
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import islice, takewhile
from typing import Final, Protocol, final

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.runtime.callbacks import ERR_CALLBACK_FAILED, call_back
from kvorum.runtime.memory import Pool
from kvorum.server import requests
from kvorum.server.observe.durations import Arrivals, RequestTimes
from kvorum.state.apply.applier import Result
from kvorum.state.apply.operations import PutOp, TxnOp
from kvorum.state.request_numbers import PUT, TXN
from kvorum.telemetry.logging import Logger

MAX_PROPOSALS_PER_ROUND: Final = 10_000
"""Proposals passed to Raft at once. A follower forwards them in one message (etcd: one)."""
STALLED_APPLY_SECONDS: Final = 1.0
"""A member that has applied no entry for this long no longer lets overdue calls wait for its backlog."""

type Done = Callable[[Result], None]
type ProposeWrite = Callable[[int, bytes, Done, object, bytes], None]
"""A step on the way of a client's write to ``Proposer.propose``, with the same arguments."""
type ProposeAsLeader = Callable[[Sequence[tuple[int, bytes, Done]]], None]

_BATCH_BYTES: Final = 4 * limits.RAFT_MAX_SIZE_PER_MESSAGE
"""Proposals passed to Raft at once. Larger messages would delay the heartbeats behind them."""
_UNAPPLIED_BYTES: Final = limits.RAFT_MAX_UNCOMMITTED_SIZE // 4
"""Proposals that Raft has and this member has not applied, while more of them wait. The leader drops those
beyond its own bound, and several members may forward at the same time."""


@final
class _Waiting:
    """A call that waits for the entry ``data``. ``arrivals`` are the requests that arrived with it."""

    __slots__ = ("arrivals", "data", "done", "parsed", "sequence")

    def __init__(self, sequence: int, done: Done, parsed: object, data: bytes, arrivals: Arrivals) -> None:
        self.sequence: Final = sequence
        self.done: Final = done
        self.parsed: Final = parsed
        self.data: Final = data
        self.arrivals: Final = arrivals


class Propose(Protocol):
    """The type of ``Proposer.propose``."""

    def __call__(
        self, number: int, body: bytes, done: Done, parsed: object = None, identity: bytes = b""
    ) -> None:
        """Propose a request. Raises EtcdError."""


@final
class Proposals:
    """The waiting calls by request ID, and the entries not yet passed to Raft.

    Invariant: ``_pending`` is ordered by sequence number. For each tick, ``_marks`` holds a deadline and the
    last sequence number before it, so calls need no timers of their own. A mark that is due moves to
    ``_overdue``, after the commit index of that moment.
    """

    __slots__ = (
        "_applied",
        "_applied_at",
        "_counted_from",
        "_ids",
        "_log",
        "_marks",
        "_max_request_bytes",
        "_overdue",
        "_pending",
        "_pool",
        "_proposed",
        "_queue",
        "_queued_bytes",
        "_schedule_round",
        "_timeout_error",
        "_timeout_seconds",
        "answering",
        "applying",
        "failed_total",
        "times",
    )

    def __init__(
        self,
        ids: RequestIdGenerator,
        schedule_round: Callable[[], None],
        *,
        timeout_seconds: float,
        pool: Pool,
        max_request_bytes: int = limits.MAX_REQUEST_BYTES,
        timeout_error: Callable[[float], errors.EtcdError] = lambda _started: errors.ERR_TIMEOUT(),
        clock: Callable[[], float],
        log: Logger,
    ) -> None:
        """``timeout_error`` returns the error for a call that started at a given time and timed out."""
        self._ids: Final = ids
        self._schedule_round: Final = schedule_round
        self._timeout_seconds: Final = timeout_seconds
        self._max_request_bytes: Final = max_request_bytes
        self._timeout_error: Final = timeout_error
        self._log: Final = log
        self._pending: Final[dict[bytes, _Waiting]] = {}
        self._pool: Final = pool
        """The size of their entries, without those that an earlier leader may have lost."""
        self._counted_from = 0
        """The sequence number of the first call that this includes."""
        self._marks: Final[deque[tuple[float, int]]] = deque()
        self._overdue: Final[deque[tuple[int, float, int]]] = deque()
        self._applied = 0
        self._applied_at = 0.0
        """The applied index at the last tick, and since when it has been that."""
        self._proposed = 0
        self._queue: list[bytes] = []
        self._queued_bytes = 0
        self.answering: _Waiting | None = None
        """The call that gets the result of its entry at this moment."""
        self.applying = b""
        """The ID of the last request that the apply queue has begun."""
        self.failed_total = 0
        self.times: Final = RequestTimes(clock)

    @property
    def pending(self) -> int:
        return len(self._pending)

    def propose(
        self,
        number: int,
        body: bytes,
        done: Done,
        applied_gap: int = 0,
        parsed: object = None,
        identity: bytes = b"",
    ) -> None:
        """Queue the request ``body`` of InternalRaftRequest's field ``number``.

        Args:
            done: called once with the result.
            applied_gap: the number of entries that are committed but not yet applied.
            parsed: the parsed form of ``body``, kept so that applying need not parse it again.
            identity: the client's encoded ``Identity``.

        Raises ERR_REQUEST_TOO_LARGE, ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        pool = self._pool
        if applied_gap > limits.MAX_GAP_BETWEEN_APPLY_AND_COMMIT or (pool.used > pool.limit and pool.is_full):
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        request_id = self._ids.next_varint()
        data = requests.encode(number, body, request_id, identity)
        size = len(data)
        if size > self._max_request_bytes:
            raise errors.ERR_REQUEST_TOO_LARGE
        self._proposed += 1
        self._pending[request_id] = _Waiting(self._proposed, done, parsed, data, self.times.arrived(number))
        self._queue.append(data)
        self._pool.used += size
        self._queued_bytes += size
        if len(self._queue) == 1:
            self._schedule_round()

    def register(self, number: int, body: bytes, done: Done, identity: bytes = b"") -> bytes:
        """Register a waiting call and return its entry's data, which the caller must pass to Raft."""
        request_id = self._ids.next_varint()
        self._proposed += 1
        data = requests.encode(number, body, request_id, identity)
        self._pending[request_id] = _Waiting(self._proposed, done, None, data, self.times.arrived(number))
        self._pool.used += len(data)
        return data

    def reject(self, batch: Sequence[bytes]) -> None:
        """Answer "not leader" to registered calls whose entries Raft did not accept."""
        for data in batch:
            self._fail(requests.decode(data)[0], errors.ERR_NOT_LEADER())

    @property
    def has_queued(self) -> bool:
        """Whether there are entries that ``take`` has not returned."""
        return bool(self._queue)

    @property
    def has_unanswered(self) -> bool:
        """Whether calls wait for entries that ``take`` has returned."""
        return len(self._pending) > len(self._queue)

    def take(self) -> list[bytes]:
        """Return the entries queued since the last call, as one batch for Raft, or the first of very many."""
        self.times.end_turn()
        queue = self._queue
        assert bool(queue) == bool(self._queued_bytes), "the bytes of the queue are counted"
        if self._queued_bytes > _BATCH_BYTES or len(queue) > MAX_PROPOSALS_PER_ROUND:
            return self._take_some()
        self._queue = []
        self._queued_bytes = 0
        return queue

    def _take_some(self) -> list[bytes]:
        if self._pool.used - self._queued_bytes > _UNAPPLIED_BYTES:
            return []
        count = size = 0
        for data in islice(self._queue, MAX_PROPOSALS_PER_ROUND):
            count += 1
            size += len(data)
            if size >= _BATCH_BYTES:
                break
        batch = self._queue[:count]
        del self._queue[:count]
        self._queued_bytes -= size
        return batch

    def put_back(self, batch: list[bytes]) -> None:
        """Put back a batch that Raft dropped because there is no leader; it goes first the next time."""
        self._queue = batch + self._queue
        self._queued_bytes += sum(map(len, batch))

    def repeat(self, batch: Iterable[bytes]) -> None:
        """Put back entries that Raft had forwarded, but that have not left this member.

        Several batches may come back, in any order. The queue stays in the order of the calls.
        """
        queue = self._queue
        entries = [data for data in batch if self._waiting_for(data) is not None]
        self._queued_bytes += sum(map(len, entries))
        at = 0
        while entries:
            at = bisect(queue, self._number(entries[0]), at, key=self._number)
            count = bisect(entries, self._number(queue[at]), key=self._number) if at < len(queue) else None
            queue[at:at] = entries[:count]
            entries = entries[count:] if count else []

    def leader_changed(self) -> None:
        """Stop counting the entries that Raft has. If the old leader lost them, the others must not wait."""
        self._counted_from = self._proposed + 1
        if self._queue:
            self._counted_from = self._number(self._queue[0])
        first = self._counted_from
        counted = takewhile(lambda waiting: waiting.sequence >= first, reversed(self._pending.values()))
        self._pool.used = sum(len(waiting.data) for waiting in counted)

    def _number(self, data: bytes) -> int:
        """Return the sequence number of the call that waits for a queued entry, 0 if it has ended."""
        waiting = self._pending.get(requests.decode(data)[0])
        return 0 if waiting is None else waiting.sequence

    def _subtract(self, waiting: _Waiting) -> None:
        if waiting.sequence >= self._counted_from:
            self._pool.used -= len(waiting.data)

    def _waiting_for(self, data: bytes) -> _Waiting | None:
        waiting = self._pending.get(requests.decode(data)[0])
        return waiting if waiting is not None and waiting.data == data else None

    def is_awaited(self) -> bool:
        """Return whether a call of this member waits for the entry that is being applied."""
        return self.applying in self._pending

    def begin_applying(self, data: bytes) -> tuple[int, bytes, object, bytes]:
        """Note the ID of an entry in ``applying``, and return the arguments of ``Applier.begin``."""
        request_id, number, body, identity = requests.decode(data, self._pending)
        self.applying = request_id
        if request_id not in self._pending:
            return number, body, None, identity
        parsed = self.parsed(request_id, data)
        is_decoded = (
            isinstance(parsed, PutOp) if number == PUT else number == TXN and isinstance(parsed, TxnOp)
        )
        if not body and not is_decoded:
            body = requests.decode(data)[2]
        return number, body, parsed, identity

    def parsed(self, request_id: bytes, data: bytes) -> object:
        waiting = self._pending.get(request_id)
        return waiting.parsed if waiting is not None and waiting.data == data else None

    def applied(self, request_id: bytes, data: bytes, result: Result) -> None:
        """Answer the call that proposed the entry ``data``, if it is one of this member's and still waits."""
        waiting = self._pending.get(request_id)
        if waiting is not None and waiting.data == data:
            del self._pending[request_id]
            self._subtract(waiting)
            arrivals = waiting.arrivals
            if not arrivals.answered:
                self.times.answered.append(arrivals)
            arrivals.answered += 1
            self.answering = waiting
            self._answer(waiting, result)
            self.answering = None

    def _answer(self, waiting: _Waiting, result: Result) -> None:
        """Answer a call; if its callback raises, answer it again with an internal error."""
        if not call_back(self._log, waiting.done, result):
            call_back(self._log, waiting.done, Result(0, b"", ERR_CALLBACK_FAILED()))

    def expire(self, now: float, applied: int = 0, committed: int = 0) -> None:
        """Answer calls past their deadline with a timeout; called on every tick with the loop's time.

        A member that keeps applying first works off the entries that were committed by the deadline. If that
        backlog is longer than the timeout, all writes would otherwise fail although they take effect.
        """
        if calls := self._pending.values():
            first, newest = next(iter(calls)).sequence, next(reversed(calls)).sequence
            assert first + len(calls) - 1 <= newest, "waiting calls are ordered by sequence number"
        if applied != self._applied:
            self._applied, self._applied_at = applied, now
        marks, overdue = self._marks, self._overdue
        marks.append((now + self._timeout_seconds, self._proposed))
        while marks[0][0] <= now:
            deadline, last = marks.popleft()
            overdue.append((committed, deadline, last))
        while overdue and (overdue[0][0] <= applied or now - self._applied_at >= STALLED_APPLY_SECONDS):
            _, deadline, last = overdue.popleft()
            late = []
            for request_id, waiting in self._pending.items():
                if waiting.sequence > last:
                    break
                late.append(request_id)
            if late:
                error = self._timeout_error(deadline - self._timeout_seconds)
                for request_id in late:
                    self._fail(request_id, error)
                self._drop_expired_entries()

    def _drop_expired_entries(self) -> None:
        """Drop queued entries whose calls have timed out, so that they are not applied long afterwards.

        Entries stay in the queue only while there is no leader, or behind very many others. The calls time
        out in the order of the queue.
        """
        pending, queue = self._pending, self._queue
        expired = 0
        for data in queue:
            if requests.decode(data)[0] in pending:
                break
            expired += 1
            self._queued_bytes -= len(data)
        del queue[:expired]

    def fail_after_snapshot(self) -> None:
        """Time out all calls whose entries were passed to Raft, because a snapshot replaced the log.

        Their entries may be part of the snapshot or may be lost, and this member cannot find out which.
        """
        queued = {requests.decode(data)[0] for data in self._queue}
        for request_id in [request_id for request_id in self._pending if request_id not in queued]:
            self._fail(request_id, errors.ERR_TIMEOUT())

    def fail_all(self, error: errors.EtcdError) -> None:
        for request_id in list(self._pending):
            self._fail(request_id, error)
        self._queue.clear()
        self._queued_bytes = 0

    def _fail(self, request_id: bytes, error: errors.EtcdError) -> None:
        waiting = self._pending.pop(request_id, None)
        if waiting is not None:
            self._subtract(waiting)
            self.failed_total += 1
            self.times.observe_failed(waiting.arrivals)
            self._answer(waiting, Result(0, b"", error))
