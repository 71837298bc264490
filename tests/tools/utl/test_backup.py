"""Status and restoration of backups, compared with etcdutl. Restored members of both form one cluster."""

import gzip
import hashlib
import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from kvorum.base.golang import MAX_INT64
from kvorum.base.tables import CLUSTER_TABLE
from kvorum.storage.mvcc.revision import MAX_MAIN
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.bbolt_writer import BboltWriter
from kvorum.tools.utl.backup import read_backup
from tests.support import peers
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member, Program, clean_environment, distro_binary, etcd, etcd37, kvorum
from tests.tools.utl.conftest import Done, Run, write_history

pytestmark = pytest.mark.long
LIKE_ETCD = "--bump-revision=0"


@pytest.fixture(scope="module", params=["kvorum", "etcd"])
def backup(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, int]:
    """The file of ``etcdctl snapshot save``, and the member's HashKV."""
    root = tmp_path_factory.mktemp("backup")
    with Member(kvorum() if request.param == "kvorum" else etcd(), root / "member.etcd") as member:
        with Client(member.endpoint) as client:
            write_history(client)
            client.grant(600, 77)
            client.put(b"leased", b"", lease=77)
            digest = client.hash_kv().hash
        Etcdctl(member.endpoint).run("snapshot", "save", str(root / "saved.db"))
    return root / "saved.db", digest


def etcdutl(*words: str, newest: bool = False) -> str:
    """Run etcdutl 3.5.1 or 3.7."""
    command = [peers.program(peers.ETCDUTL_3_7) if newest else distro_binary("etcdutl"), *words]
    return subprocess.run(command, env=clean_environment(), check=True, capture_output=True, text=True).stdout


def flags_of(member: Member) -> list[str]:
    return [
        f"--data-dir={member.data_dir}",
        f"--name={member.name}",
        f"--initial-cluster={member.initial_cluster}",
        f"--initial-advertise-peer-urls={member.peer_url}",
    ]


@contextmanager
def not_started(path: Path, *programs: Program) -> Iterator[list[Member]]:
    """Return members of one cluster that have no directories yet."""
    with ExitStack() as stack:
        members = []
        for number, program in enumerate(programs):
            members.append(Member(program, path / f"{number}.etcd", name=f"m{number}"))
            stack.callback(members[-1].close)
        cluster = ",".join(f"{member.name}={member.peer_url}" for member in members)
        for member in members:
            member.initial_cluster = cluster
        yield members


def test_the_output_equals_etcdutls(backup: tuple[Path, int], kvorumutl: Run, tmp_path: Path) -> None:
    copy = str(shutil.copy(backup[0], tmp_path))  # etcdutl hashkv changes the file
    for form in ("simple", "json", "fields", "table"):
        for words in (["snapshot", "status"], ["hashkv"], ["hashkv", "--rev=20"]):
            done = kvorumutl(f"--write-out={form}", *words, backup[0])
            expected = etcdutl("-w", form, *words, copy, newest=True)
            if (form, words[0]) == ("json", "hashkv"):
                more = ',"hash_revision":{hashRevision},"compact_revision":{compactRevision}}}'
                expected = expected.replace("}", more.format_map(json.loads(expected)))
            assert done == Done(0, expected, "")
    assert f"{backup[1]}, " in kvorumutl("hashkv", backup[0]).stdout


@pytest.mark.parametrize(
    "words",
    [
        ["snapshot", "status", "/no/such"],
        ["snapshot", "status"],
        ["snapshot", "restore"],
        ["snapshot", "restore", "x", "--mark-compacted", "--bump-revision=-1"],
        ["hashkv", "/no/such"],
        ["migrate", "--data-dir=x", "--target-version=3"],
        ["migrate", "--data-dir=x", "--target-version=3.4"],
        ["defrag"],
        ["migrate", "--target-version=3.6"],
        ["snapshto"],
    ],
    ids=" ".join,
)
def test_errors_equal_etcdutls(words: list[str], kvorumutl: Run) -> None:
    command = [peers.program(peers.ETCDUTL_3_7), *words]
    theirs = subprocess.run(command, capture_output=True, text=True, check=False)
    ours = kvorumutl(*words)
    assert ours.status == theirs.returncode
    assert theirs.stderr.startswith(ours.stderr.replace("kvorumutl", "etcdutl"))


def test_a_member_continues_from_a_backup(
    backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run, connect: Callable[[Member], Client]
) -> None:
    with not_started(tmp_path, kvorum()) as (member,):
        ignored = "--initial-memory-map-size=1"
        done = kvorumutl("snapshot", "restore", backup[0], *flags_of(member), LIKE_ETCD, ignored)
        assert done.status == 0, done.stderr
        assert kvorumutl("verify", member.data_dir).status == 0
        client = connect(member.start())
        assert client.hash_kv().hash == backup[1]
        assert client.leases() == [77]
        assert client.time_to_live(77, keys=True).keys == [b"leased"]
        assert [listed.name for listed in client.member_list().members] == ["m0"]
        revision = client.put(b"goes", b"on").header.revision
        member.kill()
        client = connect(member.start())
        assert client.get(b"goes") == b"on"
        assert client.put(b"and", b"on").header.revision == revision + 1


@pytest.mark.parametrize(
    ("failpoint", "has_wal_dir"),
    [("backend_before_commit", False), ("snap_before_write", False), ("snap_before_write", True)],
)
def test_an_interrupted_restoration_is_repeated(
    backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run, failpoint: str, has_wal_dir: bool
) -> None:
    """A member that started without the snapshot would send later members a log without the keys."""
    with not_started(tmp_path, kvorum()) as (member,):
        wal_flags = (f"--wal-dir={tmp_path / 'log'}",) if has_wal_dir else ()
        member.flags += wal_flags
        words = ["snapshot", "restore", str(backup[0]), *flags_of(member), *wal_flags, LIKE_ETCD]
        command = [str(Path(sys.executable).with_name("kvorumutl")), *words]
        environment = clean_environment({"KVORUM_FAILPOINTS": f"{failpoint}=kill"})
        assert subprocess.run(command, env=environment, check=False).returncode == -signal.SIGKILL
        assert member.start(wait=False).wait_exit() == 1
        assert "convert or restore the directory again" in member.log_tail()
        assert kvorumutl(*words).status == 0
        member.start()
        with Client(member.endpoint) as client:
            assert client.hash_kv().hash == backup[1]


@pytest.mark.slow
def test_a_repeated_restoration_keeps_another_log(backup, tmp_path, kvorumutl):
    """The first call is that of kvorumctl, whose password must not be stored."""
    data, log = tmp_path / "data", tmp_path / "log"
    words = ["snapshot", "restore", str(backup[0]), f"--data-dir={data}"]
    command = [str(Path(sys.executable).with_name("kvorumctl")), *words, "--user=root:secret"]
    environment = clean_environment({"KVORUM_FAILPOINTS": "wal_create_after_rename=kill"})
    assert subprocess.run(command, env=environment, check=False).returncode == -signal.SIGKILL
    assert "secret" not in (data / "unfinished-command").read_text()
    log.mkdir()
    for number in range(2):
        (log / f"{number}.wal").touch()
        assert f'"{log}" exists' in kvorumutl(*words, f"--wal-dir={log}").stderr
    assert len(list(log.iterdir())) == 2


@pytest.mark.parametrize("lost", ["snapshot", "directory"])
def test_a_restored_member_does_not_start_from_its_log(
    backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run, lost: str
) -> None:
    """The log does not contain the keys of the backup."""
    with not_started(tmp_path, kvorum()) as (member,):
        member.flags += (f"--wal-dir={tmp_path / 'log'}",)
        assert kvorumutl("snapshot", "restore", backup[0], *flags_of(member), member.flags[-1]).status == 0
        member.start().stop()
        if lost == "directory":
            shutil.rmtree(member.data_dir)
        else:
            next(member.data_dir.glob("member/snap/*.snap")).unlink()
        assert member.start(wait=False).wait_exit() == 1
        assert "restore" in member.log_tail(1)


def test_the_log_of_a_restored_member_may_be_named_inside_its_directory(
    backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run
) -> None:
    with not_started(tmp_path, kvorum()) as (member,):
        member.flags += (f"--wal-dir={member.data_dir}/member/wal",)
        flags = (*flags_of(member), member.flags[-1], LIKE_ETCD)
        assert kvorumutl("snapshot", "restore", backup[0], *flags).status == 0
        with Client(member.start().endpoint) as client:
            assert client.hash_kv().hash == backup[1]


def test_a_directory_of_etcd_without_its_log_is_not_taken_for_a_new_one(tmp_path: Path) -> None:
    with Member(etcd(), tmp_path / "member", flags=(f"--wal-dir={tmp_path / 'log'}",)) as member:
        member.stop()
        member.program, member.flags = kvorum(), ()
        assert member.start(wait=False).wait_exit() == 1
        assert "is missing: check --wal-dir" in member.log_tail(1)


def test_members_restored_by_both_tools_form_one_cluster(
    backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run, connect: Callable[[Member], Client]
) -> None:
    with not_started(tmp_path, kvorum(), kvorum(), etcd()) as members:
        for member in members[:2]:
            done = kvorumutl("snapshot", "restore", backup[0], *flags_of(member), LIKE_ETCD)
            assert done.status == 0, done.stderr
        etcdutl("snapshot", "restore", str(backup[0]), *flags_of(members[2]))
        for member in members:
            member.start(wait=False)
        for member in members:
            member.wait_ready()
        clients = [connect(member) for member in members]
        revision = clients[0].put(b"goes", b"on").header.revision
        for client in clients:
            assert client.get(b"goes") == b"on"
        assert len({client.hash_kv(revision).hash for client in clients}) == 1
        assert len({client.member_list().header.cluster_id for client in clients}) == 1


@pytest.mark.slow
@pytest.mark.parametrize("backup", ["kvorum"], indirect=True)
def test_a_backup_with_later_revisions(backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run) -> None:
    """Members of both kinds skip the same revisions. A backup of them has a mark, and gets a second one."""
    source = backup[0]
    for bump in (1000, 5):
        directory = tmp_path / str(bump)
        directory.mkdir()
        with not_started(directory, kvorum(), etcd37()) as members, ExitStack() as stack:
            flags = (f"--bump-revision={bump}", "--mark-compacted")
            before = read_backup(source).revision
            kvorumutl("snapshot", "restore", source, *flags_of(members[0]), *flags)
            etcdutl("snapshot", "restore", str(source), *flags_of(members[1]), *flags, newest=True)
            assert kvorumutl("verify", members[0].data_dir).status == 0
            for member in members:
                member.start(wait=False)
            for member in members:
                member.wait_ready()
            clients = [stack.enter_context(Client(member.endpoint)) for member in members]
            assert clients[0].range(b"\0", b"\0").count == 11
            watched = Etcdctl(members[0].endpoint).run("watch", "key0", f"--rev={before + 1}", check=False)
            assert "required revision has been compacted" in watched.stderr
            revision = clients[0].put(b"goes", b"on").header.revision
            assert revision == before + bump + 1
            for compacted in (False, True):
                if compacted:
                    clients[0].compact(revision, physical=True)
                assert len({(client.get(b"goes"), client.hash_kv(revision).hash) for client in clients}) == 1
            clients[0].delete(b"goes")
            source = directory / "saved.db"
            Etcdctl(members[bump == 5].endpoint).run("snapshot", "save", str(source))


def refused(kvorumutl: Run, backup: Path, target: Path, *flags: str) -> str:
    done = kvorumutl("snapshot", "restore", backup, f"--data-dir={target}", *flags)
    assert done.status == 1
    assert not (target / "member").exists()
    return done.stderr


def test_invalid_restorations_are_refused(backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run) -> None:
    saved, target = backup[0], tmp_path / "new.etcd"
    content = saved.read_bytes()
    bare, changed, cut = (tmp_path / name for name in ("bare", "changed", "cut"))
    with BboltReader(str(saved)) as reader:
        bare.write_bytes(content[: reader.size_bytes])
    changed.write_bytes(content.replace(b"value 20", b"value 21"))
    cut.write_bytes(content[:8192])
    assert "missing hash but --skip-hash-check=false" in refused(kvorumutl, bare, target)
    assert "expected sha256" in refused(kvorumutl, changed, target)
    assert "it is truncated" in refused(kvorumutl, cut, target, "--skip-hash-check")
    (tmp_path / "packed").write_bytes(gzip.compress(content))
    for file in (cut, tmp_path / "packed"):
        assert "--skip-hash-check" not in refused(kvorumutl, file, target)
    assert "none: no such file" in refused(kvorumutl, tmp_path / "none", target)
    assert "couldn't find local name" in refused(kvorumutl, saved, target, "--name=other")
    assert "--initial-cluster has default=" in refused(
        kvorumutl, saved, target, "--initial-advertise-peer-urls=http://localhost:1"
    )
    for bump in (MAX_INT64, MAX_MAIN):
        flags = (f"--bump-revision={bump}", "--mark-compacted")
        assert "cannot grow by" in refused(kvorumutl, saved, target, *flags)
    assert kvorumutl("snapshot", "restore", bare, f"--data-dir={target}", "--skip-hash-check").status == 0
    done = kvorumutl("snapshot", "restore", saved, f"--data-dir={target}")
    assert "not empty or could not be read" in done.stderr
    assert kvorumutl("snapshot", "status", cut).status == 1


def test_a_damaged_record_is_reported(tmp_path: Path, kvorumutl: Run) -> None:
    revision = bytes(7) + b"\x01_" + bytes(8)
    for bucket, record in ((b"key", (revision, b"\n")), (CLUSTER_TABLE, (b"downgrade", b"[1"))):
        with (tmp_path / bucket.decode()).open("wb") as file:
            writer = BboltWriter(file)
            writer.bucket(bucket, [record])
            writer.finish()
    done = kvorumutl("snapshot", "status", tmp_path / "key")
    assert (done.status, "key has a damaged record: " in done.stderr) == (1, True)
    error = refused(kvorumutl, tmp_path / "cluster", tmp_path / "new.etcd", "--skip-hash-check")
    assert "cluster has a damaged record: " in error


def test_the_checksum_covers_the_database(backup: tuple[Path, int]) -> None:
    content = backup[0].read_bytes()
    assert hashlib.sha256(content[:-32]).digest() == content[-32:]


def test_the_log_uses_wal_dir(backup: tuple[Path, int], tmp_path: Path, kvorumutl: Run) -> None:
    flags = [f"--data-dir={tmp_path / 'new.etcd'}", f"--wal-dir={tmp_path / 'wal' / 'here'}"]
    assert kvorumutl("snapshot", "restore", backup[0], *flags).status == 0
    assert list((tmp_path / "wal" / "here").glob("*.wal"))
    assert not (tmp_path / "new.etcd" / "member" / "wal").exists()
    done = kvorumutl("snapshot", "restore", backup[0], f"--data-dir={tmp_path / 'other'}", flags[1])
    assert 'wal-dir "' in done.stderr
    verified = kvorumutl("verify", tmp_path / "new.etcd", flags[1])
    assert verified.status == 0, verified.stdout
