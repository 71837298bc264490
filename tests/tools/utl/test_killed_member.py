"""Each command that reads a data directory gives all acknowledged writes, or fails with the cause."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from kvorum.raft.types import Entry, HardState
from kvorum.storage import layout, small_files
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import recover
from tests.support import peers, process
from tests.support.client import Client
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member
from tests.system.operating.support import fingerprints

pytestmark = pytest.mark.long

KEYS: Final = 20
RARELY: Final = ("--backend-batch-interval=1h",)
"""With this, a member's writes are only in its log."""
COMMANDS: Final = {
    "dump keys {root} -w json": lambda out: len(out.splitlines()),
    "dump keys {root} --history": lambda out: len(out.splitlines()),
    "dump wal {root} --entry-type=IRRPut": lambda out: len(out.splitlines()) - 1,
    "status {root} -w json": lambda out: json.loads(out)["keys"],
    "hashkv {root} -w json": lambda out: json.loads(out)["hashRevision"] - 1,
    "hashkv {db} -w json": lambda out: json.loads(out)["hashRevision"] - 1,
    "snapshot status {db} -w json": lambda out: json.loads(out)["totalKey"],
    "snapshot restore {db} --skip-hash-check --data-dir={out}": None,
    "backup --data-dir={root} --backup-dir={out}": None,
    "convert --to-etcd --data-dir={root} --out={out}": None,
}
"""How the output of each command tells the number of keys, unless it writes a new directory."""
CHECKING: Final = ("verify {root}", "defrag --data-dir={root}", "convert --to-etcd --data-dir={root}")


def fill(member):
    with Client(member.endpoint) as client:
        for number in range(KEYS):
            client.put(b"key%d" % number, b"value")


def killed_member(root, program, *flags):
    with Member(program, root, flags=(*RARELY, *flags)) as member:
        fill(member)
        member.kill()
    return root


@pytest.fixture(scope="module")
def killed(tmp_path_factory):
    return killed_member(tmp_path_factory.mktemp("killed") / "data", process.kvorum())


@pytest.fixture
def root(killed, tmp_path):
    """A copy that the test may damage."""
    subprocess.run(["cp", "-r", "--sparse=always", killed, tmp_path / "data"], check=True)
    return tmp_path / "data"


@pytest.fixture
def run(kvorumutl, tmp_path):
    def run(command, root, *flags):
        shutil.rmtree(out := tmp_path / "out", ignore_errors=True)
        places = {"root": root, "db": root / "member/snap/db", "out": out}
        return kvorumutl(*(word.format(**places) for word in command.split()), *flags)

    return run


@pytest.fixture
def keys_of(run, tmp_path, kvorumutl):
    def keys_of(command, root, *flags):
        done = run(command, root, *flags)
        assert done.status == 0, (command, done.stderr)
        assert "may lack" not in done.stderr
        if count := COMMANDS.get(command):
            return count(done.stdout)
        return len(kvorumutl("dump", "keys", tmp_path / "out", "-w", "json").stdout.splitlines())

    return keys_of


def test_every_command_has_the_writes_in_the_log_and_changes_no_file(killed, keys_of, run, tmp_path):
    before = fingerprints(killed)
    for command in COMMANDS:
        assert keys_of(command, killed) == KEYS, command
    assert run("verify {root}", killed).status == 0
    assert fingerprints(killed) == before
    alone = run(f"snapshot status {shutil.copy(killed / 'member/snap/db', tmp_path)} -w json", killed)
    assert json.loads(alone.stdout)["totalKey"] < KEYS
    assert "may lack the last writes" in alone.stderr


def test_the_commands_that_change_a_directory_keep_these_writes(root, keys_of, run):
    for command in CHECKING:
        assert run(command, root).status == 0, command
        assert keys_of("dump keys {root} -w json", root) == KEYS


@pytest.mark.slow
@pytest.mark.parametrize("etcd", [process.etcd34, process.etcd37])
def test_a_killed_member_of_etcd(etcd, tmp_path, keys_of):
    root = killed_member(tmp_path / "data", etcd())
    before = fingerprints(root)
    for command in COMMANDS:
        assert keys_of(command.replace(" --to-etcd", ""), root) == KEYS, command
    assert fingerprints(root) == before


@pytest.mark.slow
def test_a_read_only_directory(killed, tmp_path):
    unshare = (peers.program("unshare"), "--map-root-user", "--mount", "sh", "-ec")
    mount = 'mount --bind -o ro "$0" "$0"\n'
    if subprocess.run([*unshare, mount, killed], capture_output=True).returncode:
        peers.leave_out("no private mounts")
    program = Path(sys.executable).with_name("kvorumutl")
    for at, command in enumerate((*COMMANDS, "verify {root}")):
        line = command.format(root='"$0"', db='"$0"/member/snap/db', out=f'"$1"/{at}')
        done = subprocess.run([*unshare, f"{mount}{program} {line}", killed, tmp_path], capture_output=True)
        assert done.returncode == 0, (command, done.stderr)


def segment(root):
    return max((root / "member/wal").glob("*.wal"))


def flip_a_bit(root):
    with segment(root).open("r+b") as file:
        file.seek(file.read(1 << 16).index(b"key5"))
        file.write(b"j")


def cut_the_log(root):
    with segment(root).open("r+b") as file:
        file.truncate(file.read(1 << 16).index(b"key15"))


def interrupt_a_restore(root):
    (root / "member").rename(root / "member.tmp")


@pytest.mark.parametrize(
    ("spoil", "cause", "unaffected"),
    [
        (flip_a_bit, "crc mismatch", ()),
        (cut_the_log, "has cut a record", ()),
        (lambda root: shutil.rmtree(root / "member/wal"), "member/wal", ("defrag",)),
        (lambda root: (root / "member/snap/db").unlink(), "member/snap/db", ("dump wal",)),
        (interrupt_a_restore, "was interrupted", ("{db}",)),
    ],
)
def test_every_command_refuses_what_the_member_refuses(spoil, cause, unaffected, root, run, tmp_path):
    spoil(root)
    for command in (*COMMANDS, *CHECKING):
        if not any(word in command for word in unaffected):
            done = run(command, root)
            assert (done.status, cause in done.stdout + done.stderr) == (1, True), (command, done)
            assert not (tmp_path / "out").exists()


def test_a_log_that_has_lost_the_end_of_its_last_stop(stopped, run):
    with segment(stopped.root).open("r+b") as file:
        os.pwrite(file.fileno(), bytes(1 << 16), len(file.read(1 << 16).rstrip(b"\0")) - 3)
    for command in (*COMMANDS, *CHECKING):
        done = run(command, stopped.root)
        assert (done.status, "that were synced are lost" in done.stdout + done.stderr) == (1, True), (
            command,
            done,
        )


def test_a_member_that_knows_of_a_lost_log(root, run, keys_of):
    small_files.write(OsDisk(), root / "member" / layout.LOST_LOG_FILE, [2, 1000])
    for command in COMMANDS:
        if not command.startswith("dump wal"):
            assert "has lost a part of its log" in run(command, root).stderr, command
    assert keys_of("dump keys {root} -w json", root, f"--rev={KEYS + 1}") == KEYS


@pytest.mark.slow
def test_a_separate_log_and_a_running_member(tmp_path, run, keys_of):
    root, wal = tmp_path / "data", f"--wal-dir={tmp_path / 'log'}"
    with Member(process.kvorum(), root, flags=(*RARELY, wal)) as member:
        fill(member)
        for command in (*COMMANDS, *CHECKING):
            if not command.startswith("backup"):
                assert "held by another process" in run(command, root).stderr, command
        member.kill()
        shutil.copytree(tmp_path / "log", root / "member/wal")  # an old log may look complete
        for command in COMMANDS:
            assert f"the last start used {tmp_path / 'log'}" in run(command, root).stderr, command
            if not command.startswith("snapshot"):
                assert keys_of(command, root, wal) == KEYS, command
        shutil.rmtree(root / "member/wal")
        member.start().stop()
    assert run("defrag --data-dir={root}", root).status == 0
    assert keys_of("snapshot status {db} -w json", root) == KEYS


@pytest.mark.slow
def test_a_member_of_a_cluster_cannot_prove_that_its_last_entries_are_committed(tmp_path, run, keys_of):
    with forming(tmp_path, [process.kvorum()] * 2, (*LOOSE, *RARELY)) as cluster:
        fill(member := cluster.members[0])
        member.stop()
    root, dump = member.data_dir, "dump keys {root} -w json"
    log = recover(str(root / "member/wal"), WalSnapshot())
    put = next(entry for entry in log.entries if b"key19" in entry.data)
    later = Entry(log.state.term, log.entries[-1].index + 1, put.type, put.data.replace(b"key19", b"key20"))
    log.wal.flush(log.wal.prepare(HardState(log.state.term, log.state.vote, later.index - 1), [later]))
    log.wal.close()
    for command in (dump, "hashkv {root}", "hashkv {db}"):
        done = run(command, root)
        assert (done.status, done.stdout) == (1, "")
        assert f"--rev={KEYS + 2} to include them, or --rev={KEYS + 1} to leave them out" in done.stderr
    assert [keys_of(dump, root, f"--rev={KEYS + more}") for more in (1, 2)] == [KEYS, KEYS + 1]
    for command in COMMANDS:
        if "{out}" in command and "convert" not in command:
            assert keys_of(command, root) == KEYS + 1, command
