"""Reports the work that a member has recently failed, and the clients that hold the most at a limit.

It adds to the counts of ``outcomes.py`` what no call's status shows: refused watches, closed connections, and
calls that still wait.
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from typing import Final, final

from kvorum.advice.messages import encodable
from kvorum.base.limits import MAX_CONCURRENT_STREAMS
from kvorum.errors import DATA_LOSS, ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.features.diagnostics.outcomes import LIMIT, WorkFailure, WorkOutcomes, client_text, waiting_since
from kvorum.features.host import Host
from kvorum.net.grpc.connection import GrpcCall
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.tls.identity import CERTIFICATE_NAME
from kvorum.proto.checkup_pb2 import FailedWork
from kvorum.runtime.tasks import checkpoint, lanes
from kvorum.state.watch.stream import WatchStream
from kvorum.telemetry.closed_connections import CLOSED
from kvorum.telemetry.work_kinds import CONNECTIONS, IDLE_CONNECTIONS, STREAMS, WATCHES

_STEP_ITEMS: Final = 1000
_HANGING_SECONDS: Final = 5.0
_HANGING: Final = f"still unanswered after {_HANGING_SECONDS:g} s"
_CLOSED: Final = "closed at a limit"
_SHORTAGES: Final = {
    "open_files": "too many open files",
    "memory": "connections take too much memory",
    "tls_handshakes": "too many TLS handshakes",
}
_FULL_SHARE: Final = 0.95
"""A pool that has refused a watch is full above this share, because its ceiling moves with other pools."""
_EXCUSED_LEADERS: Final = 5
"""Failures under more leaders than this are not those of an election or a rolling restart."""


@final
class FailedWorkReporter:
    """The report of one member. Call ``next_second`` once a second."""

    def __init__(self, host: Host, outcomes: WorkOutcomes) -> None:
        self._outcomes: Final = outcomes
        self._grpc: Final = host.ports.grpc
        self._limit: Final = host.ports.connection_limit
        self._hub: Final = host.node.watch_hub
        self._position: Final = host.node.position
        self._clock: Final = host.node.timers.time
        self._closed: Final = dict(CLOSED)
        self._has_refused_watches = False
        self._hub.on_failed = self._watch_failed

    def next_second(self) -> None:
        """Complete the counts of the second that has ended."""
        self._count_closed()
        self._outcomes.next_second()

    def _count_closed(self) -> None:
        for shortage, text in _SHORTAGES.items():
            if closed := CLOSED[shortage] - self._closed[shortage]:
                self._closed[shortage] += closed
                idle = self._limit.closed_quiet.pop(shortage, 0)
                for kind, count in ((IDLE_CONNECTIONS, idle), (CONNECTIONS, closed - idle)):
                    if count > 0:
                        self._outcomes.current[kind].failures[WorkFailure(_CLOSED, text)] += count

    def _watch_failed(self, stream: WatchStream, reason: str) -> None:
        self._has_refused_watches |= reason == ERR_REQUEST_TOO_MANY_REQUESTS.message
        if isinstance(stream.caller, StreamCall):
            self._outcomes.refused(stream.caller, DATA_LOSS, reason)

    async def report(self, *, is_root: bool) -> list[FailedWork]:
        """Return the kinds of work that have failures or are at a limit. Only root learns the details."""
        self._count_closed()
        hanging, full = await self._hanging(), await self._full_kinds()
        failing = (kind for _, kinds in self._outcomes.seconds for kind in kinds if kinds[kind].failures)
        found = []
        for kind in sorted({*failing, *hanging, *full}):
            work = FailedWork(kind=kind, is_at_limit=kind in full)
            failures = self._add_seconds(work, hanging.get(kind, Counter()))
            if not failures and not work.is_at_limit:
                continue
            work.how = _commonest(failures, lambda one: one.how)
            work.is_limited = work.is_at_limit or work.how in (LIMIT, _CLOSED)
            if is_root:
                work.error = _commonest(failures, lambda one: one.error)
                work.most_affected = _commonest(failures, lambda one: one.client)
                if work.is_limited:
                    await self._add_holder(work)
            found.append(work)
        return found

    def _add_seconds(self, work: FailedWork, hanging: Counter[WorkFailure]) -> Counter[WorkFailure]:
        """Add the counts of each second, and return all failures that no election explains."""
        now, kind = self._clock(), work.kind
        counts = [
            (now - began, kinds[kind].total, kinds[kind].failures)
            for began, kinds in reversed(self._outcomes.seconds)
            if kind in kinds
        ]
        leaders = {one.leader_changes for _, _, failures in counts for one in failures}
        is_unstable = len(leaders) > _EXCUSED_LEADERS
        found: Counter[WorkFailure] = Counter()
        for age, total, failures in [(0.0, hanging.total(), hanging), *counts]:
            kept = {one: n for one, n in failures.items() if is_unstable or not self._is_of_election(one)}
            found.update(kept)
            work.seconds.add(age_seconds=age, total=total, failed=sum(kept.values()))
        return found

    def _is_of_election(self, failure: WorkFailure) -> bool:
        """Return whether the work began before the member got its leader. The status shows a missing one."""
        if failure.how in (LIMIT, _CLOSED):
            return False
        return not self._position.leader or failure.began <= self._position.leader_since

    async def _hanging(self) -> dict[str, Counter[WorkFailure]]:
        outcomes, before = self._outcomes, self._clock() - _HANGING_SECONDS
        found: dict[str, Counter[WorkFailure]] = {}
        async for call in _in_steps(list(outcomes.running)):
            if call in outcomes.running and 0 < (since := waiting_since(call)) <= before:
                failure = WorkFailure(_HANGING, "", outcomes.client_of(call), int(since))
                found.setdefault(outcomes.kind_of(call), Counter())[failure] += 1
        return found

    async def _full_kinds(self) -> set[str]:
        """Return what is used up now. A client without a free stream waits, and sends nothing to refuse."""
        pools = self._hub.memory.watchers, self._hub.memory.long_keys
        allowed = self._grpc.options.max_concurrent_streams
        most = min(allowed or MAX_CONCURRENT_STREAMS, MAX_CONCURRENT_STREAMS)
        before = self._clock() - _HANGING_SECONDS
        full = set()
        if self._has_refused_watches and any(one.used >= _FULL_SHARE * one.ceiling() for one in pools):
            full.add(WATCHES)
        async for connection in _in_steps(list(self._grpc.connections)):
            streams = connection.engine.streams
            if len(streams) >= most and all(one.started <= before for one in streams.values()):
                full.add(STREAMS)
        return full

    async def _add_holder(self, work: FailedWork) -> None:
        held: Counter[str] = Counter()
        async for client, count in _in_steps(self._holdings(work.kind)):
            held[client] += count
        for client, count in (+held).most_common(1):
            work.holder, work.held, work.held_by_all = encodable(client), count, held.total()

    def _holdings(self, kind: str) -> Iterator[tuple[str, int]]:
        """Yield clients with their open watches, connections or calls, which may change meanwhile."""
        outcomes = self._outcomes
        if kind == WATCHES:
            for stream in list(self._hub.streams):
                if isinstance(stream.caller, StreamCall):
                    yield outcomes.client_of(stream.caller), len(stream.watchers)
        elif kind == STREAMS:
            for connection in list(self._grpc.connections):
                streams = connection.engine.streams
                if isinstance(first := next(iter(streams.values()), None), GrpcCall):
                    yield outcomes.client_of(first), len(streams)
        elif kind in (CONNECTIONS, IDLE_CONNECTIONS):
            for one in self._limit.connections():
                if address := one.extra_info("peername"):
                    host = address[0] if isinstance(address, tuple) else ""
                    yield client_text(one.extra_info(CERTIFICATE_NAME) or "", host), 1
        else:
            for call in list(outcomes.running):
                if call in outcomes.running and outcomes.kind_of(call) == kind:
                    yield outcomes.client_of(call), call.weight or 1


async def _in_steps[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Yield items with pauses for other work. All reports together take turns with the clients."""
    for number, item in enumerate(items, 1):
        yield item
        if not number % _STEP_ITEMS:
            await checkpoint(lanes().priority, _in_steps)


def _commonest(failures: Counter[WorkFailure], text_of: Callable[[WorkFailure], str]) -> str:
    texts: Counter[str] = Counter()
    for failure, count in failures.items():
        texts[text_of(failure)] += count
    return encodable(max(filter(None, texts), key=texts.__getitem__, default=""))
