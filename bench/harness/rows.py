"""The parts of the benchmark, and their rows."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from tests.support.cluster import LOOSE

from bench.harness.load import messages
from bench.harness.model import BOUND, COST, RATE, Bench, Part, Row, Sample, one_of
from bench.harness.parts import (
    api_server,
    checked,
    cluster,
    defragmentation,
    everyday,
    footprint,
    go_load,
    kubernetes,
    large,
    leases,
    membership,
    methods,
    overload,
    permissions,
    recovery,
    restoring,
    v2,
    waits,
    watches,
)

_H2LOAD: Final = ("h2load",)
_BENCHMARK: Final = (go_load.BENCHMARK,)
_OWN_LOAD: Final = (go_load.OWN_LOAD,)

Measure = Callable[[Bench], Sample]


def _write_key(bench: Bench) -> None:
    """Write the key that the gets read."""
    bench.client.put(messages.key(0), messages.VALUE)


def _rate(name: str, title: str, target: float | None, measure: Measure, needs=_BENCHMARK) -> Row:
    return Row(name, f"Throughput: {title}", RATE, "/s", target, measure, needs)


def _cpu(name: str, title: str, target: float | None, measure: Measure, needs=_BENCHMARK) -> Row:
    return Row(name, f"CPU time: {title}", COST, "µs", target, measure, needs)


def _unrepeatable(rows: Sequence[Row]) -> list[Row]:
    return [replace(row, needs_new_members=True) for row in rows]


_SMALL: Final = (
    _rate("put-1024", "puts to one member, 1,024 in flight", 3.0, checked.put_many, _H2LOAD),
    _rate("get-1024", "gets from one member, 1,024 in flight", 4.0, checked.get_many, _H2LOAD),
    Row("put-1", "Latency: a put, 1 in flight", COST, "ms", None, checked.put_one, _H2LOAD),
    Row("get-1", "Latency: a linearizable get, 1 in flight", COST, "ms", None, checked.get_one, _H2LOAD),
    _cpu("stm", "a small reading transaction", 0.4, go_load.stm_cost),
    _cpu("txn-put", "a small writing transaction", 0.4, go_load.txn_put_cost),
    Row(
        "watch-delay",
        "Maximum latency: a watch event, beside ten readers of 5 MB",
        BOUND,
        "ms",
        150,
        go_load.watch_delay,
        _OWN_LOAD,
    ),
)
_TLS: Final = (
    _rate("tls-put", "puts over mutual TLS, 1,000 clients", 2.7, one_of(go_load.put_many, "tls-put")),
    Row(
        "tls-put-p99",
        "p99 latency: puts over mutual TLS, 1,000 clients",
        COST,
        "ms",
        1.0,
        one_of(go_load.put_many, "tls-put-p99"),
        _BENCHMARK,
    ),
    _cpu("kubernetes", "a Kubernetes request", 0.35, one_of(go_load.kubernetes, "kubernetes"), _OWN_LOAD),
    Row(
        "kubernetes-p99",
        "p99 latency: Kubernetes requests",
        COST,
        "ms",
        1.0,
        one_of(go_load.kubernetes, "kubernetes-p99"),
        _OWN_LOAD,
    ),
)
_NODES: Final = (
    _cpu(
        "node-leases",
        "a Lease update of 10,000 Kubernetes nodes",
        0.25,
        one_of(go_load.node_leases, "node-leases"),
        _OWN_LOAD,
    ),
    Row(
        "node-leases-rate",
        "Throughput: Lease updates, with 10,000/s offered",
        RATE,
        "/s",
        None,
        one_of(go_load.node_leases, "node-leases-rate"),
        _OWN_LOAD,
    ),
)
_CLUSTER: Final = (
    _cpu("cluster-put", "a put to three members, 1,000 clients", 0.25, go_load.put_cost),
    _cpu("cluster-get", "a get from three members, 16 clients", 0.5, go_load.get_cost),
    _rate("cluster-put-16", "puts to three members, 16 clients", None, cluster.put_through_first),
)
_PEAK: Final = (
    _rate("peak-get", "gets from three members, 1,000 clients", None, go_load.peak_gets),
    _rate("peak-put", "puts to three members, 1,000 clients", None, go_load.peak_puts),
)
_SLOW_DISKS: Final = (
    _rate("slow-put-1", "puts of one client, with 5 ms syncs", 1.0, go_load.put_one),
    _rate("slow-get", "gets beside writers, with 5 ms syncs", 3.0, go_load.get_beside_writers),
)
_SLOW_MEMBER: Final = (
    _rate(
        "slow-follower", "puts of 16 clients, with 50 ms syncs on a follower", 1.0, cluster.put_through_first
    ),
    _rate("slow-leader", "puts of 16 clients, with 50 ms syncs on the leader", 1.0, cluster.put_through_last),
)
_FAILOVER: Final = (
    Row("kill-leader", "Duration: failover after kill -9 of the leader", COST, "ms", 0.25, cluster.failover),
)
STANDING: Final = (
    Row(
        "watch-idle-rss",
        "Memory: RSS growth with 100,000 idle watchers on distinct keys",
        COST,
        "MiB",
        1.0,
        watches.idle_rss,
        _H2LOAD,
    ),
    Row(
        "watch-idle-put",
        "Throughput: puts, 1,024 in flight, beside 100,000 idle watchers on other keys",
        RATE,
        "/s",
        1.0,
        watches.idle_puts,
        _H2LOAD,
    ),
    Row(
        "watch-paced",
        "Latency: events for 1,000 watchers on a prefix, at 50 puts/s",
        COST,
        "ms",
        1.0,
        watches.paced,
    ),
    Row(
        "watch-saturated",
        "Throughput: events for 1,000 watchers on a prefix, 32 puts ahead",
        RATE,
        "/s",
        1.0,
        watches.saturated,
    ),
    Row(
        "keepalive-1024",
        "Throughput: keepalives, 1,000 leases, 1,024 in flight",
        RATE,
        "/s",
        1.5,
        leases.renewed,
    ),
    Row(
        "lease-expiry",
        "p99 latency: 500 puts/s while 2,000 leases with a key each expire",
        COST,
        "ms",
        1.0,
        leases.expiring,
    ),
)
"""Rows with long-lived streams. The memory row must come first."""

_THREE: Final = (0, 0, 0)
_BULK: Final = "Bulk work"
_FOOTPRINT: Final = "Disk writes"
_RECOVERY: Final = "Start and reconnection"
_METHODS: Final = "Every method"
PARTS: Final = (
    everyday.ALL_JOBS,
    everyday.PATRONI,
    *everyday.VARIANTS,
    api_server.PART,
    Part("small", "One member", _SMALL, prepare=_write_key),
    Part("tls", kubernetes.SECTION, _TLS, has_tls=True),
    *kubernetes.PARTS,
    Part("nodes", kubernetes.SECTION, _NODES, has_tls=True),
    Part(
        "auth",
        "Authentication",
        permissions.ROWS,
        flags=permissions.FLAGS,
        prepare=permissions.add_users,
        has_tls=True,
    ),
    Part(
        "jwt",
        "Authentication",
        permissions.JWT_ROWS,
        flags=permissions.JWT_FLAGS,
        prepare=permissions.add_users,
        write_files=permissions.write_jwt_key,
        has_tls=True,
    ),
    Part("methods", _METHODS, methods.GRPC, isolates_rows=True),
    Part("bulk", _BULK, methods.BULK, isolates_rows=True),
    Part("restoring", _BULK, restoring.RESTORE, isolates_rows=True),
    Part("replacing", _BULK, restoring.REPLACE, _THREE, restoring.FLAGS, reads_log=True, isolates_rows=True),
    Part("other", _METHODS, methods.HTTP, has_one_port=True, isolates_rows=True),
    Part("membership", _METHODS, membership.ROWS, _THREE, LOOSE, reads_log=True, isolates_rows=True),
    Part("follower", _METHODS, methods.FOLLOWER, _THREE, isolates_rows=True),
    Part("v2", "The v2 API", v2.MANY, flags=v2.FLAGS, prepare=v2.write_key, is_v2=True),
    Part("cluster", "Three members", _CLUSTER, _THREE, prepare=_write_key),
    Part("peak", "Three members", _PEAK, _THREE, prepare=_write_key, has_tls=True),
    overload.PART,
    Part("slow-disks", "Three members", _SLOW_DISKS, (5, 5, 5), prepare=_write_key),
    Part("slow-member", "Three members", _SLOW_MEMBER, (0, 0, 50)),
    Part("shares", "CPU time of each process", cluster.SHARES, _THREE, prepare=_write_key),
    Part("resting", everyday.ALL_JOBS.section, footprint.QUIET[:1], _THREE, has_tls=True),
    Part("quiet", _FOOTPRINT, footprint.QUIET[1:], _THREE, has_tls=True),
    Part("wear", _FOOTPRINT, [footprint.KUBERNETES], has_tls=True),
    Part(
        "recovery",
        _RECOVERY,
        [recovery.START, recovery.RECONNECT],
        _THREE,
        has_tls=True,
        has_rsa_keys=True,
        reads_log=True,
    ),
    Part("crash", _RECOVERY, [recovery.CRASH_RESTART], reads_log=True),
    Part(
        "large",
        "A million values",
        _unrepeatable(large.LARGE),
        flags=large.FLAGS,
        prepare=large.load,
        reads_log=True,
    ),
    Part("v2-single", "The v2 API", v2.SINGLE, flags=v2.FLAGS, prepare=v2.write_key, is_v2=True),
    Part("failover", "Three members", _FAILOVER, _THREE, reads_log=True),
    Part("standing", "Watches and leases", _unrepeatable(STANDING)),
    Part("defragmentation", "Large requests", defragmentation.ROWS, prepare=defragmentation.load),
    Part("waits", "Large requests", waits.WAITS, prepare=waits.load, has_one_port=True),
    Part("v2-waits", "The v2 API", waits.V2_WAITS, flags=waits.V2_FLAGS, is_v2=True),
)
ROWS: Final = {row.name: row for part in PARTS for row in part.rows}
BUILDS: Final = {row.name: part.build for part in PARTS for row in part.rows}

HEADLINES: Final = (
    *("idle", "writes-20", "writes-200", "gets-200", "api-objects", "writes-20-latency"),
    *("peak-put", "peak-get", "kill-leader", "start", "idle-resident", "api-memory"),
)
"""The rows that decide a user's choice. They open the results, and the README's chart shows them."""

_FURTHER_DEFAULTS: Final = (
    "idle-heap probes-15 renewals-50 events-20 writes-200-latency patroni-50",
    "five-writes-20 interpreted-writes-20 tls-put-p99 kubernetes-deadlines node-leases",
    "get-2kB list-stream put-delete txn-swap compact watch-cancel",
    "lease-grant lease-renew lease-list lease-revoke follower-lease-ttl",
    "lock election-campaign election-leader election-proclaim",
    "member-list member-add member-update member-promote move-leader",
    "status alarm-list downgrade hash-database hash-kv snapshot defragment restore-backup",
    "login-first auth-switch auth-status user-add user-password user-grant user-get user-list",
    "role-add role-grant role-get role-list",
    "v2-put-64 overload-renewal paced-bytes reconnect time-old-count",
)
DEFAULTS: Final = frozenset((*HEADLINES, *" ".join(_FURTHER_DEFAULTS).split()))
"""The rows of a default run."""
