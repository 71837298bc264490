"""Rows with what a member takes from its machine besides CPU time: disk writes, and memory while idle.

The bytes are those that the block device receives. They include the file system's journal and the writes of
all other programs. The count in ``/proc/PID/io`` is no substitute, because it charges a whole folio of the
page cache for one changed block.
"""

import os
import signal
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import psutil
from tests.support.client import Client
from tests.support.process import Member

from bench.harness.load import messages
from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, Bench, Row, Sample
from bench.harness.parts import go_load

_PUTS_PER_SECOND: Final = 20
_VALUE: Final = messages.VALUE * 8
_BLOCK_BYTES: Final = 512
"""The unit of a device's statistics."""


def _total(members: Sequence[Member], file: str, field: str) -> int:
    """Return the sum of a field of ``/proc/PID/file`` over the members and their helper processes."""
    processes = [psutil.Process(member.pid) for member in members]
    helpers = [helper for process in processes for helper in process.children(recursive=True)]
    texts = (Path(f"/proc/{process.pid}/{file}").read_text() for process in processes + helpers)
    return sum(int(text.partition(f"\n{field}:")[2].split()[0]) for text in texts)


def _memory(field: str, bench: Bench) -> Sample:
    members = bench.cluster.members
    return Sample(_total(members, "smaps_rollup", field) / 1024 / len(members))


def resident(bench: Bench) -> Sample:
    """Measure the resident MiB of the average member, including its program and its mapped database."""
    return _memory("Rss", bench)


def heap(bench: Bench) -> Sample:
    """Measure the MiB of the average member that no file backs."""
    return _memory("Pss_Anon", bench)


def _idle_memory(bench: Bench) -> Sample:
    time.sleep(2 * bench.sizes.seconds)
    return heap(bench)


def device_statistics(folder: Path) -> Path:
    """Return the file with the counters of a folder's device. It does not exist for tmpfs or overlayfs."""
    device = folder.stat().st_dev
    return Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")


def _device_bytes(folder: Path) -> int:
    """Sync, and return the bytes that all processes have written to a folder's device."""
    if not (file := device_statistics(folder)).exists():
        raise LoadError(f"{folder} is not on a block device, so its writes cannot be counted")
    os.sync()
    return int(file.read_text().split()[6]) * _BLOCK_BYTES


def written(load: Callable[[Bench, Client], int], bench: Bench) -> Sample:
    """Measure the kB that the device receives for each member and request. ``load`` returns its requests.

    A server may defer the writes to its database, so the count ends only after a clean stop.
    """
    cluster, leader = bench.cluster, bench.cluster.wait_leader()
    before = _device_bytes(bench.scratch)
    requests = load(bench, cluster.client(leader))
    cluster.wait_level()
    members = [*cluster.followers(), cluster.wait_leader()]  # in this order, there is no election
    for member in members:
        cluster.forget(member)  # etcd would wait for these connections
    for member in members:
        if (status := member.stop()) not in (0, -signal.SIGTERM):  # etcd raises the signal again at its end
            raise LoadError(f"{member.name} stopped with the status {status}")
    total = _device_bytes(bench.scratch) - before
    cluster.restart_all()
    return Sample(total / (1000 * requests * len(members)))


def _paced_puts(bench: Bench, client: Client) -> int:
    began = time.monotonic()
    for number in range(bench.sizes.slow_puts):
        time.sleep(max(0, began + number / _PUTS_PER_SECOND - time.monotonic()))
        client.put(messages.key(0), _VALUE)
    return bench.sizes.slow_puts


def _kubernetes(bench: Bench, client: Client) -> int:
    requests = go_load.own_load(bench.member, "kubernetes", bench.sizes.many // 5, *bench.tls_flags)["count"]
    # The stop would interrupt a compaction that is still running.
    client.compact(client.put(b"last", b"").header.revision, physical=True)
    return int(requests)


def _kubernetes_bytes(bench: Bench) -> Sample:
    """Measure a second load, because a new database mostly appends, whereas an older one reuses its pages."""
    _kubernetes(bench, bench.cluster.client(bench.member))
    return written(_kubernetes, bench)


QUIET: Final = (
    Row("idle-memory", "Memory: heap of an idle member, with default flags", COST, "MiB", None, _idle_memory),
    Row(
        "paced-bytes",
        "Disk writes: a put of 2 kB, at 20 puts/s",
        COST,
        "kB",
        None,
        lambda bench: written(_paced_puts, bench),
    ),
)
KUBERNETES: Final = Row(
    "kubernetes-bytes",
    "Disk writes: a Kubernetes request",
    COST,
    "kB",
    0.7,
    _kubernetes_bytes,
    (go_load.OWN_LOAD,),
)
DISK_WRITES: Final = (QUIET[1], KUBERNETES)
