"""A member killed during its first start can start again; one with inconsistent files is refused."""

import os
import shutil
import signal
from pathlib import Path

import pytest

from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.support.process import Member, MemberError

pytestmark = pytest.mark.long

BIRTH = ("bootstrap_before_wal", "wal_create_before_rename", "wal_create_after_rename", "wal_before_write")


@pytest.mark.parametrize("step", [*BIRTH, "wal_after_partial_write", "wal_before_fsync", "wal_after_fsync"])
@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_killed_during_bootstrap(tmp_path: Path, step: str, seed: int) -> None:
    member = Member(process.kvorum(), tmp_path / "born", env={"KVORUM_FAILPOINT_SEED": str(seed)})
    try:
        member.start(failpoints=f"{step}=kill", wait=False)
        assert member.wait_exit() == -signal.SIGKILL
        member.start()
        client = Client(member.endpoint)
        revision = client.put(b"k", b"v").header.revision
        client.close()
        member.kill()
        member.start()
        client = Client(member.endpoint)
        assert client.range(b"k").kvs[0].mod_revision == revision
        client.close()
    finally:
        member.close()


@pytest.mark.parametrize("others", [False, True])
def test_a_first_start_is_repeated_on_other_ports(tmp_path: Path, others: bool) -> None:
    """The ports of an embedded member change with each start. Only a lone member can keep its ID then."""
    first, second = (Member(process.kvorum(), tmp_path / name) for name in ("first", "second"))
    other = Member(process.kvorum(), tmp_path / "other", name="other")
    try:
        if others:
            other.initial_cluster = first.initial_cluster = f"{first.initial_cluster},other={other.peer_url}"
            other.start(wait=False)
        first.start(failpoints="wal_before_write=kill", wait=False)
        assert first.wait_exit() == -signal.SIGKILL
        os.replace(first.data_dir, second.data_dir)
        if others:
            with pytest.raises(MemberError, match="use the flags of the first start"):
                second.start()
        else:
            second.start()
            with Client(second.endpoint) as client:
                assert client.put(b"k", b"v").header.revision == 2
    finally:
        for member in (first, second, other):
            member.close()


def test_a_member_that_never_committed_its_backend_becomes_leader_again(start_member: StartMember) -> None:
    """After the restart, its own membership change must still be applied from the log."""
    member = start_member(process.kvorum(), failpoints="backend_before_commit=kill", wait=False)
    assert member.wait_exit() == -signal.SIGKILL
    member.start()
    client = Client(member.endpoint)
    assert client.put(b"k", b"v").header.revision == 2
    client.close()


def test_a_database_without_its_log_is_refused(start_member: StartMember) -> None:
    member = start_member(process.kvorum())
    member.stop()
    shutil.rmtree(member.data_dir / "member" / "wal")
    with pytest.raises(MemberError, match="is missing; in a cluster, start the member with --auto-repair"):
        member.start()
    assert member.wait_exit() == 1


def test_a_database_older_than_the_logs_snapshot_is_refused(start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=("--snapshot-count=20",))
    member.stop()
    database = member.data_dir / "member" / "snap" / "db"
    shutil.copy(database, member.data_dir / "old.lmdb")
    member.start()
    client = Client(member.endpoint)
    for number in range(60):
        client.put(b"k", b"%d" % number)
    client.close()
    member.wait_log("saved snapshot")
    member.stop()
    os.replace(member.data_dir / "old.lmdb", database)
    with pytest.raises(MemberError, match=r"snapshot file doesn't exist.*older and .* is not there"):
        member.start()
    assert member.wait_exit() == 1


@pytest.mark.parametrize("flags", [(), ("--snapshot-count=2",)], ids=["the log alone", "with a snapshot"])
def test_the_database_of_another_cluster_is_refused(
    start_member: StartMember, flags: tuple[str, ...]
) -> None:
    """Young clusters have the same terms, so the database can fit the log."""
    member, other = (start_member(process.kvorum(), flags=flags) for _ in range(2))
    for each in (member, other):
        each.wait_log("cluster version is updated")
        each.stop()
    database = Path("member", "snap", "db")
    os.replace(other.data_dir / database, member.data_dir / database)
    with pytest.raises(MemberError, match="another cluster"):
        member.start()
    shutil.rmtree(member.data_dir)  # no replay of its log can succeed


def test_the_directory_of_the_log_may_be_a_link(start_member: StartMember, tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "disk")
    member = start_member(process.kvorum(), flags=[f"--wal-dir={tmp_path / 'link'}"])
    member.restart()
    assert list((tmp_path / "disk").glob("*.wal"))


def test_limits_of_zero_or_less_are_no_limits(start_member: StartMember) -> None:
    flags = ["--max-concurrent-streams=0", "--compaction-batch-limit=-1"]
    with Client(start_member(process.kvorum(), flags=flags).endpoint) as client:
        client.compact(client.put(b"a", b"").header.revision, physical=True)
