"""With lmdb built for the locks of macOS, no named semaphore outlives its member.

Linux keeps such semaphores as files in /dev/shm. Each program of these tests has a /dev/shm of its own, and
its data is there, too: like APFS, tmpfs does not use an inode again, from which a semaphore has its name.
"""

import os
import subprocess
import sys
import textwrap

import lmdb
import pytest

from tests.support import peers

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

_PRIVATE = 'mount -t tmpfs shm /dev/shm; mkdir /dev/shm/tmp; cd /dev/shm/tmp; TMPDIR=$PWD "$@" >&2; ls ..'
_BEGIN = """
import os, shutil, signal, subprocess, sys
from kvorum.embed import Cluster, Member, StartError
def count():
    return sum(name.startswith("sem.") for name in os.listdir("/dev/shm"))
def tool(name, *words):
    subprocess.run([os.path.join(os.path.dirname(sys.executable), name), *words], check=True)
def ctl(member, *words):
    tool("kvorumctl", "--endpoints", member.endpoints[0], "--command-timeout=60s", *words)
"""
PROGRAMS = {
    "a cluster whose members are killed, restarted and wiped": """
        with Cluster(3, election_timeout=3000, heartbeat_interval=300) as cluster:
            assert count() == 6
            first, second, _ = cluster.members
            first.kill()
            first.start()
            second.kill()
            shutil.rmtree(second.data_dir)
            assert count() == 4
    """,
    "a member that dies": """
        with Member(data_dir="kept") as member:
            os.kill(member.pid, signal.SIGKILL)
            assert member.wait_failure(60)
            assert count() == 0
    """,
    "a program that does not close its member": """
        Member().start()
        assert count() == 2
    """,
    "defragmentation and the tools": """
        with Member(data_dir="kept") as member:
            ctl(member, "defrag")
            ctl(member, "snapshot", "save", "backup")
        tool("kvorumutl", "defrag", "--data-dir", "kept")
        tool("kvorumutl", "verify", "kept")
        tool("kvorumutl", "hashkv", "backup")
        tool("kvorumutl", "snapshot", "restore", "backup", "--data-dir", "restored")
    """,
    "the installation of a snapshot": """
        flags = {"snapshot-count": 5, "snapshot-catchup-entries": 1, "election-timeout": 2000}
        with Cluster(3, flags) as cluster:
            late = next(one for one in cluster.members if one is not cluster.leader())
            late.kill()
            for number in range(50):
                cluster.leader().client().put("key", str(number))
            late.start()
            ctl(late, "get", "key")
    """,
    "a start after a kill": """
        for end in (signal.SIGKILL, signal.SIGTERM):
            command = [sys.executable, "-c", "from kvorum.main import main; main()", "--ephemeral"]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            with subprocess.Popen([*command, "--data-dir=kept"], **pipes) as member:
                assert member.stdout.readline()
                assert count() == 2
                member.send_signal(end)
                member.wait()
    """,
    "a running member keeps its own": """
        with Member(data_dir="kept") as member:
            member.pause()
            shutil.copytree("kept", "copy", ignore=shutil.ignore_patterns("*.tmp"))  # a rename may yet end
            member.resume()
            Member(data_dir="copy").start().kill()
            other = Member(data_dir="kept").start(wait=False)
            other.kill()
            assert count() == 2
            ctl(member, "snapshot", "save", "backup")
    """,
}


@pytest.fixture(scope="module")
def with_semaphores(tmp_path_factory):
    """The environment in which Python finds that build of lmdb."""
    peers.program("cc")
    if subprocess.run([peers.program("unshare"), "--mount", "true"], capture_output=True).returncode:
        peers.leave_out("no permission to create a namespace of mounts")
    site = tmp_path_factory.mktemp("lmdb")
    install = [sys.executable, "-m", "pip", "install", "--no-deps", "--no-cache-dir", "--no-binary=lmdb"]
    subprocess.run(
        [*install, f"--target={site}", f"lmdb=={lmdb.__version__}"],
        env={**os.environ, "CFLAGS": "-DMDB_USE_POSIX_SEM=1 -O0"},
        check=True,
    )
    return {**os.environ, "PYTHONPATH": str(site)}


@pytest.mark.parametrize("name", PROGRAMS)
def test_no_semaphore_is_left(name, with_semaphores):
    program = _BEGIN + textwrap.dedent(PROGRAMS[name])
    command = ["unshare", "--mount", "sh", "-ec", _PRIVATE, "sh", sys.executable, "-c", program]
    done = subprocess.run(command, env=with_semaphores, stdout=subprocess.PIPE, text=True, check=True)
    assert done.stdout.split() == ["tmp"]
