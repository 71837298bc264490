"""Root runs kvorumutl on a service's files. The service then starts with all its data, or names one fix."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from tests.features.archive.support import archiving, wait_archived
from tests.support import peers, process
from tests.support.client import Client
from tests.support.process import Member, MemberError
from tests.system.operating.service_user import USER, as_service
from tests.system.operating.support import slow

pytestmark = pytest.mark.long
UTL = str(Path(sys.executable).with_name("kvorumutl"))
STATE = "the member's $files"
FAST = "--heartbeat-interval=10", "--election-timeout=100", "--snapshot-count=3", "--max-snapshots=1"

COPY_EACH_STATE = """
import subprocess, sys
from pathlib import Path
from kvorum.tools.utl.main import main

_, state, *sys.argv = sys.argv
seen = set()

def copy(event, _):
    if event in ("os.rename", "os.remove", "os.chown", "os.chmod", "fcntl.fcntl", "end"):
        paths = sorted(Path(state).rglob("*"))
        owners = frozenset(path.lstat().st_uid for path in paths)
        files = (path for path in paths if ".tmp/" not in str(path) or path.match("member.tmp/snap/db"))
        found = owners, *files
        if found not in seen:
            seen.add(found)
            subprocess.run(["cp", "-a", "--sparse=always", state, f"copy{len(seen):02}"], check=True)

sys.addaudithook(copy)
status = main()
copy("end", ())
sys.exit(status)
"""
"""Runs kvorumutl, and copies the files as a kill before each rename, removal or chown would leave them.

States that differ only within an unfinished folder count as one, because the member never looks there.
"""


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    if os.geteuid() or subprocess.run([peers.program("unshare"), "-m", "true"]).returncode:
        peers.leave_out("no permission to run a member as another user")
    folder = tmp_path_factory.mktemp("sources")
    for program, flags in ((process.etcd(), ()), (process.kvorum(), archiving(folder / "archive"))):
        with Member(program, folder / program.name, flags=(*FAST[:2], *flags)) as member:
            with Client(member.endpoint) as client:
                client.put(b"key", b"value")
            if flags:
                wait_archived(folder / "archive", 2)
    subprocess.run([UTL, "archive", "restore", "archive", "--snapshot-file=backup"], cwd=folder, check=True)
    subprocess.run(["cp", "-a", "kvorum", "damaged"], cwd=folder, check=True)
    (folder / "damaged/member/snap/db").unlink()
    give_to_user(folder / "damaged", folder / "kvorum")
    (folder / "kvorum/member/lock").unlink()  # as after a restore
    return folder


@pytest.fixture
def service(sources):
    with tempfile.TemporaryDirectory(dir="/tmp") as name:  # other users cannot enter pytest's folders
        top = Path(name)
        top.chmod(0o755)
        for source in sources.iterdir():
            (top / source.name).symlink_to(source)
        (top / STATE).mkdir(0o700)
        give_to_user(top / STATE)
        with closing(Member(as_service(top), top / STATE / "data", flags=FAST)) as member:
            yield member


def give_to_user(*paths):
    subprocess.run(["chown", "-R", f"{USER}:{USER}", *paths], check=True)


def start_by_advice(service, stdin=b""):
    """Start the member after at most one command, and check its data. Returns that command."""
    line = ""
    try:
        service.start()
    except MemberError:
        assert service.wait_exit() == 1
        line = service.log_records()[-1].get("advice", "").partition("run as root: ")[2]
        assert line, service.log_tail()
        subprocess.run(["sh", "-c", line], cwd="/", input=stdin, check=True)
        service.start()
    with Client(service.endpoint) as client:
        assert client.get(b"key") == b"value"
        for _ in range(8):
            client.put(b"later", b"snapshots")
    subprocess.run(
        [process.distro_binary("etcdctl"), f"--endpoints={service.endpoint}", "defrag"], check=True
    )
    assert service.stop() == -signal.SIGTERM
    assert not [record for record in service.log_records() if "denied" in str(record)]
    assert os.listdir(service.data_dir) == ["member"]
    return line


def advice_at_each_point(service, command):
    state = service.data_dir.parent
    words = [word.format(data=f"{STATE}/data", wal=f"{STATE}/disk/wal") for word in command.split()]
    code = [sys.executable, "-c", COPY_EACH_STATE, state, UTL]
    subprocess.run([*code, *words], cwd=state.parent, check=True, umask=0o077)
    lines = []
    for copy in sorted(state.parent.glob("copy*")):
        shutil.rmtree(state)
        copy.rename(state)
        if any(state.iterdir()):
            lines.append(start_by_advice(service))
    return lines


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "snapshot restore backup --data-dir {data} --wal-dir {wal}",
        "archive restore archive --data-dir {data} --bump-revision 5 --mark-compacted",
        "convert --data-dir etcd --out {data} --out-wal-dir {wal}",
        "backup --data-dir kvorum --backup-dir {data}",
        "repair damaged --out {data} --out-wal-dir {wal}",
    ],
)
def test_a_command_that_creates_the_directory_may_end_at_any_point(service, command):
    if "{wal}" in command:
        service.flags += (f"--wal-dir={service.data_dir.parent}/disk/wal",)
    first, *_, last = advice_at_each_point(service, command)
    assert UTL in first
    assert last == "" if "repair" in command else last.startswith("chown -R ")
    assert service.data_dir.stat().st_mode & 0o777 == 0o700


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["defrag --data-dir {data}", "convert --to-etcd --data-dir {data}", "verify {data}"]
)
def test_a_command_on_the_members_files_may_end_at_any_point(service, sources, command):
    """``verify`` stands for the commands that only read, which all take the same lock."""
    subprocess.run(["cp", "-a", sources / "kvorum", service.data_dir], check=True)
    assert advice_at_each_point(service, command)[-1] == ""


@pytest.mark.parametrize("end", ["SIGHUP", slow("SIGKILL"), slow("SIGTERM"), slow("closed pipes")])
def test_a_restore_through_a_broken_connection_leaves_no_empty_store(service, sources, end):
    command = [UTL, "snapshot", "restore", "-", f"--data-dir={service.data_dir}"]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(["env", "--default-signal", *command], **pipes) as restore:
        restore.stdin.write(bytes(2 << 20))  # more than a pipe holds, so the command has begun to read
        restore.stdin.flush()
        if end == "closed pipes":
            assert service.start(wait=False).wait_exit() == 1
            assert "is still writing" in service.log_tail()
            assert b"is still writing" in subprocess.run(command, input=b"", capture_output=True).stderr
        else:
            restore.send_signal(signal.Signals[end])
    assert UTL in start_by_advice(service, (sources / "backup").read_bytes())


@pytest.mark.slow
@pytest.mark.parametrize("end", ["SIGTERM", "SIGINT", "cut"])
def test_only_ctrl_c_gives_up_a_restore_whose_output_is_open(service, end):
    command = ["env", "--default-signal", UTL, "snapshot", "restore", "-", f"--data-dir={service.data_dir}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as restore:
        restore.stdin.write(bytes(2 << 20))
        restore.stdin.flush()
        if end != "cut":
            restore.send_signal(signal.Signals[end])
    if end == "SIGINT":
        assert not service.data_dir.exists()
    else:
        assert "was interrupted" in refusal(service)


def refusal(service):
    assert service.start(wait=False).wait_exit() == 1
    return "{error}; {advice}".format_map(service.log_records()[-1])


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--data-dir={}", "--data-dir={}/default", "--wal-dir={}"])
def test_the_advice_spares_the_directory_of_another_program(service, flag):
    (other := service.data_dir.with_name("other")).mkdir(0o700)
    (other / "default").mkdir()
    service.flags += (flag.format(other),)
    assert "check first" in refusal(service)
    os.chown(other, USER + 1, USER + 1)
    text = refusal(service)
    assert f"belongs to the user {USER + 1}" in text
    assert "stop the program" in text
    assert not {"chown", "chmod"} & {*text.split()}


@pytest.mark.slow
def test_a_new_disk_counts_as_empty(service, sources):
    (service.data_dir / "lost+found").mkdir(0o700, parents=True)
    service.data_dir.chmod(0o755)
    assert "run as root: chown" in refusal(service)
    restore_as_root(service, sources)
    (service.data_dir / "lost+found").rmdir()
    assert start_by_advice(service).startswith("chown")


def restore_as_root(service, sources):
    subprocess.run(
        [UTL, "snapshot", "restore", sources / "backup", "--data-dir", service.data_dir], check=True
    )


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--data-dir", "--wal-dir"])
def test_a_read_only_directory_under_systemd_names_the_setting(sources, tmp_path, flag):
    (disk := tmp_path / "disk").mkdir()
    script = 'mount -t tmpfs -o ro none "$0" && INVOCATION_ID=1 exec "$@"'
    command = ("unshare", "-m", "sh", "-c", script, str(disk), *process.kvorum().command)
    program = process.Program("sandboxed", command)
    with closing(Member(program, tmp_path / "data", flags=(f"{flag}={disk}/new",))) as member:
        text = refusal(member)
    assert text.startswith(f"{disk}/new: Read-only file system")
    assert "ReadWritePaths=" in text


@pytest.mark.slow
def test_check_config_gives_the_members_advice_and_changes_nothing(service, sources):
    restore_as_root(service, sources)
    (note := service.data_dir / "unfinished-command").touch()
    command = [*service.program.command, f"--data-dir={service.data_dir}", "--check-config"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert refusal(service) in done.stderr
    assert "Errno" not in done.stderr
    give_to_user(service.data_dir)
    subprocess.run(command, check=True)
    assert note.exists()


@pytest.mark.slow
def test_the_advice_for_new_certificates_leaves_out_the_key_of_the_ca(service, sources):
    subprocess.run(["cp", "-a", sources / "kvorum", service.data_dir], check=True)
    certs = service.data_dir.parent.with_name("certs")
    subprocess.run([UTL, "cert", "create", "localhost", f"--certs-dir={certs}"], check=True)
    service.flags += (
        f"--listen-peer-urls=https://127.0.0.1:{service.peer_port}",
        f"--peer-cert-file={certs}/localhost/peer.crt",
        f"--peer-key-file={certs}/localhost/peer.key",
    )
    text = refusal(service)
    assert "into a directory of its own" in text
    assert not {"chown", "chmod"} & {*text.split()}
    for folder in (certs, certs / "localhost"):
        folder.chmod(0o755)
    assert f"{certs}/localhost/peer.key" in shlex.split(start_by_advice(service))
    assert (certs / "peer-ca.key").stat().st_uid == 0
    subprocess.run([UTL, "cert", "renew", f"--certs-dir={certs}"], check=True)
    assert start_by_advice(service) == ""
