"""Rows of an ordinary day: a cluster with mutual TLS, whose requests arrive one by one (``go/everyday.go``).

Under saturation, batches hide the fixed costs of a request and of a second. These rows show them. Their CPU
time is the share of one core that the average member uses, including its heartbeats and background jobs.
"""

import time
from dataclasses import replace
from functools import partial
from typing import Final

from bench.harness.model import COST, HTTP_FLAG, METRICS_FLAG, Bench, Part, Row, Sample, one_of
from bench.harness.parts import footprint, go_load, permissions
from bench.harness.servers import INTERPRETED, CpuTime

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


def _require_login_and_rest(bench: Bench) -> None:
    permissions.require_login(bench)
    _rest(bench)


def _urls(bench: Bench, name: str) -> str:
    """Return the values of a flag for all members, separated by commas."""
    flags = (flag for member in bench.cluster.members for flag in member.command())
    return ",".join(flag.removeprefix(name) for flag in flags if flag.startswith(name))


def _percent(bench: Bench, microseconds: float, seconds: float) -> Sample:
    return Sample(microseconds / 1e4 / seconds / len(bench.cluster.members))


def _idle(bench: Bench) -> Sample:
    used, began = CpuTime(*(member.pid for member in bench.cluster.members)), time.perf_counter()
    time.sleep(bench.sizes.turn_seconds)
    return _percent(bench, used.per_request(1), time.perf_counter() - began)


def _send(load: str, rate: int, bench: Bench) -> dict[str, Sample]:
    members = bench.cluster.members
    seconds = bench.sizes.turn_seconds * (1 if load in ("writes", "events", "patroni") else _SHORT_TURN)
    flags = [f"--rate={rate}", f"--duration={seconds}s", f"--probed={_urls(bench, METRICS_FLAG)}"]
    if load == "patroni":
        flags += [f"--gateways={_urls(bench, HTTP_FLAG)}", "--user=app:app"]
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


_IDLE: Final = Row("idle", "CPU time: an idle cluster", COST, "%", 0.45, _idle, is_passive=True)
_WRITES: Final = _row("writes", 20, "CPU time: 20 writes a second", 0.7)
_ROWS: Final = (
    _IDLE,
    Row("idle-resident", "Memory: an idle member", COST, "MiB", 1.9, footprint.resident),
    Row("idle-heap", "Memory: an idle member, only the heap", COST, "MiB", None, footprint.heap),
    _row("probes", 15, "CPU time: 15 health probes a second"),
    _row("gets", 200, "CPU time: 200 gets a second", 0.6),
    _row("renewals", 50, "CPU time: 50 lease renewals a second", 0.9),
    _WRITES,
    _row("writes", 20, "Latency: a write, at 20 a second"),
    _row("events", 20, "CPU time: 20 writes a second for 30 watchers", 0.85),
    _row("writes", 200, "CPU time: 200 writes a second", 0.65),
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
PATRONI: Final = replace(
    ALL_JOBS,
    name="patroni",
    rows=[_row("patroni", 50, "CPU time: 50 JSON requests of Patroni a second, with a token", 0.8)],
    # With --client-cert-auth and authentication, the gateway refuses a certificate that has a common name.
    flags=[*ALL_JOBS.flags, *permissions.FLAGS, "--client-cert-auth=false"],
    prepare=_require_login_and_rest,
    has_json_port=True,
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
