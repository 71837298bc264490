"""The types of the benchmark: sizes, samples, rows, parts, and what a row needs to run."""

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from tests.support.client import Client
from tests.support.cluster import Cluster
from tests.support.process import Member

from bench.harness.servers import COMPILED, Server

ROUNDS: Final = 5
"""The fewest rounds of a recorded row. With two equal servers, one of them wins all five in one row of 16."""
METRICS_FLAG: Final = "--listen-metrics-urls="
HTTP_FLAG: Final = "--listen-client-http-urls="
RATE: Final = "rate"
"""A throughput: more is better."""
COST: Final = "cost"
"""A cost: less is better."""
BOUND: Final = "bound"
"""A cost whose target is a value in the row's unit, not a ratio."""


@dataclass(frozen=True, slots=True)
class Sizes:
    """How much is sent. The defaults are the sizes that the titles of the rows name.

    - A load for a rate takes about ``seconds``. A load for CPU time has ``many`` requests, or a fixed
      part of that. ``single`` requests are sent one after the other.
    - The load of a single method is repeated for ``method_seconds``.
    - A turn of an ordinary day takes ``turn_seconds``, long enough to include an upload to the archive.
    - The API server creates ``objects`` in a turn.
    - The large store has ``keys``, and gets ``queries`` for a page.
    - ``watchers`` receive ``paced_puts`` at a fixed rate, and ``watched_puts`` as fast as they are delivered.
    - ``idle`` is the number of watchers without events.
    - ``leases`` are renewed ``keepalives`` times in total, and ``expiring`` leases expire together.
    - ``nodes`` is the number of Kubernetes' Lease objects, each of which is updated once.
    - ``slow_puts`` are sent at 20 a second, and ``puts_before_crash`` as fast as possible. The latter is no
      multiple of the snapshot count, so that the kills meet different phases.
    - ``connections`` are opened at once.
    - ``pods`` is the number of values of 6 kB that are defragmented.
    """

    seconds: float = 1.0
    method_seconds: float = 0.25
    turn_seconds: float = 5.0
    objects: int = 2_000
    many: int = 60_000
    single: int = 1_000
    keys: int = 1_000_000
    queries: int = 5
    watchers: int = 1_000
    paced_puts: int = 150
    watched_puts: int = 400
    idle: int = 100_000
    leases: int = 1_000
    keepalives: int = 100_000
    expiring: int = 2_000
    nodes: int = 10_000
    slow_puts: int = 100
    puts_before_crash: int = 36_000
    connections: int = 1_000
    pods: int = 40_000


FULL: Final = Sizes()
QUICK: Final = Sizes(
    seconds=0.5,
    method_seconds=0.1,
    turn_seconds=0.5,
    objects=40,
    many=12_000,
    single=200,
    keys=20_000,
    paced_puts=50,
    watched_puts=200,
    idle=10_000,
    keepalives=20_000,
    expiring=500,
    nodes=1_000,
    slow_puts=40,
    puts_before_crash=3_000,
    connections=200,
    pods=2_000,
)


@dataclass(frozen=True, slots=True)
class Sample:
    """One measurement of one row: its value in the row's unit, and the latencies.

    ``generator_share`` is the share of one core that our own generator used (NaN: not measured). Near 1, the
    generator was the limit and not the server. ``auth_ratio`` is the value divided by that of the same load
    without authentication. Only a load that may disrupt the cluster counts ``elections`` and
    ``failed_requests``.
    """

    value: float
    p50_ms: float = math.nan
    p99_ms: float = math.nan
    worst_ms: float = math.nan
    generator_share: float = math.nan
    auth_ratio: float = math.nan
    elections: float = math.nan
    failed_requests: float = math.nan


@dataclass(frozen=True, slots=True)
class Bench:
    """What a row needs to run: a running member, a client of it, and a directory for files.

    ``member`` belongs to ``cluster``, and has led it at the start. ``tls_flags`` are the flags that etcd's
    tools need for it. ``kept`` holds samples that one row has measured for another in this round, by name.
    ``cleanup`` ends the ``helpers`` after the last round of the row.
    """

    server: Server
    cluster: Cluster
    member: Member
    client: Client
    sizes: Sizes
    scratch: Path
    tls_flags: Sequence[str] = ()
    kept: dict[str, Sample] = field(default_factory=dict)
    round_number: int = 0
    cleanup: ExitStack = field(default_factory=ExitStack)
    helpers: list[Any] = field(default_factory=list)

    def helper[T](self, start: Callable[[], AbstractContextManager[T]]) -> T:
        """Return the program that stays up for all rounds of the row. The first call starts it."""
        if not self.helpers:
            self.helpers.append(self.cleanup.enter_context(start()))
        return self.helpers[0]

    @property
    def address(self) -> tuple[str, int]:
        """Host and port of the member."""
        return "127.0.0.1", self.member.client_port

    def revision(self) -> int:
        """Return the revision of the cluster's last write."""
        return self.client.range(b"none").header.revision

    def answer(self, path: str, body: bytes) -> int:
        """Send a body through grpcio. Returns the size of the response. Raises grpc.RpcError on an error."""
        call = self.client.channel.unary_unary(path)
        return len(call(body[5:], timeout=self.client.timeout_seconds)) + 5


@dataclass(frozen=True, slots=True)
class Row:
    """A row of the table.

    ``target`` is the ratio to etcd that the compiled build should reach: the minimum for RATE, and otherwise
    the maximum. ``needs`` are the programs that the row runs, and ``methods`` the gRPC methods that it
    stands for. A row that ``is_passive`` sends nothing, so all servers take their turn at once. One that
    ``needs_new_members`` cannot be repeated, so its part starts again for each round.
    """

    name: str
    title: str
    kind: str
    unit: str
    target: float | None
    measure: Callable[[Bench], Sample]
    needs: Sequence[str] = ()
    methods: Sequence[str] = ()
    is_passive: bool = False
    needs_new_members: bool = False


@dataclass(frozen=True, slots=True)
class Part:
    """Rows that run one after the other on the same new members, and their section of the results.

    ``sync_ms`` has one number for each member: how much longer each of its syncs takes. ``write_files`` runs
    before the members start, and ``prepare`` before the first row. Rows that send HTTP to the client port
    need ``has_one_port``, and rows that start a member again need ``reads_log`` to learn when it serves.
    ``reads_log`` also keeps the default log level. With ``has_tls``, the keys are ECDSA unless
    ``has_rsa_keys``. With ``isolates_rows``, each row gets new members. In ``kvorum_flags``, which etcd does
    not get, ``{archive}`` stands for an empty folder. ``build`` is the Kvorum whose results are recorded.
    With ``has_json_port``, each member's command line names its separate port for HTTP.
    """

    name: str
    section: str
    rows: Sequence[Row]
    sync_ms: Sequence[int] = (0,)
    flags: Sequence[str] = ()
    prepare: Callable[[Bench], None] | None = None
    write_files: Callable[[Path], None] | None = None
    has_tls: bool = False
    has_one_port: bool = False
    reads_log: bool = False
    is_v2: bool = False
    has_rsa_keys: bool = False
    isolates_rows: bool = False
    has_metrics_port: bool = False
    has_json_port: bool = False
    kvorum_flags: Sequence[str] = ()
    build: str = COMPILED


def one_of(measure: Callable[[Bench], Mapping[str, Sample]], name: str) -> Callable[[Bench], Sample]:
    """Return the ``measure`` of a row whose load gives the samples of several rows. It runs once a round."""

    def take(bench: Bench) -> Sample:
        if name not in bench.kept:
            bench.kept.update(measure(bench))
        return bench.kept[name]

    return take
