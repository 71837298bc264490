"""Rows with the time until clients are served: by a new cluster, after a crash, and when all reconnect."""

import os
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Final

import grpc
from tests.support.cluster import Cluster

from bench.harness.load import messages
from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, Bench, Row, Sample
from bench.harness.parts import checked, go_load
from bench.harness.servers import ETCD

_CRASHES: Final = 3
_LAUNCH_PAUSE_SECONDS: Final = 0.05
"""New etcd members that are launched at the same moment often stall for 2 s in their bootstrap."""
_PUT_PAUSE_SECONDS: Final = 0.02


def _seconds_to_serve(cluster: Cluster) -> float:
    """Start the stopped members. Returns the time until each has acknowledged a put."""
    for member in cluster.members:
        cluster.forget(member)  # an old client would add its backoff
    began = time.perf_counter()
    for member in cluster.members:
        time.sleep(0 if member is cluster.members[0] else _LAUNCH_PAUSE_SECONDS)
        member.start(wait=False)
    for member in cluster.members:
        member.wait_ready()
        cluster.client(member).put(b"served", b"")
    return time.perf_counter() - began


def _start(bench: Bench) -> Sample:
    """Measure a start with empty directories. It includes the first election, whose timeout is random."""
    bench.cluster.kill_all()
    for member in bench.cluster.members:
        shutil.rmtree(member.data_dir)
    os.sync()
    return Sample(_seconds_to_serve(bench.cluster))


def _crash_restart(bench: Bench) -> Sample:
    """Measure the longest of several starts, because the replay depends on the moment of the kill."""
    took = []
    for _ in range(_CRASHES):
        with checked.endless_puts(bench, bench.sizes.puts_before_crash):
            revision = bench.revision()
            bench.member.kill()
        took.append(_seconds_to_serve(bench.cluster))
        if bench.revision() <= revision:
            raise LoadError(f"the member has lost the revision {revision}")
    return Sample(max(took))


def _term(cluster: Cluster) -> int:
    return cluster.client(cluster.wait_leader()).status().raftTerm


def _reconnect(bench: Bench) -> Sample:
    """Connect many clients to the leader, beside puts to a follower. Only etcd may fail some requests.

    Both sides have a 2,048-bit RSA key, the default of kubeadm. The time includes the clients' side of the
    handshakes. Elections are counted by the Raft term.
    """
    cluster, clients = bench.cluster, bench.sizes.connections
    command = go_load.command_for(bench, [cluster.wait_leader()], clients, clients, "range none")
    writer, term, failed = cluster.client(cluster.followers()[0]), _term(cluster), 0

    def connect() -> tuple[str, float]:
        began = time.perf_counter()
        return go_load.output_of(*command, f"--total={clients}"), time.perf_counter() - began

    with ThreadPoolExecutor(1) as thread:
        wave = thread.submit(connect)
        while wait([wave], _PUT_PAUSE_SECONDS).not_done:
            try:
                writer.put(messages.key(0), b"")
            except grpc.RpcError:
                failed += 1
    output, seconds = wave.result()
    errors = output.partition("Error distribution")[2]
    failed += sum(map(int, re.findall(r"^\s*\[(\d+)\]", errors, re.M)))
    if failed and bench.server.name != ETCD:
        raise LoadError(f"{failed} requests failed{errors[:500]}")
    return Sample(seconds, elections=_term(cluster) - term, failed_requests=failed)


START: Final = Row("start", "Duration: start of three new members", COST, "s", 1.2, _start)
CRASH_RESTART: Final = Row(
    "crash-restart",
    "Duration: start after kill -9, under heavy writes",
    COST,
    "s",
    None,
    _crash_restart,
    ("h2load",),
)
RECONNECT: Final = Row(
    "reconnect",
    "Duration: 1,000 clients connect at once over mutual TLS",
    COST,
    "s",
    1.0,
    _reconnect,
    (go_load.BENCHMARK,),
)
