"""Linearizable reads: each waits until a quorum has confirmed that this member's state is up to date.

Reads that arrive together form one batch. One ReadIndex request to Raft returns the index that the batch must
wait for (thesis §6.4). Once that index is applied, the reads run in the order they arrived. If Raft does not
confirm a batch, it is requested again, and finally it fails with a timeout. Source: etcd
``server/etcdserver/v3_server.go`` (linearizableReadLoop).

Under overload, confirmed reads wait for seconds until the member has time for them. *Priority reads* share
their confirmation, but run before them. These are the reads that cost almost nothing, and on which renewals,
probes, logins and the member's own jobs depend.
"""

from collections import deque
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.runtime.callbacks import ERR_CALLBACK_FAILED, call_back, log_callback_failure
from kvorum.runtime.memory import Pool
from kvorum.server.observe.timeline import Timeline
from kvorum.telemetry.logging import Logger

READ_INDEX_RETRY_SECONDS: Final = 0.5
"""ReadIndex is requested again after this time without an answer (etcd ``readIndexRetryTime``)."""

_CALL_BYTES: Final = 2048

READS_PER_ROUND: Final = 1024
"""Reads that one round of the Ready loop answers, 10 µs each. Without a leader, 100,000 of them may wait."""

PRIORITY_READS: Final = 4096
"""Priority reads that may wait even if other reads have filled the pool."""

_READS_AT_ONCE: Final = 8
"""Reads between two checks of the time."""

type Read = Callable[[errors.EtcdError | None], None]


@final
class HealthCheck:
    """A priority read that does not wait for entries that take long to apply."""

    __slots__ = ("_done",)

    def __init__(self, done: Read) -> None:
        self._done: Final = done

    def __call__(self, error: errors.EtcdError | None) -> None:
        self._done(error)


@final
class RoutineRead:
    """A read that the member repeats by itself. etcd has none, so its failure is not logged or counted."""

    __slots__ = ("_done",)

    def __init__(self, done: Read) -> None:
        self._done: Final = done

    def __call__(self, error: errors.EtcdError | None) -> None:
        self._done(error)


@final
class _Batch:
    __slots__ = ("asked_at", "began", "contexts", "deadline", "index", "priority_reads", "reads", "size")

    def __init__(
        self, reads: list[Read], priority: list[Read], size: int, now: float, deadline: float
    ) -> None:
        self.reads = reads
        self.priority_reads = priority
        self.size: Final = size
        self.contexts: Final[list[bytes]] = []
        """One for each request. The batch's deadline limits their number."""
        self.began: Final = now
        self.asked_at = now
        self.deadline = deadline
        self.index = -1

    def is_routine(self) -> bool:
        """Return whether the batch has only the member's own periodic read, of which one runs at a time."""
        return len(self.reads) == 1 and not self.priority_reads and isinstance(self.reads[0], RoutineRead)


@final
class LinearizableReads:
    """Reads that wait for confirmation: the queue, and at most one batch that Raft was asked to confirm.

    Invariant: at most one batch is requested and not confirmed, as in etcd. Later reads wait for the next
    batch. The index of the requested batch may be too low for them, because another write may have been
    acknowledged since that request. A batch runs only at or after its read index.
    """

    __slots__ = (
        "_asked",
        "_confirmed",
        "_confirmed_priority",
        "_failed",
        "_has_time",
        "_health_checks",
        "_ids",
        "_log",
        "_priority_count",
        "_run_batch",
        "_schedule_round",
        "_timeout_seconds",
        "_waiting",
        "_waiting_bytes",
        "_waiting_priority",
        "failed_total",
        "pool",
        "slow_total",
        "timeline",
    )

    def __init__(
        self,
        ids: RequestIdGenerator,
        schedule_round: Callable[[], None],
        log: Logger,
        has_time: Callable[[], bool],
        timeout_seconds: float,
        pool: Pool,
        run_batch: Callable[[Callable[[], None]], None] = lambda work: work(),
        timeline: Timeline | None = None,
    ) -> None:
        """``run_batch`` runs the reads of a round, and may measure them."""
        self._log: Final = log
        self._has_time: Final = has_time
        self._ids: Final = ids
        self._schedule_round: Final = schedule_round
        self._timeout_seconds: Final = timeout_seconds
        self._waiting: list[Read] = []
        self._waiting_bytes = 0
        self._waiting_priority: list[Read] = []
        self._priority_count = 0
        """The priority reads that the pool counts, in whichever queue."""
        self.pool: Final = pool
        self._asked: _Batch | None = None
        self._confirmed: Final[deque[_Batch]] = deque()
        self._health_checks: Final[deque[tuple[int, Read]]] = deque()
        self._confirmed_priority: Final[deque[tuple[int, Read]]] = deque()
        """The confirmed health checks and other priority reads, each after its read index."""
        self._failed: Final[deque[tuple[Read, errors.EtcdError]]] = deque()
        self.failed_total = 0
        """Batches that a change of the leader has ended. etcd counts in the same way."""
        self.slow_total = 0
        """Batches that have timed out."""
        self.timeline: Final = timeline
        self._run_batch: Final = run_batch

    def wait(self, read: Read, request_bytes: int = 0) -> None:
        """Call ``read(None)`` once the store is up to date with this moment, or ``read(error)``.

        If ``read(None)`` raises, it is called again with an error, so that the request gets an answer. If too
        many reads wait already, ``read(error)`` is called at once.
        """
        size = request_bytes + _CALL_BYTES
        if self.pool.used + size > self.pool.limit and not self.pool.has_room(size):
            self._fail([read], errors.ERR_REQUEST_TOO_MANY_REQUESTS())
            return
        self.pool.used += size
        self._waiting_bytes += size
        self._waiting.append(read)
        if len(self._waiting) == 1:
            self._schedule_round()

    def wait_with_priority(self, read: Read) -> None:
        """Do as ``wait`` does, but let ``read`` overtake the other reads. It must take almost no time."""
        if self._priority_count >= PRIORITY_READS and not self.pool.has_room(_CALL_BYTES):
            self._fail([read], errors.ERR_REQUEST_TOO_MANY_REQUESTS())
            return
        self._count_priority(1)
        self._waiting_priority.append(read)
        self._schedule_round()

    def _count_priority(self, more: int) -> None:
        self._priority_count += more
        self.pool.used += more * _CALL_BYTES

    def next_request(self, now: float) -> bytes | None:
        """Return the context of the ReadIndex request that is due, or None; ``now`` is the loop's time.

        A repeated request has a new context. Leaders of etcd up to 3.6 match heartbeat responses to requests
        by the context. An old response would confirm the repeat, and all newer reads that wait before it
        (etcd issue 20418).
        """
        asked = self._asked
        if asked is not None:
            if now - asked.asked_at < READ_INDEX_RETRY_SECONDS:
                return None
            asked.asked_at = now
            if self._waiting or self._waiting_priority or not asked.is_routine():
                self._log.warn(
                    "waiting for ReadIndex response took too long, retrying",
                    sent_request_id=int.from_bytes(asked.contexts[-1], "big"),
                    retry_timeout=timedelta(seconds=READ_INDEX_RETRY_SECONDS),
                )
        elif self._waiting or self._waiting_priority:
            deadline = now + self._timeout_seconds
            asked = self._asked = _Batch(
                self._waiting, self._waiting_priority, self._waiting_bytes, now, deadline
            )
            self._waiting, self._waiting_priority, self._waiting_bytes = [], [], 0
        else:
            return None
        asked.contexts.append(self._ids.next().to_bytes(8, "big"))
        return asked.contexts[-1]

    def confirmed(self, context: bytes, index: int) -> None:
        """Record Raft's answer: the batch of ``context`` may run once ``index`` is applied.

        Answers to earlier batches are ignored.
        """
        asked = self._asked
        if asked is None or context not in asked.contexts:
            return
        asked.index = index
        self._asked = None
        if asked.reads:
            self._confirmed.append(asked)
        if asked.priority_reads:
            priority, asked.priority_reads = asked.priority_reads, []
            for read in priority:
                (self._health_checks if isinstance(read, HealthCheck) else self._confirmed_priority).append(
                    (index, read)
                )
        if self.timeline is not None:
            self.timeline.confirm_reads(asked.began, index)
        if self._waiting or self._waiting_priority:
            self._schedule_round()

    def run(self, applied_index: int) -> None:
        """Run the reads whose index has been applied, and answer failed ones, some in each round."""
        if self._failed:
            self._answer_failed()
        if self._priority_count:
            self._run_priority(self._health_checks, applied_index)
            self._run_priority(self._confirmed_priority, applied_index)
        if self._confirmed and self._confirmed[0].index <= applied_index:
            self._run_batch(partial(self._run_confirmed, applied_index))

    def _run_confirmed(self, applied_index: int) -> None:
        confirmed, left = self._confirmed, READS_PER_ROUND
        while confirmed and confirmed[0].index <= applied_index:
            if left <= 0 or (left < READS_PER_ROUND and not self._has_time()):
                self._schedule_round()
                return
            batch = confirmed[0]
            assert 0 <= batch.index <= applied_index, "a batch runs only at or after its read index"
            if len(batch.reads) <= _READS_AT_ONCE:
                reads, batch.reads = batch.reads, []
            else:
                reads = batch.reads[:_READS_AT_ONCE]
                del batch.reads[:_READS_AT_ONCE]
            left -= len(reads)
            if not batch.reads:
                confirmed.popleft()
                self.pool.used -= batch.size
            self._succeed(reads)

    def run_health_checks(self, committed: int) -> None:
        """Run the confirmed health checks, because the entries before them take long to apply.

        A member that does not have these entries yet is not healthy. ``committed`` is the last that it has.
        """
        self._run_priority(self._health_checks, committed)

    def _run_priority(self, confirmed: deque[tuple[int, Read]], index: int) -> None:
        for _ in range(READS_PER_ROUND):
            if not confirmed or confirmed[0][0] > index:
                return
            self._count_priority(-1)
            self._succeed([confirmed.popleft()[1]])
        self._schedule_round()

    def _succeed(self, reads: list[Read]) -> None:
        for read in reads:
            try:
                read(None)
            except Exception as error:
                log_callback_failure(self._log, error)
                call_back(self._log, read, ERR_CALLBACK_FAILED())

    def leader_changed(self) -> None:
        """Fail the requested batch with an error that clients retry: the leader it was sent to is gone."""
        asked, self._asked = self._asked, None
        if asked is not None:
            if not asked.is_routine():
                self.failed_total += 1
            self._fail_batch(asked, errors.ERR_LEADER_CHANGED())

    def expire(self, now: float) -> None:
        """Answer "request timed out" to a batch past its deadline; called on every tick."""
        asked = self._asked
        if asked is not None and asked.deadline <= now:
            self._asked = None
            if not asked.is_routine():
                self.slow_total += 1
                self._log.warn(
                    "timed out waiting for read index response (local node might have slow network)",
                    timeout=timedelta(seconds=self._timeout_seconds),
                )
            self._fail_batch(asked, errors.ERR_TIMEOUT())

    def fail_all(self, error: errors.EtcdError) -> None:
        batches = [*self._confirmed, *([self._asked] if self._asked is not None else [])]
        self._confirmed.clear()
        self._asked = None
        waiting = self._waiting + self._waiting_priority + [read for read, _ in self._failed]
        self._waiting, self._waiting_priority = [], []
        self._failed.clear()
        for queue in (self._health_checks, self._confirmed_priority):
            waiting += [read for _, read in queue]
            queue.clear()
        self.pool.used = self._waiting_bytes = self._priority_count = 0
        for reads in (*(batch.reads + batch.priority_reads for batch in batches), waiting):
            self._fail(reads, error)

    def _fail_batch(self, batch: _Batch, error: errors.EtcdError) -> None:
        self.pool.used -= batch.size
        self._count_priority(-len(batch.priority_reads))
        self._failed.extend((read, error) for read in batch.priority_reads + batch.reads)
        self._answer_failed()

    def _answer_failed(self) -> None:
        for _ in range(min(len(self._failed), READS_PER_ROUND)):
            read, error = self._failed.popleft()
            self._fail([read], error)
        if self._failed:
            self._schedule_round()

    def _fail(self, reads: list[Read], error: errors.EtcdError) -> None:
        for read in reads:
            call_back(self._log, read, error)
