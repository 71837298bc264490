"""``convert --to-etcd``: etcd continues as a member of Kvorum, with all of its writes."""

from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.support.clients.workload import everything, same_everywhere
from tests.support.cluster import LOOSE, forming
from tests.support.process import Program
from tests.system.migration.test_releases import wait_version
from tests.system.operating.support import ask, fingerprints, successor, v2_tree
from tests.tools.utl.conftest import Run, Stopped

pytestmark = pytest.mark.long

RELEASES: Final = {
    "3.4.23": process.etcd34,
    "3.5.1": process.etcd,
    "3.6.0": process.etcd36,
    "3.7.0": process.etcd37,
}


@pytest.mark.slow
@pytest.mark.parametrize(("release", "etcd"), RELEASES.items(), ids=list(RELEASES))
def test_etcd_replaces_the_killed_members_of_a_cluster(
    release: str, etcd: Callable[[], Program], tmp_path: Path, kvorumutl: Run
) -> None:
    """The members have taken snapshots, and their last writes are only in their logs."""
    flags = (*LOOSE, "--snapshot-count=20")
    with forming(tmp_path, [process.kvorum_as(release)] * 3, flags) as cluster:
        wait_version(cluster, release[:4] + "0")
        everything(cluster, 90, rounds=10)
        for at, old in enumerate(list(cluster.members)):
            old.wait_log("saved snapshot")
            cluster.client(old).put(b"last", b"%d" % at)
            old.kill()
            out = tmp_path / f"{old.name} for etcd"
            done = kvorumutl("convert", "--to-etcd", "--data-dir", old.data_dir, "--out", out)
            assert done.stdout.endswith(f"cluster version {release[:4]}0\n"), done
            new = cluster.members[at] = successor(old, etcd(), at=out)
            cluster.gone.append(old)
            cluster.forget(new)
            new.start()
            cluster.wait_leader()
            assert cluster.client(new).get(b"last") == b"%d" % at
            everything(cluster, 91 + at, rounds=3)
            same_everywhere(cluster)


@pytest.mark.parametrize("flags", [[], ["--force-new-cluster"]], ids=["as it is", "as a new cluster"])
@pytest.mark.parametrize("writes", [1, 30], ids=["the log alone", "with snapshots"])
def test_etcd_has_the_last_writes_of_a_lone_member(
    writes: int, flags: list[str], start_member: StartMember, tmp_path: Path, kvorumutl: Run
) -> None:
    rarely = ["--enable-v2", "--snapshot-count=20", "--backend-batch-interval=1h"]
    old = start_member(process.kvorum_as("3.5.1"), flags=rarely)
    with Client(old.endpoint) as client:
        for number in range(writes):
            client.put(b"v3", b"%d" % number)
            ask(old, f"/v2/keys/dir/{number}", b"value=x", "PUT")
    tree = v2_tree(old)
    old.kill()
    out, wal = tmp_path / "for etcd", tmp_path / "its log"
    places = ("--data-dir", old.data_dir, "--out", out, "--out-wal-dir", wal)
    assert kvorumutl("convert", "--to-etcd", *places).status == 0
    with successor(old, process.etcd(), [*flags, f"--wal-dir={wal}"], at=out) as new:
        assert v2_tree(new) == tree
        with Client(new.endpoint) as client:
            assert client.get(b"v3") == b"%d" % (writes - 1)


def test_the_way_there_and_back_changes_nothing(stopped: Stopped, tmp_path: Path, kvorumutl: Run) -> None:
    before = stopped.database.read_bytes(), fingerprints(stopped.wal)
    there, back = tmp_path / "there", tmp_path / "back"
    assert kvorumutl("convert", "--to-etcd", "--data-dir", stopped.root, "--out", there).status == 0
    assert kvorumutl("convert", "--data-dir", there, "--out", back).status == 0
    assert kvorumutl("hashkv", back).stdout.startswith(f"{stopped.hashes[0]}, ")
    assert (stopped.database.read_bytes(), fingerprints(stopped.wal)) == before
    again = kvorumutl("convert", "--to-etcd", "--data-dir", there, "--out", tmp_path / "again")
    assert (again.status, "is a data directory of etcd" in again.stderr) == (1, True)


def test_a_running_member_is_refused(start_member: StartMember, tmp_path: Path, kvorumutl: Run) -> None:
    """It would go on voting, so etcd would start with an old copy."""
    member = start_member(process.kvorum())
    done = kvorumutl("convert", "--to-etcd", "--data-dir", member.data_dir, "--out", tmp_path / "out")
    assert (done.status, "held by another process" in done.stderr) == (1, True)
    assert not (tmp_path / "out").exists()
