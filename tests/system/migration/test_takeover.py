"""Kvorum starts on the data directory of a stopped etcd member, and keeps a copy of the original."""

import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import pytest

from kvorum.member.migrate.member_folders import MemberFolders
from kvorum.raft.types import HardState
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Wal
from kvorum.tools.utl.main import main
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.workload import everything, same_everywhere
from tests.support.cluster import Cluster, forming
from tests.support.process import Member, Program
from tests.support.waiting import wait_until
from tests.system.operating.support import ask, fingerprints, refusal, successor, v2_tree

pytestmark = pytest.mark.slow

SMALL: Final = ("--enable-v2", "--snapshot-count=30")
"""Small, so that the snapshot is older than the database, and log entries are between them."""


def history(member: Member) -> None:
    """Write all kinds of data that a directory can contain, with snapshots in between."""
    ctl = Etcdctl(member.endpoint)
    with Client(member.endpoint) as client:
        for number in range(60):
            client.put(b"key%d" % (number % 17), b"%d" % number)
        lease = client.grant(3600).ID
        client.put(b"leased", b"x", lease=lease)
        ctl.run("role", "add", "reader")
        ctl.run("role", "grant-permission", "reader", "read", "key", "--prefix")
        ctl.run("user", "add", "ann:secret")
        ctl.run("user", "grant-role", "ann", "reader")
        for number in range(25):
            ask(member, f"/v2/keys/dir/{number % 7}", b"value=%d" % number, "PUT")
        ask(member, "/v2/keys/expires?ttl=3000", b"value=x", "PUT")
        ask(member, "/v2/keys/dir/3", None, "DELETE")
        client.compact(40)
        client.delete(b"key3")
        for number in range(7):
            client.put(b"later%d" % number, b"%d" % number)


@dataclass(frozen=True)
class Seen:
    """The state that clients see. It must be equal before and after."""

    hash: tuple[int, int]
    revision: int
    member: tuple[int, str, tuple[str, ...]]
    cluster_id: int
    leases: dict[int, tuple[int, tuple[bytes, ...]]]
    users: tuple[str, str, str]
    v2: Any


def look(member: Member) -> Seen:
    ctl = Etcdctl(member.endpoint)
    with Client(member.endpoint) as client:
        hashed = client.hash_kv()
        (listed,) = client.member_list().members
        told = {lease: client.time_to_live(lease, keys=True) for lease in client.leases()}
        return Seen(
            (hashed.hash, hashed.compact_revision),
            hashed.header.revision,
            (listed.ID, listed.name, tuple(listed.peerURLs)),
            hashed.header.cluster_id,
            {lease: (answer.grantedTTL, tuple(answer.keys)) for lease, answer in told.items()},
            (
                ctl.run("user", "list").stdout,
                ctl.run("user", "get", "ann").stdout,
                ctl.run("role", "get", "reader").stdout,
            ),
            v2_tree(member),
        )


@pytest.fixture
def then() -> Iterator[Callable[[Member], Member]]:
    """Starts members that stop when the test ends."""
    with ExitStack() as stack:

        def start(member: Member) -> Member:
            stack.callback(member.close)
            return member.start()

        yield start


@pytest.mark.parametrize(
    ("program", "end"),
    [(process.etcd, Member.stop), (process.etcd34, Member.kill)],
    ids=["3.5 stopped", "3.4 killed"],
)
def test_it_continues_as_the_same_member(
    program: Callable[[], Program],
    end: Callable[[Member], object],
    start_member: StartMember,
    then: Callable[[Member], Member],
) -> None:
    old = start_member(program(), flags=SMALL)
    history(old)
    before = look(old)
    end(old)
    files = fingerprints(old.data_dir / "member")
    files.pop("wal/0.tmp", None)

    new = then(successor(old, process.kvorum()))
    new.wait_log("took over the data directory of an etcd member")
    assert look(new) == before
    with Client(new.endpoint) as client:
        assert client.put(b"new", b"1").header.revision == before.revision + 1
    after = look(new)
    new.restart()
    assert look(new) == after
    new.stop()
    assert fingerprints(old.data_dir / "member" / "etcd-original") == files
    assert main(["verify", str(old.data_dir)]) == 0

    aside = (old.data_dir / "member").rename(old.data_dir / "aside")
    (aside / "etcd-original").rename(old.data_dir / "member")
    again = then(successor(old, program()))
    assert look(again) == before
    with Client(again.endpoint) as client:
        client.put(b"elsewhere", b"1")
    again.stop()
    with Client(new.start().endpoint) as client:
        assert (client.get(b"elsewhere"), client.get(b"new")) == (b"1", None)


def test_a_second_start_does_not_disturb_a_conversion(start_member: StartMember) -> None:
    """It would remove the temporary folder, and the first member would start with an empty one."""
    old = start_member(process.etcd(), flags=SMALL)
    history(old)
    before = look(old)
    old.stop()
    with closing(successor(old, process.kvorum())) as first:
        first.start(failpoints="takeover_before_rename=sleep(1)", wait=False)
        wait_until(lambda: (old.data_dir / "member" / "etcd-original").exists() or None, "the copy")
        first.pause()
        with closing(Member(process.kvorum(), old.data_dir).start(wait=False)) as second:
            assert second.wait_exit() == 1
            assert "another process is writing to it" in second.log_tail()
        first.resume()
        first.wait_ready()
        assert look(first) == before


def test_by_command(
    start_member: StartMember,
    then: Callable[[Member], Member],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    old = start_member(process.etcd(), flags=SMALL)
    history(old)
    before = look(old)
    running = ["convert", "--data-dir", str(old.data_dir), "--out", str(tmp_path / "new.etcd")]
    assert main(running) == 1
    assert "is held by another process" in capsys.readouterr().err
    old.stop()
    files = fingerprints(old.data_dir)
    tool = str(Path(sys.executable).with_name("kvorumutl"))
    environment = process.clean_environment({"KVORUM_FAILPOINTS": "takeover_before_rename=kill"})
    assert subprocess.run([tool, *running], env=environment, check=False).returncode == -signal.SIGKILL
    unfinished = successor(old, process.kvorum(), at=tmp_path / "new.etcd").start(wait=False)
    assert unfinished.wait_exit() == 1
    assert "convert or restore the directory again" in unfinished.log_tail()
    assert main(running) == 0
    assert f"revision {before.revision}" in capsys.readouterr().out
    assert fingerprints(old.data_dir) == files
    assert main(running) == 1
    assert "not empty" in capsys.readouterr().err
    new = then(successor(old, process.kvorum(), at=tmp_path / "new.etcd"))
    assert look(new) == before
    assert main(["convert", "--data-dir", str(tmp_path / "new.etcd"), "--out", str(tmp_path / "x")]) == 1
    assert "is not a data directory of etcd" in capsys.readouterr().err


def test_a_member_does_not_start_with_a_converted_log_only(start_member: StartMember, tmp_path: Path) -> None:
    """The log of a restored member lacks the data of the backup."""
    old = start_member(process.etcd())
    old.stop()
    log = tmp_path / "log"
    new = successor(old, process.kvorum(), at=tmp_path / "new.etcd")
    new.flags = (f"--wal-dir={log}",)
    tool = str(Path(sys.executable).with_name("kvorumutl"))
    command = [tool, "convert", f"--data-dir={old.data_dir}", f"--out={new.data_dir}", f"--out-wal-dir={log}"]
    environment = process.clean_environment({"KVORUM_FAILPOINTS": "takeover_before_rename=kill"})
    assert subprocess.run(command, env=environment, check=False).returncode == -signal.SIGKILL
    (tmp_path / "log.tmp").rename(log)  # the next step of the conversion
    assert new.start(wait=False).wait_exit() == 1
    assert "convert or restore the directory again" in new.log_tail()


def restore(source: Member, to: Path, tool: str) -> Path:
    """Write a key, save a backup, and restore it with etcdctl or kvorumutl. Returns the directory."""
    etcdctl = Etcdctl(source.endpoint)
    etcdctl.run("put", to.name, "v")
    etcdctl.run("snapshot", "save", f"{to}.db")
    words = ["snapshot", "restore", f"{to}.db", f"--data-dir={to}"]
    if tool == "etcdctl":
        etcdctl.run(*words)
    else:
        assert main(words) == 0
    return to


def test_a_directory_without_its_database_is_refused(start_member: StartMember) -> None:
    """The log lacks the keys and users from before the last snapshot."""
    old = start_member(process.etcd(), flags=SMALL)
    history(old)
    old.stop()
    (old.data_dir / "member" / "snap" / "db").unlink()
    assert "there is no database" in refusal(successor(old, process.kvorum(), ["--force-new-cluster"]))


def test_a_restored_directory_without_its_database_is_refused(
    start_member: StartMember, tmp_path: Path
) -> None:
    """Its snapshot has no cluster version."""
    source = start_member(process.etcd())
    restored = restore(source, tmp_path / "restored", "etcdctl")
    source.stop()
    (restored / "member" / "snap" / "db").unlink()
    assert "there is no database" in refusal(successor(source, process.kvorum(), at=restored))


def test_a_start_with_another_directory_keeps_the_converted_log(
    start_member: StartMember, then: Callable[[Member], Member], tmp_path: Path
) -> None:
    """The volume of the data directory may not be mounted yet."""
    old = start_member(process.etcd(), flags=(f"--wal-dir={tmp_path / 'log'}",))
    old.stop()
    new = then(successor(old, process.kvorum()))
    with Client(new.endpoint) as client:
        client.put(b"k", b"v")
    new.stop()
    assert "check --data-dir" in refusal(successor(old, process.kvorum(), at=tmp_path / "empty"))
    with Client(new.start().endpoint) as client:
        assert client.get(b"k") == b"v"


@pytest.mark.parametrize("tool", ["etcdctl", "kvorumutl"])
def test_a_backup_that_is_restored_after_a_takeover_is_not_ignored(
    start_member: StartMember, then: Callable[[Member], Member], tmp_path: Path, tool: str
) -> None:
    """The logs of all restored members with the same flags are equal."""
    source = start_member(process.etcd())
    first, second = restore(source, tmp_path / "first", "etcdctl"), restore(source, tmp_path / "second", tool)
    source.stop()
    new = then(successor(source, process.kvorum(), at=first))
    new.stop()
    shutil.rmtree(first / "member")
    (second / "member").rename(first / "member")
    with Client(new.start().endpoint) as client:
        assert client.get(b"second") == b"v"


def take_over(cluster: Cluster, old: Member) -> None:
    """Stop a member and start Kvorum on its directory."""
    old.stop()
    new = successor(old, process.kvorum())
    cluster.members[cluster.members.index(old)] = new
    cluster.gone.append(old)
    cluster.forget(new)
    new.start()


def test_a_cluster_member_by_member(tmp_path: Path) -> None:
    with forming(tmp_path, [process.etcd()] * 3, SMALL) as cluster:
        for seed, old in enumerate(tuple(cluster.members), 71):
            everything(cluster, seed)
            for number in range(20):
                ask(cluster.members[0], f"/v2/keys/n{number % 6}", b"value=%d" % number, "PUT")
            take_over(cluster, old)
            same_everywhere(cluster)
        trees = [v2_tree(member) for member in cluster.members]
        assert trees[1:] == trees[:-1]
        assert {member.program.name for member in cluster.members} == {"kvorum"}


@pytest.mark.parametrize("program", [process.etcd36, process.etcd37], ids=["3.6", "3.7"])
def test_a_cluster_without_v2_keys(program: Callable[[], Program], tmp_path: Path) -> None:
    """The snapshots of etcd 3.7 have no v2 tree, from which those of older releases take the members."""
    with forming(tmp_path, [program()] * 3, SMALL[1:]) as cluster:
        for seed, old in enumerate(tuple(cluster.members), 71):
            everything(cluster, seed)
            take_over(cluster, old)
            same_everywhere(cluster)
        assert {member.program.name for member in cluster.members} == {"kvorum"}


def test_a_marker_in_an_earlier_segment_than_its_entry(
    start_member: StartMember, then: Callable[[Member], Member]
) -> None:
    """The member crashed after the marker of a received snapshot, and then caught up by entries."""
    old = start_member(process.etcd(), flags=SMALL)
    history(old)
    before = look(old)
    old.stop()
    folders = MemberFolders.of(old.data_dir, "")
    newest = folders.read_log().snapshot.metadata
    metadata, state, entries = Wal.open_for_read(str(folders.wal), WalSnapshot()).read_all()
    shutil.rmtree(folders.wal)
    with closing(Wal.create(str(folders.wal), metadata, segment_bytes=1000)) as wal:
        for entry in entries:
            if entry.index == 3:
                wal.save_snapshot(WalSnapshot(newest.index, newest.term, newest.conf_state))
            wal.flush(wal.prepare(HardState(state.term, state.vote, entry.index), [entry]))
    assert look(then(successor(old, process.kvorum()))) == before
