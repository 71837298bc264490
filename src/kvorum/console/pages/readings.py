"""A member's metrics at one moment, and the point of the charts that two such readings give."""

import math
from itertools import accumulate
from typing import Final, NamedTuple, final

from kvorum.console.calls import Answer
from kvorum.diagnosis.metric_lines import MetricLines, Timings
from kvorum.proto.inspect_pb2 import DurationCounts, Sample

_V2: Final = "etcd_http_received_total"
_READS: Final = ("Range", "RangeStream")
_WRITES: Final = ("Put", "DeleteRange", "Txn", "ReadonlyTxn")


@final
class Reading(NamedTuple):
    """The metrics by the names of their charts. ``run`` changes when the member restarts."""

    run: float
    seconds: float
    counts: dict[str, float]
    timings: dict[str, Timings]
    levels: dict[str, float]


def from_sample(sample: Sample, run: int) -> Reading:
    """Return the reading for a sample that a member of Kvorum has recorded."""
    return Reading(
        run,
        sample.uptime_ms / 1000,
        {"reads": sample.reads, "writes": sample.writes},
        {name: _timings(getattr(sample, name)) for name in ("read_latency", "write_latency", "fsync")},
        {"size": sample.size, "size_in_use": sample.size_in_use, "watchers": sample.watchers},
    )


def _timings(durations: DurationCounts) -> Timings:
    within: dict[float, float] = {math.inf: sum(durations.counts)}
    within.update((0.001 * 2**at, count) for at, count in enumerate(accumulate(durations.counts[:-1])))
    return Timings(within, durations.total_seconds)


def from_metrics(text: str, seconds: float) -> Reading:
    metrics = MetricLines(text)
    started, latency = "grpc_server_started_total", "etcd_server_request_duration_seconds"
    if not metrics.total(f"{latency}_count"):
        latency = "grpc_server_handling_seconds"  # older etcd has only this, with --metrics=extensive
    timings = {"fsync": metrics.timings("etcd_disk_wal_fsync_duration_seconds")}
    if metrics.total(f"{latency}_count"):
        timings["read_latency"] = metrics.timings(latency, ("Range",))
        timings["write_latency"] = metrics.timings(latency, _WRITES)
    return Reading(
        metrics.total("process_start_time_seconds"),
        seconds,
        {
            "reads": metrics.total(started, _READS) + metrics.total(_V2, ("GET", "QGET")),
            "writes": metrics.total(started, _WRITES) + metrics.total(_V2, ("PUT", "POST", "DELETE")),
        },
        timings,
        {
            "size": metrics.total("etcd_mvcc_db_total_size_in_bytes"),
            "size_in_use": metrics.total("etcd_mvcc_db_total_size_in_use_in_bytes"),
            "watchers": metrics.total("etcd_debugging_mvcc_watcher_total"),
        },
    )


def point(before: Reading | None, after: Reading) -> Answer:
    """Return the levels, and the rates and durations since ``before``. After a restart, only the levels."""
    if (
        before is None
        or before.run != after.run
        or before.seconds >= after.seconds
        or any(count < before.counts[name] for name, count in after.counts.items())
    ):
        return {**after.levels, "is_first": True}
    found: Answer = dict(after.levels)
    for name, count in after.counts.items():
        found[name] = round((count - before.counts[name]) / (after.seconds - before.seconds), 2)
    for name, timings in after.timings.items():
        former = before.timings.get(name, Timings({}, 0.0))
        within = {bound: count - former.within.get(bound, 0) for bound, count in timings.within.items()}
        if within[math.inf] > 0:
            mean = (timings.total_seconds - former.total_seconds) / within[math.inf]
            found[name] = {"mean": round(mean, 6), "p99": round(_percentile(within, 0.99), 6)}
    return found


def _percentile(within: dict[float, float], share: float) -> float:
    """Estimate a percentile as Prometheus does: linearly within its bucket, and at most the last bound."""
    rank = share * within[math.inf]
    lower = below = 0.0
    for bound, count in sorted(within.items())[:-1]:
        if count >= rank:
            return lower + (bound - lower) * (rank - below) / (count - below)
        lower, below = bound, count
    return lower
