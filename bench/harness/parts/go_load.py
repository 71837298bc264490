"""Loads from etcd's Go client: etcd's own program ``benchmark``, and the program in ``bench/harness/go``.

These programs take much of a small machine themselves. So most of their rows compare the members' CPU
time for a request. ``scripts/peers.sh bench`` builds both.
"""

import json
import re
import select
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from tests.support.process import Member, clean_environment

from bench.harness.load import messages
from bench.harness.load.h2load import RUN_SECONDS, LoadError
from bench.harness.model import Bench, Sample
from bench.harness.parts import checked
from bench.harness.servers import ROOT, TurnTime

BENCHMARK: Final = str(ROOT / ".peers" / "benchmark-3.7")
OWN_LOAD: Final = str(ROOT / ".peers" / "bench-load")

_PUT: Final = "put --key-size 8 --sequential-keys --key-space-size 1000000 --val-size 256"
_GET: Final = f"range {messages.key(0).decode()}"
_STM: Final = "stm --keys 100000 --val-size 2000 --isolation s"
_TXN_PUT: Final = "txn-put --key-space-size 100000 --txn-ops 1 --val-size 2000"
_RATE: Final = re.compile(r"Requests/sec:\s+([\d.]+)")
_PERCENTILE: Final = re.compile(r"\b(50|99)% in ([\d.]+) secs")
_POLL_SECONDS: Final = 0.05
_TURN_SECONDS: Final = 120
"""Only ends a turn that hangs."""


def output_of(*command: str) -> str:
    """Run a program, and return what it printed. Raises LoadError if it fails."""
    done = subprocess.run(
        command, env=clean_environment(), capture_output=True, text=True, timeout=RUN_SECONDS, check=False
    )
    if done.returncode:
        raise LoadError(f"{command[0]} ended with {done.returncode}: {done.stderr[-500:].strip()}")
    return done.stdout


def parse(output: str) -> Sample:
    """Return the rate and the latencies that ``benchmark`` printed. Raises LoadError if a request failed."""
    rate = _RATE.search(output)
    if rate is None or "Error distribution" in output:
        raise LoadError(f"benchmark was answered with errors:\n{output[-500:]}")
    seconds = dict(_PERCENTILE.findall(output))  # a short run has no p99
    return Sample(float(rate[1]), *(float(seconds.get(rank, "nan")) * 1000 for rank in ("50", "99")))


def command_for(
    bench: Bench, members: Sequence[Member], connections: int, clients: int, load: str
) -> list[str]:
    """Return the command of ``benchmark`` for a load, without its total."""
    endpoints = ",".join(member.url for member in members)
    shape = f"--endpoints={endpoints}", f"--conns={connections}", f"--clients={clients}"
    return [BENCHMARK, *bench.tls_flags, *shape, *load.split()]


def _send(bench: Bench, command: Sequence[str], total: int) -> Sample:
    before = bench.revision() if {"put", "txn-put"} & {*command} else None
    sample = parse(output_of(*command, f"--total={total}"))
    if before is not None:
        checked.check_revision(bench, before, total)
    return sample


def _cost(connections: int, clients: int, load: str, divisor: int) -> Callable[[Bench], Sample]:
    """Measure the CPU time of all members for a request. The clients use all members."""

    def measure(bench: Bench) -> Sample:
        members, total = bench.cluster.members, bench.sizes.many // divisor
        used = TurnTime(*(member.pid for member in members))
        sample = _send(bench, command_for(bench, members, connections, clients, load), total)
        return replace(sample, value=used.per_request(total))

    return measure


stm_cost: Final = _cost(10, 100, _STM, 10)
stm_cost_as_user: Final = _cost(10, 100, f"--user=app:app {_STM}", 10)
txn_put_cost: Final = _cost(10, 100, _TXN_PUT, 6)
put_cost: Final = _cost(100, 1000, _PUT, 3)
get_cost: Final = _cost(16, 16, _GET, 6)


def _peak(load: str) -> Callable[[Bench], Sample]:
    """Measure the rate of 1,000 clients of all members. They share connections, to keep handshakes rare."""

    def measure(bench: Bench) -> Sample:
        return _send(bench, command_for(bench, bench.cluster.members, 12, 1000, load), bench.sizes.many // 3)

    return measure


peak_puts: Final = _peak(_PUT)
peak_gets: Final = _peak(_GET)


def put_many(bench: Bench) -> dict[str, Sample]:
    """Measure the rate and the p99 of puts from 1,000 clients. The first puts wait for the TLS handshakes."""
    sample = _send(bench, command_for(bench, [bench.member], 100, 1000, _PUT), bench.sizes.many // 3)
    return {"tls-put": sample, "tls-put-p99": replace(sample, value=sample.p99_ms)}


def _rate(bench: Bench, members: Sequence[Member], clients: int, load: str) -> Sample:
    command = command_for(bench, members, clients, clients, load)
    return checked.for_seconds(bench, 20 * clients, lambda total: _send(bench, command, total))


def put_one(bench: Bench) -> Sample:
    """Measure the rate of puts from one client, which uses all members."""
    return _rate(bench, bench.cluster.members, 1, _PUT)


def put_through(leader: Member, bench: Bench) -> Sample:
    """Make a member the leader, and measure the rate of puts that 16 clients send to it."""
    bench.cluster.lead(leader)
    sample = _rate(bench, [leader], 16, _PUT)
    if bench.cluster.wait_leader() is not leader:
        raise LoadError("another member became the leader during the puts")
    return sample


def get_beside_writers(bench: Bench) -> Sample:
    """Measure the rate of gets from three clients, while 16 others put 500 keys a second."""
    command = command_for(bench, bench.cluster.members, 16, 16, f"{_PUT} --rate=500 --total=900000")
    started, quiet = bench.revision() + 100, subprocess.DEVNULL
    with subprocess.Popen(command, env=clean_environment(), stdout=quiet, stderr=quiet) as writers:
        try:
            while bench.revision() < started and writers.poll() is None:
                time.sleep(_POLL_SECONDS)
            sample = _rate(bench, bench.cluster.members, 3, _GET)
            if writers.poll() is not None:
                raise LoadError("the writers ended before the gets")
            return sample
        finally:
            writers.kill()


def own_load(member: Member, load: str, count: int, *flags: str) -> dict[str, float]:
    """Send a load of ``bench/harness/go`` to a member, and return the numbers that it prints."""
    target = f"--endpoint={member.url}", f"--pid={member.pid}"
    return json.loads(output_of(OWN_LOAD, *target, f"--count={count}", *flags, load))


def turn(bench: Bench, members: Sequence[Member], load: str, *flags: str) -> dict[str, float]:
    """Send a load of ``harness/go`` to these members for a turn. The CPU time is that of the whole cluster.

    The program keeps its data and its connections for the next round.
    """
    log, is_first = bench.scratch / "load.log", not bench.helpers

    @contextmanager
    def start() -> Iterator[subprocess.Popen[bytes]]:
        command = (
            *(OWN_LOAD, "--turns", f"--count={10 * bench.sizes.many}", *bench.tls_flags, *flags),
            f"--endpoint={','.join(member.url for member in members)}",
            f"--pid={','.join(str(member.pid) for member in bench.cluster.members)}",
            load,
        )
        pipe, env = subprocess.PIPE, clean_environment()
        with (
            log.open("w") as file,
            subprocess.Popen(command, bufsize=0, stdin=pipe, stdout=pipe, stderr=file, env=env) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    process = bench.helper(start)
    assert process.stdin is not None
    assert process.stdout is not None
    if not is_first:
        process.stdin.write(b"\n")
    if not (
        select.select([process.stdout], [], [], _TURN_SECONDS)[0] and (line := process.stdout.readline())
    ):
        raise LoadError(f"the load {load} has not finished its turn: {log.read_text()[-500:].strip()}")
    return json.loads(line)


def _own_load(bench: Bench, load: str, count: int, *flags: str) -> dict[str, float]:
    return own_load(bench.member, load, count, *bench.tls_flags, *flags)


def own_cost(bench: Bench, load: str, count: int, *flags: str) -> Sample:
    """Measure the member's CPU time for a request of a load in ``harness/go``, without its preparation."""
    took = _own_load(bench, load, count, *flags)
    return Sample(took["cpu"], took["p50"], took["p99"])


def kubernetes(bench: Bench) -> dict[str, Sample]:
    """Measure the CPU time for a request and the p99, under the load of ``go/kubernetes.go``."""
    took = _own_load(bench, "kubernetes", bench.sizes.many // 5)
    return {
        "kubernetes": Sample(took["cpu"]),
        "kubernetes-p99": Sample(took["p99"], took["p50"], took["p99"], took["worst"]),
    }


def node_leases(bench: Bench) -> dict[str, Sample]:
    """Measure the CPU time for an update under the load of ``go/nodes.go``, and the rate that was reached."""
    took = _own_load(bench, "nodes", bench.sizes.nodes, f"--nodes={bench.sizes.nodes}")
    return {
        "node-leases": Sample(took["cpu"], took["p50"], took["p99"]),
        "node-leases-rate": Sample(took["count"] / took["seconds"]),
    }


def watch_delay(bench: Bench) -> Sample:
    """Measure the longest delay of an event, under the load of ``go/watch.go``."""
    took = _own_load(bench, "watch", bench.sizes.paced_puts)
    return Sample(took["worst"], took["p50"], took["p99"], took["worst"])
