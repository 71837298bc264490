"""What the command refuses, and what it leaves behind."""

import os
import pty
import resource
import signal
import subprocess
import sys

import pytest

from tests.features.archive.support import contents as files_in
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import forming
from tests.support.process import Member
from tests.tools.utl.repair.conftest import contents, copy, database_of, log_of, overwrite

pytestmark = pytest.mark.long

COMMAND = (sys.executable, "-m", "kvorum.tools.utl.main", "repair")


@pytest.mark.slow
def test_an_undamaged_directory_is_reported_as_such(purged, kvorumutl, out):
    done = kvorumutl("repair", purged, "--out", out)
    assert (done.status, done.stdout) == (0, f"{purged} is not damaged, so nothing was written\n")
    assert not out.exists()


def test_a_running_member_is_refused_and_a_killed_one_is_not_changed(kvorum, kvorumutl, repair, out):
    with Client(kvorum.endpoint) as client:
        done = kvorumutl("repair", kvorum.data_dir, "--out", out)
        assert (done.status, out.exists()) == (1, False)
        assert "stop the member first" in done.stderr
        client.put(b"key", b"value")
        kvorum.kill()
    (database_of(kvorum.data_dir).parent / f"{1:016x}-{1:016x}.snap").write_bytes(b"garbage")
    before = files_in(kvorum.data_dir)
    assert repair(kvorum.data_dir)["keys"] == 1
    assert files_in(kvorum.data_dir) == before


def test_wrong_paths_are_refused(purged, kvorumutl, out, tmp_path):
    out.mkdir()
    (out / "file").touch()
    for problem, flags in {
        "exists and is not empty": ("--out", out),
        "which a repair does not change": ("--out", purged / "member" / "new"),
        "needs --out-wal-dir": ("--out", tmp_path / "new", "--wal-dir", tmp_path),
        "there is no log in": (
            "--out",
            tmp_path / "new",
            "--wal-dir",
            out,
            "--out-wal-dir",
            tmp_path / "log",
        ),
    }.items():
        done = kvorumutl("repair", purged, *flags)
        assert done.status
        assert problem in done.stderr
    assert sorted(os.listdir(tmp_path)) == ["damaged", "repaired"]


@pytest.mark.slow
def test_a_full_disk_and_a_kill_leave_no_member_and_the_command_can_be_repeated(whole, repair, out, sample):
    database_of(whole).unlink()

    def limit_files():
        resource.setrlimit(resource.RLIMIT_FSIZE, (40_000, 40_000))

    full = subprocess.run(
        [*COMMAND, whole, "--out", out], preexec_fn=limit_files, capture_output=True, text=True
    )
    assert (full.returncode, out.exists()) == (1, False)
    assert "Traceback" not in full.stderr
    code = (
        "import sys; from kvorum.runtime import failpoint; from kvorum.tools.utl.main import main;"
        " failpoint.configure('takeover_before_rename=kill'); main(sys.argv[1:])"
    )
    killed = subprocess.run([sys.executable, "-c", code, "repair", whole, "--out", out])
    assert (killed.returncode, {*os.listdir(out)}) == (-signal.SIGKILL, {"member.tmp", "unfinished-command"})
    assert repair(whole)["result"] == "complete"
    assert contents(out) == sample.contents


@pytest.mark.parametrize(("answer", "status"), [(b"\n", 1), (b"y\n", 0)])
def test_a_terminal_is_asked(answer, status, purged, out):
    overwrite(database_of(purged), b"<old 99>")
    keyboard, terminal = pty.openpty()
    os.write(keyboard, answer)
    done = subprocess.run([*COMMAND, purged, "--out", out], stdin=terminal, capture_output=True, text=True)
    os.close(keyboard)
    os.close(terminal)
    assert (done.returncode, out.exists()) == (status, not status)
    assert done.stderr.index('key "old/39"') < done.stderr.index("[y/N]")


def test_a_member_with_peers_needs_force_and_becomes_a_cluster_of_one(kvorumutl, repair, out, tmp_path):
    with forming(tmp_path, [process.kvorum()] * 2) as cluster:
        member = cluster.members[0]
        header = cluster.client(member).put(b"key", b"value").header
        cluster.kill_all()
    database_of(member.data_dir).unlink()
    done = kvorumutl("repair", member.data_dir, "--out", out, "--yes")
    assert (done.status, out.exists()) == (1, False)
    assert "--auto-repair" in done.stderr
    with_holes = copy(member.data_dir, tmp_path / "with-holes")
    overwrite(log_of(with_holes), b"value")
    assert kvorumutl("repair", with_holes, "--out", out, "--yes").status == 1
    assert len(repair(member.data_dir, "--force-new-cluster")["removed_members"]) == 1
    with Member(process.kvorum(), out, name=member.name) as alone, Client(alone.endpoint) as client:
        assert client.get(b"key") == b"value"
        listed = client.member_list()
        assert [each.ID for each in listed.members] == [header.member_id]
        assert listed.header.cluster_id == header.cluster_id
