"""The commands on files that etcdctl has up to 3.5, as installers call them."""

import json
import subprocess

import pytest

from tests.support import process
from tests.support.client import Client
from tests.support.process import Member
from tests.tools.ctl.conftest import Done, said

pytestmark = pytest.mark.long


def etcdctl(*words, variables=None):
    """Run etcdctl 3.5."""
    command, env = [process.distro_binary("etcdctl"), *words], process.clean_environment(variables)
    done = subprocess.run(command, capture_output=True, timeout=60, check=False, env=env)
    return Done(done.returncode, done.stdout, said(done.stderr.decode()))


@pytest.fixture(params=["kvorum", "etcd"])
def system(request, kvorumctl):
    """A server and its command line client."""
    return (process.kvorum(), kvorumctl) if request.param == "kvorum" else (process.etcd(), etcdctl)


def test_the_client_alone_saves_and_restores_a_member(system, tmp_path):
    server, ctl = system
    saved, copied, restored = (tmp_path / name for name in ("saved.db", "copied", "restored"))
    with Member(server, tmp_path / "data") as member, Client(member.endpoint) as client:
        client.put(b"colour", b"green")
        where = ("--endpoints", member.endpoint)
        assert ctl(*where, "snapshot", "save", str(saved)).status == 0
        copied.mkdir()
        folders = ("--data-dir", str(tmp_path / "data"), "--backup-dir", str(copied))
        assert ctl("backup", *folders, variables={"ETCDCTL_API": "2"}).status == 0
        assert list(copied.glob("member/wal/*.wal"))

    assert json.loads(ctl("-w", "json", "snapshot", "status", str(saved)).stdout)["revision"] == 2
    restore = (*where, "--cacert", str(tmp_path / "lost.pem"), "snapshot", "restore", str(saved))
    assert ctl(*restore, "--data-dir", str(restored)).status == 0
    again = ctl(*restore, "--data-dir", str(restored))
    assert again.status == 1
    assert "not empty" in again.error[-1]
    with Member(server, restored) as member, Client(member.endpoint) as client:
        assert client.get(b"colour") == b"green"


def test_abbreviations_mean_the_commands_of_etcdctl_3_7(kvorumctl):
    assert b"snapshot save" in kvorumctl("snapshot", "s", "--help").stdout


def test_defrag_with_a_directory_works_on_a_stopped_member(kvorumctl, tmp_path):
    with Member(process.kvorum(), tmp_path / "data") as member:
        command = ("--endpoints", member.endpoint, "defrag", "--data-dir", str(tmp_path / "data"))
        assert kvorumctl(*command).status == 1
    assert kvorumctl(*command).stdout.startswith(b"defragmented ")
