"""Rows with three members on this machine: the share of each member, a slow disk, and failover.

Failover is the time from ``kill -9`` of the leader to the first acknowledged put. Puts are sent every few
milliseconds through both survivors. Waiting for one put would not work, because a put that was forwarded to
the dead leader is lost.
"""

import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from tests.support.client import Client
from tests.support.cluster import Cluster
from tests.support.failover import first_acknowledged
from tests.support.ports import free_port
from tests.support.process import Member, clean_environment

from bench.harness.load import messages
from bench.harness.load.h2load import Load
from bench.harness.model import COST, Bench, Row, Sample, one_of
from bench.harness.parts import checked, go_load
from bench.harness.servers import CpuTime, TurnTime


def put_through_first(bench: Bench) -> Sample:
    """Measure puts while the first member leads."""
    return go_load.put_through(bench.cluster.members[0], bench)


def put_through_last(bench: Bench) -> Sample:
    """Measure puts while the last member leads."""
    return go_load.put_through(bench.cluster.members[-1], bench)


def failover(bench: Bench) -> Sample:
    """Kill the leader, and start it again. Returns the time until a put was acknowledged, in ms."""
    leader = bench.cluster.wait_leader()
    bench.cluster.wait_level()
    seconds = seconds_without(bench.cluster, leader)
    leader.start()
    return Sample(1000 * seconds)


def seconds_without(cluster: Cluster, leader: Member) -> float:
    """Kill the leader. Returns the time until a put was acknowledged."""
    with ExitStack() as stack:
        survivors = [stack.enter_context(Client(one.endpoint)) for one in cluster.live if one is not leader]
        for client in survivors:
            client.status()  # connect
        killed = time.monotonic()
        leader.kill()
        return first_acknowledged(survivors, b"failover", messages.VALUE) - killed


@contextmanager
def _proxy(bench: Bench) -> Iterator[tuple[str, int]]:
    """Run the server's gRPC proxy in front of the leader. Yields its URL and its process ID."""
    endpoint = f"127.0.0.1:{free_port()}"
    flags = f"--endpoints={bench.member.endpoint}", f"--listen-addr={endpoint}"
    command = (*bench.server.program.command, "grpc-proxy", "start", *flags)
    with subprocess.Popen(
        command, cwd=bench.scratch, env=clean_environment(), stderr=subprocess.DEVNULL
    ) as proxy:
        try:
            with Client(endpoint) as client:
                client.get(b"none")  # waits until the proxy serves
            yield f"http://{endpoint}", proxy.pid
        finally:
            proxy.kill()


def _load(bench: Bench, divisor: int) -> Load:
    return Load(bench.sizes.many // divisor, clients=16, streams=64)


def _member_shares(bench: Bench) -> dict[str, Sample]:
    leader, follower, load = bench.member, bench.cluster.followers()[0], _load(bench, 3)
    used, kernel = CpuTime(leader.pid, follower.pid), TurnTime()
    checked.write(bench, load, messages.PUT_PATH, messages.put(0))
    bench.cluster.wait_level()
    syncs = kernel.per_request(load.requests) / len(bench.cluster.members)
    shares = {
        "leader-put": used.per_request(load.requests, leader.pid) + syncs,
        "follower-put": used.per_request(load.requests, follower.pid) + syncs,
    }
    used = CpuTime(leader.pid)
    checked.read(bench, load, messages.get(0))
    shares["leader-get"] = used.per_request(load.requests)
    used = CpuTime(leader.pid, follower.pid)
    checked.read(bench, load, messages.get(0), follower.url)
    shares["follower-get"] = used.per_request(load.requests, follower.pid)
    shares["leader-confirm"] = used.per_request(load.requests, leader.pid)
    return {name: Sample(value) for name, value in shares.items()}


def _proxy_shares(bench: Bench) -> dict[str, Sample]:
    load = _load(bench, 8)
    with _proxy(bench) as (url, pid):
        used = CpuTime(pid, bench.member.pid)
        checked.read(bench, load, messages.get(0), url)
        shares = {
            "proxy-get": used.per_request(load.requests, pid),
            "leader-proxied": used.per_request(load.requests, bench.member.pid),
        }
    return {name: Sample(value) for name, value in shares.items()}


SHARES: Final = tuple(
    Row(name, title, COST, "µs", None, one_of(measure, name), ("h2load",))
    for name, title, measure in (
        ("leader-put", "CPU time of the leader: a put", _member_shares),
        ("follower-put", "CPU time of a follower: a put sent to the leader", _member_shares),
        ("leader-get", "CPU time of the leader: a linearizable get", _member_shares),
        ("follower-get", "CPU time of a follower: a linearizable get", _member_shares),
        ("leader-confirm", "CPU time of the leader: a linearizable get sent to a follower", _member_shares),
        ("proxy-get", "CPU time of a gRPC proxy: a linearizable get", _proxy_shares),
        ("leader-proxied", "CPU time of the leader: a linearizable get from a proxy", _proxy_shares),
    )
)
"""The CPU time of one process for a request, with 1,024 requests in flight."""
