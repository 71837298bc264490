"""The benchmark as a program: the order of things, and what it says when it cannot run."""

import os
import subprocess
import sys
from contextlib import nullcontext
from dataclasses import astuple, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import pytest
from bench.__main__ import chosen
from bench.harness import servers
from bench.harness.load.h2load import LoadError
from bench.harness.model import QUICK, Part, Sample, one_of
from bench.harness.parts import api_server, footprint, go_load, permissions
from bench.harness.rows import ROWS
from bench.harness.run import run, started

from tests.support import peers
from tests.support.process import Program

pytestmark = pytest.mark.long

ROOT: Final = Path(__file__).parents[3]
KVORUM: Final = servers.kvorum("interpreted", ROOT / "src")


def measured(names, server, sizes, work, rounds=1) -> dict[str, Sample]:
    """Return the samples of the last round of the rows or parts with these names."""
    peers.program(server.program.command[0])
    found = run(chosen(names, [server]), [server], rounds, sizes, work, pytest.fail)
    return {row.name: sample for row, _, sample in found}


def test_the_servers_stay_up_and_take_turns(tmp_path: Path) -> None:
    taken = []

    def load(bench):
        taken.append((bench.server.name, bench.member.pid, bench.helper(lambda: nullcontext(object()))))
        return dict.fromkeys("xy", Sample(len(taken)))

    rows = [replace(ROWS["put-1"], name=name, measure=one_of(load, name)) for name in "xy"]
    both = [replace(KVORUM, name=name) for name in "ab"]
    found = run([Part("", "", rows)], both, 3, QUICK, tmp_path, pytest.fail)
    assert [sample.value for _, _, sample in found] == [1, 2, 3, 4, 5, 6] * 2
    assert "".join(name for name, _, _ in taken) == "abbaab"
    assert len(set(taken)) == 2, "each server keeps its member and its helper"


@pytest.mark.slow
def test_a_row_that_uses_up_its_members_gets_new_ones(tmp_path: Path) -> None:
    row = replace(ROWS["time-delete"], measure=lambda bench: Sample(bench.member.pid))
    found = run([Part("", "", [row])], [KVORUM], 2, QUICK, tmp_path, pytest.fail)
    assert len({sample.value for _, _, sample in found}) == 2


@pytest.mark.slow
@pytest.mark.kubernetes
def test_an_api_server_creates_objects(tmp_path: Path) -> None:
    peers.program(api_server.PROGRAM)
    assert measured(["api-server"], KVORUM, QUICK, tmp_path, rounds=2)["api-objects"].value > 0


@pytest.mark.slow
def test_a_large_store_is_saved_restored_and_started_again(tmp_path: Path) -> None:
    peers.program(peers.ETCDCTL_3_7)
    wanted = ["load", "heap", "backup", "restore", "hash", "restart"]
    samples = measured(wanted, KVORUM, replace(QUICK, keys=1000), tmp_path)
    assert [name for name, sample in samples.items() if sample.value > 0] == wanted
    assert not any(tmp_path.iterdir())


def test_deferred_writes_are_counted() -> None:
    def put(_, client) -> int:
        client.put(b"key", bytes(1_000_000))
        return 1

    part = Part("", "", (), flags=["--backend-batch-interval=1h", "--election-timeout=500"])
    servers.OUT.mkdir(exist_ok=True)  # pytest's folders may be in memory, where no writes are counted
    with (
        TemporaryDirectory(dir=servers.OUT) as folder,
        started(part, servers.etcd(), QUICK, Path(folder)) as bench,
    ):
        if footprint.device_statistics(bench.scratch).exists():
            assert footprint.written(put, bench).value > 2000, "once in the log, and once in the database"
        else:
            with pytest.raises(LoadError, match="not on a block device"):
                footprint.written(put, bench)


@pytest.mark.slow
def test_a_member_is_killed_under_writes(tmp_path: Path) -> None:
    peers.program("h2load")
    samples = measured(["crash"], KVORUM, replace(QUICK, puts_before_crash=10), tmp_path)
    assert samples["crash-restart"].value > 0


@pytest.mark.slow
def test_the_footprint_and_the_recovery_are_measured() -> None:
    peers.program(go_load.OWN_LOAD)
    peers.program(go_load.BENCHMARK)
    wanted = ["idle-memory", "paced-bytes", "kubernetes-bytes", "start", "reconnect"]
    samples = measured(wanted, KVORUM, replace(QUICK, many=500, slow_puts=3, connections=10), servers.OUT)
    assert [name for name, sample in samples.items() if sample.value > 0] == wanted
    assert samples["reconnect"].elections >= 0


def test_a_slow_disk_delays_each_write(tmp_path: Path) -> None:
    peers.program("strace")
    peers.program("h2load")
    with started(Part("slow", "", (), (30,)), KVORUM, replace(QUICK, single=3), tmp_path) as bench:
        assert ROWS["put-1"].measure(bench).value >= 30


def test_the_run_continues_after_a_server_has_failed(tmp_path: Path) -> None:
    broken = replace(KVORUM, name="broken", program=Program("broken", ("false",)))
    failures = []
    both, sizes = [broken, KVORUM], replace(QUICK, keys=10)
    found = run(chosen(["heap"], both), both, 1, sizes, tmp_path, failures.append)
    assert [server for _, server, _ in found] == [KVORUM]
    (failure,) = failures
    assert failure.startswith("the part large failed with broken")


def test_a_row_fails_if_a_member_has_exited_and_the_next_row_runs(tmp_path: Path) -> None:
    row = replace(ROWS["put-1"], measure=lambda bench: bench.member.kill() or Sample(1.0))
    failures = []
    following = replace(ROWS["get-1"], measure=lambda bench: Sample(bench.revision()))
    found = run([Part("one", "", [row, following])], [KVORUM], 2, QUICK, tmp_path, failures.append)
    assert [row for row, _, _ in found] == [following] * 2
    assert failures == ["the part one failed with interpreted, in the row put-1: a member has exited"]


def test_etcd_serves_grpc_on_a_port_of_its_own(tmp_path: Path) -> None:
    part = Part("", "", (), flags=["--election-timeout=500"], has_tls=True, reads_log=True)
    with started(part, servers.etcd(), QUICK, tmp_path) as bench:
        assert bench.member.endpoint in bench.member.wait_log('"traffic":"grpc"')


@pytest.mark.slow
def test_the_loads_over_tls_run_with_each_credential(tmp_path: Path) -> None:
    peers.program(go_load.OWN_LOAD)
    peers.program(go_load.BENCHMARK)
    wanted = [
        "kubernetes-deadlines",
        "node-leases",
        *(row.name for row in (*permissions.ROWS, *permissions.JWT_ROWS)),
    ]
    samples = measured(wanted, KVORUM, replace(QUICK, many=100, nodes=200), tmp_path)
    assert [name for name, sample in samples.items() if sample.value > 0] == wanted
    assert samples["token-put"].auth_ratio == samples["token-put"].value / samples["open-put"].value


@pytest.mark.slow
def test_a_refused_request_fails_its_load(tmp_path: Path) -> None:
    peers.program(go_load.OWN_LOAD)
    with (
        started(Part("", "", (), flags=["--max-request-bytes=200"]), KVORUM, QUICK, tmp_path) as bench,
        pytest.raises(LoadError, match="request is too large"),
    ):
        go_load.own_cost(bench, "put", 10)


def test_the_output_of_etcds_benchmark_is_read() -> None:
    output = "  Requests/sec:\t812.5\n  50% in 0.0020 secs.\n  99% in 0.0400 secs.\n  99.9% in 0.5 secs.\n"
    assert astuple(go_load.parse(output))[:3] == (812.5, 2.0, 40.0)
    with pytest.raises(LoadError, match="too many requests"):
        go_load.parse(output + "Error distribution:\n  [3]\tetcdserver: too many requests\n")


def _bench(*arguments: str, **env: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "bench", *arguments],
        cwd=ROOT,
        env=os.environ | env,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_an_unknown_row_is_refused() -> None:
    done = _bench("--only", "put-1,nonsense")
    assert done.returncode == 2
    assert "no such row or server: nonsense" in done.stderr


def test_without_h2load_it_says_how_to_get_it(tmp_path: Path) -> None:
    done = _bench("--quick", "--only", "put-1,get-1", PATH=str(tmp_path))
    assert done.returncode == 1
    assert "without h2load (see `make peers`), these rows are left out: put-1 get-1" in done.stderr


def test_another_program_named_etcd_fails_its_row_and_not_the_run(tmp_path: Path) -> None:
    (tmp_path / "etcd").symlink_to(peers.program("true"))
    (tmp_path / "wrk").symlink_to(peers.program("true"))
    done = _bench("--quick", "--only", "v2-put-64", "--servers", "etcd", PATH=str(tmp_path))
    assert "bench: FAILED: the part v2 failed with etcd, in its start: no etcd 3.4" in done.stderr


def test_rows_are_chosen_by_their_name_or_their_part() -> None:
    parts = chosen(["failover", "hash"], [KVORUM])
    assert [row.name for part in parts for row in part.rows] == ["hash", "kill-leader"]


@pytest.mark.slow
def test_three_members_are_loaded_and_lose_their_leader(tmp_path: Path) -> None:
    peers.program("h2load")
    wanted = ["leader-put", "follower-get", "proxy-get", "kill-leader"]
    samples = measured(wanted, servers.etcd(), replace(QUICK, many=2000), tmp_path)
    assert [name for name, sample in samples.items() if sample.value > 0] == wanted
    assert 10 < samples["kill-leader"].value < 60_000


@pytest.mark.parametrize("server", [KVORUM, servers.etcd()], ids=["kvorum", "etcd"])
def test_big_requests_run_beside_small_ones(tmp_path: Path, server) -> None:
    peers.program("h2load")
    wanted = ["wait-keys", "time-keys", "wait-delete", *(["wait-nested"] if server is KVORUM else [])]
    samples = measured(wanted, server, replace(QUICK, keys=1000), tmp_path)
    assert [name for name, sample in samples.items() if sample.value > 0] == wanted
