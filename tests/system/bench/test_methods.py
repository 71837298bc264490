"""Every method of the API has a row, and the CPU time of a row is complete."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from bench.__main__ import chosen
from bench.harness.load.h2load import LoadError
from bench.harness.model import QUICK, Part
from bench.harness.parts import go_load
from bench.harness.rows import DEFAULTS, ROWS
from bench.harness.run import started
from bench.harness.servers import CpuTime

from kvorum.proto import rpc_pb2, v3election_pb2, v3lock_pb2
from tests.support import peers
from tests.system.bench.test_run import KVORUM, measured


def test_every_method_has_a_row_in_the_default_run() -> None:
    files = (module.DESCRIPTOR for module in (rpc_pb2, v3election_pb2, v3lock_pb2))
    services = (service for file in files for service in file.services_by_name.values())
    methods = [method.name for service in services for method in service.methods]
    assert sorted({method for name in DEFAULTS for method in ROWS[name].methods}) == sorted(methods)


def test_each_method_gets_new_members() -> None:
    assert [len(part.rows) for part in chosen(["member-add", "move-leader"], [KVORUM])] == [1, 1]


def test_the_cpu_time_includes_running_and_ended_helpers() -> None:
    helper = "import time\nwhile time.process_time() < 0.1: pass\nprint(flush=True)\ninput()"
    command = "sh", "-c", 'read line; "$0" -c "$1"; echo; read line', sys.executable, helper
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as parent:
        used = CpuTime(parent.pid)
        for state in ("running", "ended"):
            parent.stdin.write(b"\n")
            parent.stdout.readline()
            assert used.per_request(1) > 70_000, state  # the time of an ended helper is rounded down to ticks


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "part", ["methods", "other", "membership", "follower", "kubeadm", "everyday", "patroni"]
)
def test_every_load_runs(tmp_path: Path, part: str) -> None:
    peers.program(go_load.OWN_LOAD)
    samples = measured([part], KVORUM, replace(QUICK, many=10), tmp_path, rounds=2)
    assert min(sample.value for sample in samples.values()) > 0


@pytest.mark.slow
def test_a_load_fails_unless_it_calls_the_methods_of_its_row(tmp_path: Path) -> None:
    peers.program(go_load.OWN_LOAD)
    with (
        started(Part("", "", ()), KVORUM, QUICK, tmp_path) as bench,
        pytest.raises(LoadError, match="the load calls Defragment"),
    ):
        go_load.own_cost(bench, "status", 1, "--methods=Status Defragment")
