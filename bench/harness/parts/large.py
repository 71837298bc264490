"""Rows on a store of a million values of 2 kB: what an operator waits for, and the memory."""

import os
import shutil
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import psutil
from tests.support.client import Client
from tests.support.peers import ETCDCTL_3_7, ETCDUTL_3_7
from tests.support.process import Member

from bench.harness.load import generator, messages
from bench.harness.load.h2load import RUN_SECONDS, Load, LoadError
from bench.harness.model import COST, RATE, Bench, Row, Sample, one_of
from bench.harness.parts import checked
from bench.harness.parts.go_load import output_of

FLAGS: Final = ("--quota-backend-bytes=8500000000",)
VALUE: Final = (messages.VALUE * 8)[:2000]
KEYS_IN_TXN: Final = 24
"""The generator needs a body that fits into the first window of a stream."""


def anonymous_bytes(process: Member | psutil.Process) -> int:
    """Return the resident memory that no file backs."""
    return int(Path(f"/proc/{process.pid}/status").read_text().partition("RssAnon:")[2].split()[0]) * 1024


def load(bench: Bench) -> None:
    """Write the keys in scattered order, and keep the samples of the rows ``load`` and ``heap``."""
    keys = bench.sizes.keys
    bodies = messages.txns(messages.scattered(keys), VALUE, KEYS_IN_TXN)
    seconds = generator.run(bench.member.endpoint, messages.TXN_PATH, bodies, connections=8, in_flight=4)
    bench.kept.update(load=Sample(keys / seconds), heap=Sample(anonymous_bytes(bench.member) / 2**20))
    check_keys(bench, bench.member)


def check_keys(bench: Bench, member: Member) -> None:
    """Raise LoadError unless a member has all keys of the store."""
    with Client(member.endpoint, RUN_SECONDS) as client:
        end = messages.after(messages.PREFIX)
        found = client.range(messages.PREFIX, end, count_only=True, serializable=True).count
    if found != bench.sizes.keys:
        raise LoadError(f"{bench.sizes.keys} keys were written, {member.name} has {found}")


def _timed(work: Callable[[], object]) -> Sample:
    os.sync()  # so that the writes of an earlier row do not delay this one
    started = time.perf_counter()
    work()
    return Sample(time.perf_counter() - started)


def _page(bench: Bench) -> Sample:
    return checked.latency(checked.read(bench, Load(bench.sizes.queries, 1, 1), messages.page(500)))


def _backup_and_restore(bench: Bench) -> dict[str, Sample]:
    backup, restored = bench.scratch / "backup", bench.scratch / "restored"
    save = ETCDCTL_3_7, f"--endpoints={bench.member.url}", "snapshot", "save", str(backup)
    restore = *bench.server.utl, "snapshot", "restore", str(backup), f"--data-dir={restored}"
    samples = {"backup": _timed(lambda: output_of(*save)), "restore": _timed(lambda: output_of(*restore))}
    if backup.stat().st_size < bench.sizes.keys * len(VALUE):
        raise LoadError("the backup is smaller than the values")
    backup.unlink()
    shutil.rmtree(restored)
    return samples


def _hash(bench: Bench) -> Sample:
    """Measure the second hash. The first one reads the pages that the backup has pushed out of the cache."""
    bench.client.hash_kv()
    return _timed(bench.client.hash_kv)


def _start(bench: Bench, member: Member) -> Sample:
    """Start a member. Returns the seconds until it serves clients, and checks that it then has all keys."""
    sample = _timed(lambda: member.start(wait=False).wait_ready(RUN_SECONDS))
    check_keys(bench, member)
    return sample


def _restart(bench: Bench) -> Sample:
    bench.member.kill()
    return _start(bench, bench.member)


def new_member(bench: Bench) -> Sample:
    """Add a learner beside two puts a second. After a snapshot, etcd's learner waits for another entry."""
    member, served = bench.cluster.announce(bench.server.program, learner=True), threading.Event()

    def write() -> None:
        while not served.wait(0.5):
            bench.client.put(b"beside", b"")

    with ThreadPoolExecutor(1) as thread:
        writing = thread.submit(write)
        try:
            return _start(bench, member)
        finally:
            served.set()
            writing.result()


_TOOLS: Final = (ETCDCTL_3_7, ETCDUTL_3_7)
LARGE: Final = (
    Row("load", "Throughput: writing a million values", RATE, "/s", None, lambda b: b.kept["load"]),
    Row("heap", "Memory: heap with a million values", COST, "MiB", 0.4, lambda bench: bench.kept["heap"]),
    Row("page-500", "Latency: the first 500 of a million values", COST, "ms", None, _page, ("h2load",)),
    Row(
        "backup",
        "Duration: backup of a million values",
        COST,
        "s",
        1.0,
        one_of(_backup_and_restore, "backup"),
        _TOOLS,
    ),
    Row(
        "restore",
        "Duration: restore of a million values",
        COST,
        "s",
        1.0,
        one_of(_backup_and_restore, "restore"),
        _TOOLS,
    ),
    Row("hash", "Duration: hash of a million values", COST, "s", 1.0, _hash),
    Row("restart", "Duration: start after kill -9, with a million values", COST, "s", None, _restart),
    Row("new-member", "Duration: adding a member, with a million values", COST, "s", 1.0, new_member),
)
