"""Each command accepts a pipe wherever it reads a file. A second read would find it empty, or would hang."""

import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path
from typing import Final

import pytest
from pyrage import x25519

from tests.features.archive.support import archiving, wait_archived
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member, clean_environment
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.long

COMMANDS: Final = [
    ("snapshot status {} -w json", "backup", '"revision":2'),
    ("snapshot restore {} --data-dir=new", "backup", "restored "),
    ("snapshot restore {} --data-dir=new --skip-hash-check", "data/member/snap/db", "restored "),
    ("hashkv {} -w json", "backup", '"hashRevision":2'),
    ("archive verify archive --archive-identity={}", "identity", "all is well"),
    ("archive restore archive --archive-identity={} --data-dir=new", "identity", "restored revision 2"),
    ("repair damaged --out=new --archive-url=archive --archive-identity={}", "identity", "new"),
    ("cert list {}", "certs/root.crt", "CN=root"),
    ("cert list --certs-dir={}", "bundle", "days left"),
    ("cert renew certs/root.crt --certs-dir={}", "bundle", "renewed certs/root.crt"),
]


@pytest.fixture(scope="module")
def originals(tmp_path_factory):
    folder, key = tmp_path_factory.mktemp("pipes"), x25519.Identity.generate()
    (folder / "identity").write_text(f"{key}\n")
    flags = archiving(folder / "archive", f"--archive-recipient={key.to_public()}")
    with Member(process.kvorum(), folder / "data", flags=flags) as member, Client(member.endpoint) as client:
        wait_archived(folder / "archive", 1)
        wait_archived(folder / "archive", client.put(b"key", b"value").header.revision)
        Etcdctl(member.endpoint).run("snapshot", "save", str(folder / "backup"))
        member.stop()
    script = """cp -r --sparse=always data damaged && truncate --size 8192 damaged/member/snap/db
        "$0" cert create host1 --certs-dir certs && "$0" cert create-client root --certs-dir certs
        cat certs/ca.crt certs/ca.key >bundle"""
    program = Path(sys.executable).with_name("kvorumutl")
    subprocess.run(["sh", "-ec", script, program], cwd=folder, env=clean_environment(), check=True)
    return folder


@pytest.fixture
def files(originals, monkeypatch):
    monkeypatch.chdir(originals)
    shutil.rmtree("new", ignore_errors=True)


@pytest.fixture
def named_pipe(tmp_path):
    """Return a function that makes a pipe with a writer. The writers end before ``tmp_path`` is deleted."""
    writers = {}

    def make(path, content):
        os.mkfifo(path)
        writers[path] = threading.Thread(target=path.write_bytes, args=(content,), daemon=True)
        writers[path].start()
        return path

    yield make
    for path, writer in writers.items():
        with path.open("r+b", buffering=0):  # the writer of a pipe that no command has opened waits for this
            writer.join(WAIT_SECONDS)


@pytest.mark.parametrize(("command", "file", "said"), COMMANDS)
def test_a_named_pipe(command, file, said, files, kvorumutl, named_pipe, tmp_path):
    done = kvorumutl(*command.format(named_pipe(tmp_path / "pipe", Path(file).read_bytes())).split())
    assert (done.status, said in done.stdout) == (0, True), done


@pytest.mark.slow
@pytest.mark.parametrize(("command", "file", "said"), COMMANDS)
def test_the_pipes_of_a_shell(command, file, said, files):
    lines = [f'cat {file} | "$0" {command.format(word)}' for word in ("-", "/dev/stdin")]
    for line in (*lines, f'"$0" {command.format(f"<(cat {file})")}'):
        words = ["bash", "-c", f"rm -rf new; {line}", Path(sys.executable).with_name("kvorumutl")]
        done = subprocess.run(words, env=clean_environment(), capture_output=True, text=True)
        assert (done.returncode, said in done.stdout) == (0, True), (line, done.stderr)


@pytest.mark.parametrize("command", ["create host2", "create-client app", "create-proxy host3", "renew"])
def test_the_keys_of_the_cas_may_be_pipes(command, originals, kvorumutl, named_pipe, tmp_path):
    folder = shutil.copytree(originals / "certs", tmp_path / "certs")
    for path in (folder / "ca.key", folder / "peer-ca.key"):
        content = path.read_bytes()
        path.unlink()
        named_pipe(path, content)
    done = kvorumutl("cert", *command.split(), "--certs-dir", folder)
    assert done.status == 0, done


def test_a_pipe_cannot_be_renewed_in_place(files, kvorumutl, named_pipe, tmp_path):
    pipe = named_pipe(tmp_path / "root.crt", Path("certs/root.crt").read_bytes())
    done = kvorumutl("cert", "renew", pipe, "--certs-dir=certs")
    assert (done.status, "because it is a pipe" in done.stderr) == (1, True)
