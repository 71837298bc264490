"""What an operator does to ``member`` and ``--wal-dir`` has the same effect as with etcd."""

import itertools
import os
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.tools.utl.main import main
from tests.support import peers, process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Program
from tests.system.operating.support import fingerprints, names, refusal, slow, starts
from tests.system.upgrades.old_releases import FORMAT_2, member_in, read, unpack, write

pytestmark = pytest.mark.long

both = pytest.mark.parametrize("program", [process.kvorum, process.etcd])


def on_etcds_files(folder, layout="taken-over", program=process.kvorum):
    """Return a member for the files of a stopped etcd, whose keys have the value ``first``."""
    member = unpack(FORMAT_2, layout, folder)
    for path in list(folder.rglob("*.kvorum")):
        shutil.rmtree(path)
    member.program = program()
    return member


def value(member):
    with Client(member.endpoint) as client:
        return client.get(b"key0")


@both
def test_the_same_backup_can_be_restored_twice(program, tmp_path):
    backup, restored = str(tmp_path / "backup"), tmp_path / "restored"
    with on_etcds_files(tmp_path, program=program) as member:
        Etcdctl(member.endpoint).run("snapshot", "save", backup)
        for _ in range(2):
            write(member, b"spoiled")
            member.stop()
            Etcdctl(member.endpoint).run("snapshot", "restore", backup, f"--data-dir={restored}")
            shutil.rmtree(member.data_dir / "member")
            (restored / "member").rename(member.data_dir / "member")
            assert value(member.start()) == b"first"


@both
def test_the_member_moves_with_its_folder(program, tmp_path):
    with on_etcds_files(tmp_path, program=program) as member:
        write(member, b"new")
        member.stop()
        folder = member.data_dir / "member"
        folder.rename(tmp_path / "moved")
        assert value(member.start()) is None
        member.stop()
        shutil.rmtree(folder)
        folder.symlink_to(tmp_path / "moved")
        assert read(member.start()) == b"new"


@both
def test_a_copy_of_the_database_is_a_current_backup(program, tmp_path, capsys):
    with on_etcds_files(tmp_path, program=program) as member:
        write(member, b"new")
        member.stop()
        copy, content = tmp_path / "copy", (member.data_dir / "member/snap/db").read_bytes()
        shutil.rmtree(member.data_dir)
        restore = ["snapshot", "restore", str(copy), f"--data-dir={member.data_dir}", "--skip-hash-check"]
        copy.write_bytes(content[:12288])
        assert main(restore) == 1
        assert str(copy) in capsys.readouterr().err
        copy.write_bytes(content)
        assert main(restore) == main(["snapshot", "status", str(copy)]) == main(["hashkv", str(copy)]) == 0
        assert copy.read_bytes() == content
        member.program = process.kvorum()
        assert value(member.start()) == b"new"


def test_other_files_in_the_wal_dir_are_kept(tmp_path):
    others = [tmp_path / name for name in ("log/notes", "log/0-other.wal", "log/lost+found/1", "log.tmp/1")]
    for path in others:
        path.parent.mkdir(exist_ok=True)
        path.write_text("mine")
    member = member_in(tmp_path, "wal-dir")
    member.flags += ("--max-wals=1",)
    with member:
        write(member, b"new")
        member.stop()
        assert read(member.start()) == b"new"
    assert {path.read_text() for path in others} == {"mine"}


@pytest.mark.parametrize("tool", ["etcdctl", "kvorumutl"])
def test_the_old_log_is_not_replayed_over_a_restored_backup(tool, tmp_path):
    backup = str(tmp_path / "backup")
    with member_in(tmp_path, "wal-dir") as member:
        write(member, b"good")
        Etcdctl(member.endpoint).run("snapshot", "save", backup)
        write(member, b"spoiled")
        member.stop()
        shutil.rmtree(member.data_dir)
        restore = ["snapshot", "restore", backup, f"--data-dir={member.data_dir}"]
        if tool == "etcdctl":
            Etcdctl(member.endpoint).run(*restore)
        else:
            assert main(restore) == 0
        assert "restore again with --wal-dir" in refusal(member)
        assert "Traceback" not in member.log_tail()
        member.flags = ()
        assert value(member.start()) == b"good"


def test_a_log_without_its_member_is_refused(tmp_path):
    member = on_etcds_files(tmp_path, "taken-over-wal-dir")
    shutil.rmtree(member.data_dir / "member")
    assert "remove the log's files too" in refusal(member)


@pytest.mark.parametrize("files", ["none", "etcd", "format 2"])
def test_the_folders_may_be_mount_points(files, tmp_path):
    peers.container()
    layout, folders = "taken-over-wal-dir", [tmp_path / name for name in ("data", "data/member", "log")]
    if files == "format 2":
        member = unpack(FORMAT_2, layout, tmp_path)
        folders.append(tmp_path / "log.kvorum")
    else:
        member = (member_in if files == "none" else on_etcds_files)(tmp_path, layout)
    for folder in folders:
        folder.mkdir(exist_ok=True)
    mounts = [shlex.join(["mount", "--bind", str(folder), str(folder)]) for folder in folders]
    script = " && ".join([*mounts, 'exec "$0" "$@"'])
    member.program = Program("kvorum", ("unshare", "--mount", "sh", "-c", script, *member.program.command))
    with member:
        assert value(member) == {"none": None, "etcd": b"first", "format 2": b"last"}[files]


@pytest.mark.parametrize("etcd", [process.etcd34, process.etcd, process.etcd36, process.etcd37])
def test_etcd_refuses_the_files_of_kvorum_and_changes_nothing(etcd, tmp_path):
    with on_etcds_files(tmp_path) as member:
        write(member, b"new")
        member.kill()
        files, flags = fingerprints(member.data_dir), member.flags
        member.program, member.flags = etcd(), ()
        assert not starts(member)
        member.wait_log("invalid database")
        assert fingerprints(member.data_dir) == files
        member.program, member.flags = process.kvorum(), flags
        assert read(member.start()) == b"new"


def test_a_running_etcd_is_not_taken_over(tmp_path):
    with on_etcds_files(tmp_path, program=process.etcd) as etcd:
        assert "stop the etcd member first" in refusal(member_in(tmp_path, ""))
        assert names(etcd.data_dir / "member") == {"snap", "wal"}


@pytest.mark.parametrize("action", ["kill", slow("enospc")])
def test_etcd_can_continue_until_the_last_step_of_a_takeover(action, tmp_path):
    outcomes = []
    for step in itertools.count(1):
        with closing(on_etcds_files(tmp_path / str(step), "taken-over-wal-dir")) as member:
            if starts(member, f"conversion_after_step={action}@{step}"):
                break
            member.program = process.etcd()
            outcomes.append(starts(member))
            if outcomes[-1]:
                assert read(member) == b"first"
                write(member, b"between")
                member.stop()
            member.program = process.kvorum()
            assert read(member.start()) == (b"between" if outcomes[-1] else b"first")
            later = {"history", "history.tmp", "peers", "peers.tmp", "revision-clock", "revision-times"}
            assert names(member.data_dir / "member") - later == {"etcd-original", "identity", "lock", "snap"}
    assert outcomes == [True] * 4 + [False]


@pytest.mark.parametrize("step", [1, slow(2), slow(3)])
def test_a_conversion_in_place_can_be_killed_at_every_step(step, tmp_path):
    with on_etcds_files(tmp_path, "taken-over-wal-dir", lambda: process.kvorum_as("3.5.1")) as member:
        words = ["convert", "--to-etcd", f"--data-dir={member.data_dir}", member.flags[-1]]
        assert main(words) == 1
        write(member, b"new")
        member.kill()
        env = os.environ | {"KVORUM_FAILPOINTS": f"conversion_after_step=kill@{step}"}
        tool = Path(sys.executable).with_name("kvorumutl")
        assert subprocess.run([tool, *words], env=env, check=False).returncode == -signal.SIGKILL
        assert read(member.start()) == b"new"
        write(member, b"newer")
        member.kill()
        assert main(words) == 0
        member.program = process.etcd()
        assert read(member.start()) == b"newer"


@pytest.mark.parametrize(
    ("etcd", "version"),
    [slow(process.etcd34, "3.4.0"), slow(process.etcd36, "3.6.0"), (process.etcd37, "3.7.0")],
)
def test_a_member_goes_to_etcd_and_back_in_place(etcd, version, tmp_path):
    with closing(member_in(tmp_path, "")) as member:
        member.flags = member.flags[1:]  # without v2
        for turn, program in enumerate([lambda: process.kvorum_as(version), etcd] * 2):
            if program is etcd:
                assert main(["convert", "--to-etcd", f"--data-dir={member.data_dir}"]) == 0
            member.program = program()
            with Client(member.start().endpoint) as client:
                assert client.get(b"key") == (b"%d" % (turn - 1) if turn else None)
                assert client.put(b"key", b"%d" % turn).header.revision == turn + 2
            member.stop()
