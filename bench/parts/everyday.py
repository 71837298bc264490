"""Rows of an ordinary day: a cluster with mutual TLS, whose requests arrive one by one (``go/everyday.go``).

Under saturation, batches hide the fixed costs of a request and of a second. These rows show them. Their CPU
time is the share of one core that the average member uses, including its heartbeats and background jobs.
"""

import time
from dataclasses import replace
from functools import partial
from typing import Final

from bench.model import COST, METRICS_FLAG, Bench, Part, Row, Sample, one_of
from bench.parts import footprint, go_load
from bench.servers import INTERPRETED, CpuTime

SECTION: Final = "An ordinary day"
_JOBS: Final = (
    "--archive-url=file://{archive}",
    "--auto-compaction-near-quota",
    "--auto-defrag",
    "--auto-repair",
    "--enable-v2=false",
)
_SHORT_TURN: Final = 0.4
"""The share of a turn that suffices for a load without writes, which leaves no work for later."""


def _rest(bench: Bench) -> None:
    """Let the members finish the work of their start, such as the archive's first snapshot."""
    time.sleep(bench.sizes.turn_seconds)


def _percent(bench: Bench, microseconds: float, seconds: float) -> Sample:
    return Sample(microseconds / 1e4 / seconds / len(bench.cluster.members))


def _idle(bench: Bench) -> Sample:
    used, began = CpuTime(*(member.pid for member in bench.cluster.members)), time.perf_counter()
    time.sleep(bench.sizes.turn_seconds)
    return _percent(bench, used.per_request(1), time.perf_counter() - began)


def _send(load: str, rate: int, bench: Bench) -> dict[str, Sample]:
    members = bench.cluster.members
    seconds = bench.sizes.turn_seconds * (1 if load in ("writes", "events") else _SHORT_TURN)
    all_flags = (flag for member in members for flag in member.command())
    probed = ",".join(flag.removeprefix(METRICS_FLAG) for flag in all_flags if flag.startswith(METRICS_FLAG))
    flags = f"--rate={rate}", f"--duration={seconds}s", f"--probed={probed}"
    took = go_load.turn(bench, members, f"paced-{load}", *flags)
    return {
        f"{load}-{rate}": _percent(bench, took["cpu"] * took["count"], took["seconds"]),
        f"{load}-{rate}-latency": Sample(took["p50"], took["p50"], took["p99"]),
    }


def _row(load: str, rate: int, title: str, target: float = 1.0) -> Row:
    name, unit = (f"{load}-{rate}-latency", "ms") if title.startswith("Latency") else (f"{load}-{rate}", "%")
    return Row(name, title, COST, unit, target, one_of(partial(_send, load, rate), name), (go_load.OWN_LOAD,))


def _variant(name: str, words: str, *rows: Row) -> list[Row]:
    return [
        replace(row, name=f"{name}-{row.name}", title=f"{row.title}, {words}", target=None) for row in rows
    ]


_IDLE: Final = Row("idle", "CPU time: an idle cluster", COST, "%", 0.6, _idle, is_passive=True)
_WRITES: Final = _row("writes", 20, "CPU time: 20 writes a second", 0.75)
_ROWS: Final = (
    _IDLE,
    Row("idle-resident", "Memory: an idle member", COST, "MiB", None, footprint.resident),
    Row("idle-heap", "Memory: an idle member, only the heap", COST, "MiB", None, footprint.heap),
    _row("probes", 15, "CPU time: 15 health probes a second"),
    _row("gets", 200, "CPU time: 200 gets a second", 0.6),
    _row("renewals", 50, "CPU time: 50 lease renewals a second"),
    _WRITES,
    _row("writes", 20, "Latency: a write, at 20 a second"),
    _row("events", 20, "CPU time: 20 writes a second for 30 watchers"),
    _row("writes", 200, "CPU time: 200 writes a second", 0.7),
    _row("writes", 200, "Latency: a write, at 200 a second"),
)
"""The loads that leave work for later come last."""

_DEFAULTS: Final = Part(
    "defaults",
    SECTION,
    _variant("default", "with default flags", _IDLE, _WRITES),
    (0, 0, 0),
    prepare=_rest,
    has_tls=True,
    reads_log=True,
    has_metrics_port=True,
)
ALL_JOBS: Final = replace(
    _DEFAULTS,
    name="everyday",
    rows=_ROWS,
    flags=["--auto-compaction-retention=1h"],
    kvorum_flags=_JOBS,
)
VARIANTS: Final = (
    _DEFAULTS,
    replace(ALL_JOBS, name="five", rows=_variant("five", "with five members", _WRITES), sync_ms=(0,) * 5),
    replace(
        ALL_JOBS,
        name=INTERPRETED,
        rows=_variant(INTERPRETED, "with the interpreted build", _WRITES),
        build=INTERPRETED,
    ),
)
