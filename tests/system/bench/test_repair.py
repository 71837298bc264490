"""The benchmarks of scrub and repair, at small sizes."""

import subprocess
import sys
from pathlib import Path

import pytest
from bench.harness import servers
from bench.harness.load import messages
from bench.harness.parts import large
from bench.separate import repair, scale, stores

from tests.support import peers

pytestmark = pytest.mark.long

KVORUM = stores.server_of(servers.INTERPRETED)


def test_a_store_that_is_written_directly_has_the_keys_of_the_transactions(tmp_path: Path) -> None:
    with stores.written(KVORUM, tmp_path, 100, large.VALUE, ()) as bench:
        bench.member.start()
        found = bench.client.range(messages.PREFIX, messages.after(messages.PREFIX))
    assert [(kv.key, kv.value) for kv in found.kvs] == [(messages.key(n), large.VALUE) for n in range(100)]
    assert found.header.revision == 1 + len(range(0, 100, large.KEYS_IN_TXN))


@pytest.mark.slow
def test_a_run_does_not_begin_without_its_disk_space(tmp_path: Path) -> None:
    flags = "--build=interpreted", f"--folder={tmp_path}", "--gigabytes", "0.001", "1000000"
    command = [sys.executable, "-m", "bench.scale", *flags]
    done = subprocess.run(command, cwd=servers.ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert f"this needs 2,200,000 GB in {tmp_path}" in done.stderr
    assert not any(tmp_path.iterdir())


@pytest.mark.slow
def test_each_step_has_a_time_and_a_heap(tmp_path: Path) -> None:
    costs = dict(scale.costs(KVORUM, tmp_path, 0.005, list(scale.STEPS)))
    assert list(costs) == [title for title, _ in scale.STEPS.values()]
    assert all(cost.seconds > 0 and cost.heap_bytes > 2**20 for cost in costs.values())
    assert not any(tmp_path.iterdir())


@pytest.mark.slow
def test_a_wiped_member_returns_while_clients_use_the_others(tmp_path: Path) -> None:
    rows = dict(repair.wiped_rows(KVORUM, tmp_path, 1000))
    failed, calls = map(int, rows["failed calls to the other members"].split(" of "))
    assert failed == 0 < calls


@pytest.mark.slow
def test_puts_are_counted_during_a_scrub(tmp_path: Path) -> None:
    peers.program("h2load")
    rows = dict(repair.scrub_rows(KVORUM, tmp_path, 1, 1))
    assert not rows["one member: throughput during a scrub"].startswith("0/s")
