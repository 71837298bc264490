"""Recovery from a lost majority, from backups and from old data.

Where etcd does the same, it gets the same commands and is compared.
"""

import shutil
import subprocess
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

from kvorum.raft.types import Snapshot
from kvorum.storage.layout import member_folder
from kvorum.storage.snapshot.snap_file import Snapshotter, read_snap_file
from kvorum.tools.utl.main import main
from tests.conftest import StartMember
from tests.support import peers, process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.workload import everything
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member, Program, clean_environment
from tests.support.replaying import read_start
from tests.support.waiting import wait_until
from tests.system.migration.test_releases import wait_version
from tests.system.operating.support import ask, successor, v2_tree, wait_stored

pytestmark = pytest.mark.long

FLAGS: Final = (*LOOSE, "--enable-v2", "--snapshot-count=50")
PROGRAMS: Final = [process.kvorum, process.killable_etcd]
NAMES: Final = ["kvorum", "etcd"]


@pytest.mark.parametrize("program", PROGRAMS, ids=NAMES)
def test_force_new_cluster_after_the_majority_is_lost(program: Callable[[], Program], tmp_path: Path) -> None:
    with forming(tmp_path, [program()] * 3, FLAGS) as cluster:
        everything(cluster, 81)
        ask(cluster.members[0], "/v2/keys/kept", b"value=x", "PUT")
        cluster.wait_level()
        last, *lost = cluster.members
        known, number = cluster.client(last).range(b"\0", range_end=b"\0"), cluster.id_of(last)
        tree = v2_tree(last)
        for more in range(3):  # etcd writes the commit index together with the next entries
            cluster.client(last).put(b"after", b"%d" % more)
        cluster.wait_logged()
        cluster.kill_all()
        alone = successor(last, program(), ["--force-new-cluster"])
        cluster.members[:] = [alone]
        cluster.gone.extend([last, *lost])
        cluster.forget(alone)
        alone.start()
        client = cluster.client(alone)
        wait_until(lambda: len(client.member_list().members) == 1 or None, "the others are removed")
        (listed,) = client.member_list().members
        found = client.range(b"\0", range_end=b"\0")
        assert (listed.ID, found.header.cluster_id) == (number, known.header.cluster_id)
        assert [kv for kv in found.kvs if kv.key != b"after"] == list(known.kvs)
        wait_until(lambda: v2_tree(alone) == tree or None, "v2 clients see what they saw")
        if program is process.kvorum:
            assert client.get(b"after") == b"2", "no acknowledged write is lost"
        client.put(b"alone", b"1")
        # The flag is for one start only. Afterwards the cluster can grow again.
        again = Member(program(), alone.data_dir, flags=FLAGS, name=alone.name)
        again.peer_port, again.initial_cluster = alone.peer_port, alone.initial_cluster
        alone.stop()
        cluster.members[:] = [again]
        cluster.gone.append(alone)
        cluster.forget(again)
        again.start()
        cluster.wait_leader()
        cluster.join(process.kvorum())
        cluster.check_equal()
        # A removed member that returns is refused.
        back = lost[0]
        back.start(wait=False)
        back.wait_exit()
        cluster.check_equal()


def backup(tool: list[str], member: Member, to: Path, variables: dict[str, str]) -> None:
    done = subprocess.run(
        [peers.program(tool[0]), *tool[1:], "backup", f"--data-dir={member.data_dir}", f"--backup-dir={to}"],
        env=clean_environment(variables),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def values(node: Any) -> dict[str, str | None]:
    """Return the values of a tree without indexes. A backup leaves out the members' own changes."""
    inside = [values(inner) for inner in node["nodes"]]
    return {node.get("key", "/"): node.get("value")} | {k: v for one in inside for k, v in one.items()}


@pytest.mark.parametrize("snapshots", [50, 10_000], ids=["with a snapshot", "the log alone"])
def test_a_v2_backup(snapshots: int, start_member: StartMember, tmp_path: Path) -> None:
    """``etcdctl backup`` creates a directory for --force-new-cluster. Kvorum and etcd read it alike."""
    old = start_member(process.etcd34(), flags=["--enable-v2", f"--snapshot-count={snapshots}"])
    for number in range(70):
        ask(old, f"/v2/keys/dir/{number % 9}", b"value=%d" % number, "PUT")
    with Client(old.endpoint) as client:
        client.put(b"v3", b"not in a backup of the v2 kind")
    tree = v2_tree(old)
    made = tmp_path / "backup.etcd"
    backup(["etcdctl"], old, made, {"ETCDCTL_API": "2"})
    old.stop()
    trees, names = [], []
    for program in (process.etcd(), process.kvorum()):
        copy = tmp_path / f"{program.name}-restored.etcd"
        shutil.copytree(made, copy)
        new = successor(old, program, ["--force-new-cluster"], at=copy)
        with new:
            trees.append(v2_tree(new))
            names.append(Etcdctl(new.endpoint).run("member", "list").stdout.split(", ")[1:4])
            ask(new, "/v2/keys/new", b"value=1", "PUT")
            with Client(new.endpoint) as client:
                assert client.get(b"v3") is None
                client.put(b"v3", b"again")
    assert trees[0] == trees[1]
    assert values(trees[0]) == values(tree)
    assert names[0][:2] == names[1][:2] == ["started", "default"]


@pytest.mark.parametrize("release", ["3.4", "3.5"])
def test_a_v2_backup_of_a_killed_member_has_its_last_write(
    release: str, start_member: StartMember, tmp_path: Path
) -> None:
    """A backup and its recovery discard entries after the commit index in the log."""
    old = start_member(process.kvorum_as("3.5.1"), flags=["--enable-v2"])
    for number in range(3):
        ask(old, f"/v2/keys/dir/{number}", b"value=%d" % number, "PUT")
    old.kill()
    made = tmp_path / "backup.etcd"
    tool = "etcdctl" if release == "3.4" else process.distro_binary("etcdctl")
    backup([tool], old, made, {"ETCDCTL_API": "2"})
    with successor(old, process.etcd(), ["--force-new-cluster"], at=made) as new:
        found = ask(new, "/v2/keys/dir?sorted=true")["node"]["nodes"]
    assert [node["value"] for node in found] == ["0", "1", "2"]


@pytest.mark.slow
def test_a_v2_backup_of_a_killed_cluster_has_its_last_write(tmp_path: Path) -> None:
    """No later entry carries the commit index to the disks, so the members write it alone."""
    with forming(tmp_path, [process.kvorum_as("3.5.1")] * 3, FLAGS) as cluster:
        wait_version(cluster, "3.5.0")
        ask(cluster.members[0], "/v2/keys/last", b"value=acknowledged", "PUT")
        index = cluster.client(cluster.members[0]).status().raftIndex
        for old in cluster.members:
            wait_until(partial(is_committed_on_disk, old, index, tmp_path), "the commit index", 10)
        cluster.kill_all()
        for old in cluster.members:
            made = tmp_path / f"backup of {old.name}"
            backup(["etcdctl"], old, made, {"ETCDCTL_API": "2"})
            with successor(old, process.etcd(), ["--force-new-cluster"], at=made) as new:
                assert ask(new, "/v2/keys/last")["node"]["value"] == "acknowledged"


def test_a_v2_backup_without_the_tree_is_refused(start_member: StartMember, tmp_path: Path) -> None:
    """A ``.snap`` file of Kvorum has no v2 tree, so the backup has neither members nor older keys."""
    old = start_member(process.kvorum_as("3.5.1"), flags=["--snapshot-count=5"])
    for number in range(10):
        ask(old, f"/v2/keys/{number}", b"value=x", "PUT")
    old.wait_log("saved snapshot")
    old.stop()
    backup(["etcdctl"], old, tmp_path / "backup.etcd", {"ETCDCTL_API": "2"})
    new = successor(old, process.kvorum(), ["--force-new-cluster"], at=tmp_path / "backup.etcd")
    with closing(new.start(wait=False)):
        assert new.wait_exit() == 1
        assert "has no members" in new.log_tail()


def is_committed_on_disk(member: Member, index: int, scratch: Path) -> bool:
    return read_start(member_folder(member.data_dir) / "wal", scratch).state.commit >= index


@pytest.mark.parametrize("flags", [[], ["--force-new-cluster"]], ids=["as it is", "as a new cluster"])
def test_etcd_takes_over_the_last_write_of_a_killed_member(
    flags: list[str], start_member: StartMember
) -> None:
    old = start_member(process.kvorum_as("3.5.1"))
    with Client(old.endpoint) as client:
        client.put(b"last", b"acknowledged")
    old.kill()
    assert main(["convert", "--to-etcd", f"--data-dir={old.data_dir}"]) == 0
    with successor(old, process.etcd(), flags) as new, Client(new.endpoint) as client:
        assert client.get(b"last") == b"acknowledged"


def test_a_directory_from_before_v3(start_member: StartMember, tmp_path: Path) -> None:
    """etcd 2 left no database in the directory. etcd 3.5 refuses it."""
    old = start_member(process.etcd34(), flags=["--enable-v2", "--snapshot-count=50"])
    for number in range(70):
        ask(old, f"/v2/keys/dir/{number % 9}", b"value=%d" % number, "PUT")
    tree = v2_tree(old)
    old.stop()
    (old.data_dir / "member" / "snap" / "db").unlink()
    for path in (old.data_dir / "member" / "snap").glob("*.snap"):
        snapshot = read_snap_file(str(path))
        data = snapshot.data.replace(b'"Value":"3.4.0"', b'"Value":"2.3.0"')  # the cluster version
        Snapshotter(str(path.parent)).save(Snapshot(data, snapshot.metadata))
    with successor(old, process.kvorum()) as new:
        assert v2_tree(new) == tree
        assert ask(new, "/v2/keys/dir/1", b"value=x", "PUT")["action"] == "set"


def test_a_member_with_old_data_gives_no_votes(tmp_path: Path) -> None:
    """A follower that lost acknowledged entries waits, and logs what to do.

    A member of etcd ends instead, at every start.
    """
    with forming(tmp_path, [process.kvorum()] * 3, LOOSE) as cluster:
        everything(cluster, 82, rounds=3)
        cluster.wait_level()
        leader, (follower, other) = cluster.wait_leader(), cluster.followers()
        follower.stop()
        shutil.copytree(follower.data_dir, tmp_path / "old.etcd")
        follower.start()
        everything(cluster, 83, rounds=3)
        cluster.wait_level()
        follower.kill()
        shutil.rmtree(follower.data_dir)
        shutil.copytree(tmp_path / "old.etcd", follower.data_dir)
        follower.start(wait=False)
        assert "Procedure replace-member" in follower.wait_log('"problem":"lost-log"')
        cluster.client(leader).put(b"the others", b"go on")
        assert cluster.client(other).get(b"the others") == b"go on"
        assert cluster.status(follower) is None


def made(directory: Path, name: str) -> Path:
    path = directory / name
    path.mkdir()
    return path


def test_a_member_of_another_cluster_is_refused(tmp_path: Path) -> None:
    """Its directory belongs to one cluster, and its peer URLs to another."""
    with (
        forming(made(tmp_path, "one"), [process.kvorum()] * 2) as cluster,
        forming(made(tmp_path, "two"), [process.kvorum()], ["--initial-cluster-token=two"]) as other,
    ):
        (stranger,) = other.members
        client = cluster.client(cluster.wait_leader())
        listed = [(m.ID, m.name) for m in client.member_list().members]
        other.client(stranger).member_add(cluster.members[0].peer_url)
        stranger.wait_log("cluster ID mismatch")
        cluster.members[0].wait_log("cluster ID mismatch")
        wait_stored(cluster.members[1], "absent", "")
        client.put(b"undisturbed", b"1")
        assert [(m.ID, m.name) for m in client.member_list().members] == listed
