"""The member's recent past, for the console: samples of some metrics.

A timer reads counters that exist anyway, so requests cost nothing more. The samples are only in memory.
They use the uptime, so a step of the wall clock does not change their order.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, final

from kvorum.net.grpc.call_counters import RpcCounters
from kvorum.proto.inspect_pb2 import DurationCounts, Sample, SamplesResponse
from kvorum.runtime.timers import Timers, until_next_period
from kvorum.server.node import Node
from kvorum.telemetry.metrics import Histogram

SAMPLE_MS: Final = 5000
"""Time between two samples. A chart of an hour has about one pixel for each."""
SAMPLES: Final = 721
"""Samples that are kept: one hour, in about 200 KB."""


def _elapsed_ms() -> int:
    """Return a monotonic time that continues while the machine sleeps."""
    return time.clock_gettime_ns(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)) // 1_000_000


@final
class RecentPast:
    """Records the results of ``sample``, from ``start`` to ``stop``."""

    def __init__(
        self,
        timers: Timers,
        sample: Callable[[], Sample],
        clock_ms: Callable[[], int] = _elapsed_ms,
    ) -> None:
        self._timers: Final = timers
        self._sample: Final = sample
        self._clock_ms: Final = clock_ms
        self._began_ms: Final = clock_ms()
        self._run: Final = time.time_ns() % (1 << 64)
        self._samples: Final[deque[tuple[int, bytes]]] = deque(maxlen=SAMPLES)
        """The uptime of each sample, and the sample as a field of SamplesResponse."""
        self._stopped = False

    def start(self) -> None:
        self._tick()

    def stop(self) -> None:
        self._stopped = True

    def samples(self, run: int, after_ms: int) -> bytes:
        fields = [field for uptime_ms, field in self._samples if uptime_ms > after_ms or run != self._run]
        rest = SamplesResponse(run=self._run, uptime_ms=self._uptime_ms())
        return b"".join((*fields, rest.SerializeToString()))

    def _uptime_ms(self) -> int:
        return self._clock_ms() - self._began_ms

    def _tick(self) -> None:
        if self._stopped:
            return
        self._timers.call_later(until_next_period(self._timers, SAMPLE_MS / 1000), self._tick)
        sample = self._sample()
        sample.uptime_ms = self._uptime_ms()
        self._samples.append((sample.uptime_ms, SamplesResponse(samples=[sample]).SerializeToString()))


def take_sample(node: Node, fsyncs: Histogram, calls: RpcCounters) -> Sample:
    durations = node.times.requests.by_labels.items()

    def started(*methods: str) -> int:
        return sum(calls.methods[f"/etcdserverpb.KV/{method}"].started for method in methods)

    def latency(*types: str) -> DurationCounts:
        return _added([counted for (_, kind), counted in durations if kind in types])

    return Sample(
        reads=started("Range", "RangeStream") + int(sum(node.v2.store.stats.reads().values())),
        writes=started("Put", "DeleteRange", "Txn") + node.v2.writes_total,
        read_latency=latency("Range"),
        write_latency=latency("Put", "DeleteRange", "Txn", "ReadonlyTxn"),
        fsync=_added([fsyncs]),
        size=node.quota.size_bytes,
        size_in_use=node.store.backend.size_in_use,
        watchers=node.watch_hub.watchers,
    )


def _added(histograms: Sequence[Histogram]) -> DurationCounts:
    buckets = zip(*(one.counts for one in histograms), strict=True)
    return DurationCounts(counts=list(map(sum, buckets)), total_seconds=sum(one.total for one in histograms))
