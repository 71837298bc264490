"""``backup``: a copy of a member with its v2 keys, on which Kvorum and etcd start a new cluster."""

import shutil
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import pytest

from kvorum.proto import rpc_pb2 as pb
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member, Program
from tests.support.waiting import wait_until
from tests.system.operating.support import ask, successor, v2_tree
from tests.tools.utl.conftest import Run, Stopped

pytestmark = pytest.mark.long

FLAGS: Final = ["--snapshot-count=20", "--backend-batch-interval=1h"]
"""With these, a member takes snapshots, and its last writes are only in its log."""


def write(member: Member, count: int) -> None:
    with Client(member.endpoint) as client:
        for number in range(count):
            client.put(b"v3", b"%d" % number)
            ask(member, f"/v2/keys/dir/{number}", b"value=x", "PUT")


@pytest.mark.parametrize(
    ("program", "flags"),
    [
        (process.kvorum, []),
        (process.kvorum, ["--force-new-cluster"]),
        (process.etcd34, ["--force-new-cluster", "--enable-v2"]),
        (process.etcd, ["--force-new-cluster", "--enable-v2"]),
    ],
    ids=["kvorum without a flag", "kvorum", "etcd 3.4", "etcd 3.5"],
)
@pytest.mark.parametrize("with_v3", [True, False])
def test_a_backup_of_a_running_member_has_its_last_writes(
    program: Callable[[], Program],
    flags: list[str],
    with_v3: bool,
    start_member: StartMember,
    tmp_path: Path,
    kvorumutl: Run,
) -> None:
    old, made = start_member(process.kvorum(), flags=FLAGS), tmp_path / "backup"
    write(old, 25)
    done = kvorumutl("backup", "--data-dir", old.data_dir, "--backup-dir", made, f"--with-v3={with_v3}")
    assert done.stdout.startswith(f"backed up {old.data_dir} to {made}: "), done
    tree = v2_tree(old)
    with Client(old.endpoint) as client:
        before = client.status().header
    old.stop()
    with successor(old, program(), flags, at=made) as new, Client(new.endpoint) as client:
        assert v2_tree(new) == tree
        assert client.get(b"v3") == (b"24" if with_v3 else None)
        after = client.status().header
        assert {after.cluster_id, after.member_id}.isdisjoint({before.cluster_id, before.member_id})
        write(new, 1)


@pytest.mark.slow
@pytest.mark.parametrize("state", ["killed", "running"])
def test_a_backup_of_each_member_of_a_cluster(state: str, tmp_path: Path, kvorumutl: Run) -> None:
    """The commit index on a member's disk is older than its last answer."""
    with forming(tmp_path, [process.kvorum()] * 3, (*LOOSE, *FLAGS)) as cluster:
        for at, old in enumerate(cluster.members):
            write(old, 11 + at)
            made = tmp_path / f"backup of {old.name}"
            if state == "killed":
                old.kill()
            assert kvorumutl("backup", "--data-dir", old.data_dir, "--backup-dir", made).status == 0
            old.stop()
            with successor(old, process.kvorum(), at=made) as new, Client(new.endpoint) as client:
                assert len(client.member_list().members) == 1
                assert len(ask(new, "/v2/keys/dir")["node"]["nodes"]) == 11 + at
            old.start()
            cluster.wait_leader()


@pytest.mark.slow
def test_backups_beside_writes_and_defragmentations(
    start_member: StartMember, tmp_path: Path, kvorumutl: Run
) -> None:
    member = start_member(process.kvorum(), flags=["--snapshot-count=20", "--max-snapshots=1"])
    acknowledged, stop = [0], threading.Event()

    def work() -> None:
        with Client(member.endpoint) as client:
            while not stop.is_set():
                acknowledged.append(client.put(b"key", b"x" * 1000).header.revision)
                if len(acknowledged) % 200 == 0:
                    client.call(
                        "etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse
                    )

    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            for number in range(5):
                wait_until(lambda: len(acknowledged) > 190 * number or working.done(), "more writes")  # noqa: B023
                least, made = acknowledged[-1], tmp_path / str(number)
                assert kvorumutl("backup", "--data-dir", member.data_dir, "--backup-dir", made).status == 0
                status = kvorumutl("snapshot", "status", made / "member" / "snap" / "db")
                assert int(status.stdout.split(", ")[1]) >= least
        finally:
            stop.set()
        working.result()


def test_a_backup_of_a_converted_directory_has_kvorums_writes(
    start_member: StartMember, tmp_path: Path, kvorumutl: Run
) -> None:
    etcd = start_member(process.etcd(), flags=["--enable-v2"])
    etcd.stop()
    with successor(etcd, process.kvorum()) as kvorum:
        write(kvorum, 2)
        assert kvorumutl("backup", "--data-dir", etcd.data_dir, "--backup-dir", tmp_path / "a").status == 0
    with successor(etcd, process.kvorum(), at=tmp_path / "a") as restored:
        assert len(ask(restored, "/v2/keys/dir")["node"]["nodes"]) == 2
    assert kvorumutl("convert", "--to-etcd", "--without-v2", "--data-dir", etcd.data_dir).status == 0
    done = kvorumutl("backup", "--data-dir", etcd.data_dir, "--backup-dir", tmp_path / "b")
    assert done.status == 0, done.stderr
    with (
        successor(etcd, process.kvorum(), at=tmp_path / "b") as restored,
        Client(restored.endpoint) as client,
    ):
        assert client.get(b"v3") == b"1"


def test_a_failed_backup_leaves_nothing(stopped: Stopped, tmp_path: Path, kvorumutl: Run) -> None:
    made = tmp_path / "backup"
    stopped.database.write_bytes(b"")
    done = kvorumutl("backup", "--data-dir", stopped.root, "--backup-dir", made)
    assert (done.status, done.stderr.count("\n"), made.exists()) == (1, 1, False)
    shutil.copytree(stopped.snap, made)
    assert "is not empty" in kvorumutl("backup", "--data-dir", stopped.root, "--backup-dir", made).stderr


_DIES_AS_A_READER: Final = """
import os, sys
from kvorum.storage.mvcc.lmdb.files import CommittedReader, FileIdentity
for _ in range(int(sys.argv[2])):
    if not os.fork():
        reader = CommittedReader(sys.argv[1], 1 << 30, FileIdentity.of(sys.argv[1]))
        os._exit(0)
    assert os.wait()[1] == 0
"""


@pytest.mark.slow
def test_dead_readers_do_not_fill_the_table_of_an_idle_member(start_member: StartMember) -> None:
    """LMDB has room for 126 readers. Each cancelled Snapshot call can leave a dead one."""
    member = start_member(process.kvorum())
    database = member.data_dir / "member" / "snap" / "db"
    subprocess.run([sys.executable, "-c", _DIES_AS_A_READER, database, "300"], check=True)


def test_a_killed_backup_does_not_make_the_database_grow(start_member: StartMember) -> None:
    """LMDB keeps all pages that a reader may need, until the member finds that the reader is dead."""
    member = start_member(process.kvorum(), flags=["--backend-batch-limit=1"])
    database = member.data_dir / "member" / "snap" / "db"
    subprocess.run([sys.executable, "-c", _DIES_AS_A_READER, database, "1"], check=True)
    with Client(member.endpoint) as client:
        for _ in range(40):
            client.compact(client.put(b"key", bytes(500_000)).header.revision, physical=True)
    assert database.stat().st_size < 10_000_000


@pytest.mark.parametrize("state", ["stopped", "running"])
def test_an_old_copy_of_the_log_is_refused(
    state: str, start_member: StartMember, tmp_path: Path, kvorumutl: Run
) -> None:
    member = start_member(process.kvorum(), flags=["--backend-batch-limit=1"])
    shutil.copytree(member.data_dir / "member" / "wal", tmp_path / "old log")
    write(member, 3)
    member.stop()
    if state == "running":
        member.start()
    places = ("--data-dir", member.data_dir, "--wal-dir", tmp_path / "old log")
    done = kvorumutl("backup", *places, "--backup-dir", tmp_path / "backup")
    cause = "does not belong to the log" if state == "running" else "synced are lost"
    assert (done.status, cause in done.stderr) == (1, True)


def test_a_folder_with_the_temporary_name_of_the_log_is_kept(
    stopped: Stopped, tmp_path: Path, kvorumutl: Run
) -> None:
    other = tmp_path / "log.tmp" / "other data"
    other.mkdir(parents=True)
    places = ("--backup-dir", tmp_path / "backup", "--backup-wal-dir", tmp_path / "log")
    done = kvorumutl("backup", "--data-dir", stopped.root, *places)
    assert (done.status, done.stderr.endswith("log.tmp: file exists\n"), other.exists()) == (1, True, True)
