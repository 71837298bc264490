"""Every file that a command or a member's job saves survives a power cut, by the rules of ``replay.py``.

The programs run under ``strace``, and their system calls are replayed against what POSIX promises: content is
safe only once the file is synced, and a name only once its directory is. A file must be safe before a rename
publishes it, and its name before the program reports it.
"""

import shutil
import subprocess
import sys
from contextlib import closing
from fnmatch import fnmatch
from pathlib import Path

import pytest

from kvorum.proto import rpc_pb2 as pb
from tests.features.archive.support import archiving, metric, wait_archived
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import forming
from tests.support.process import Member, Program, clean_environment
from tests.support.waiting import wait_until
from tests.system.faults.power.replay import Replay
from tests.system.repair.support import REPAIR, flip, force, wait_replaced, wait_voters
from tests.system.upgrades.old_releases import FORMAT_2, unpack

pytestmark = pytest.mark.long

HARMLESS = (
    "*/member/lock: *",
    "*/db-lock: *",
    "*.snap: its removal *",  # the next purge removes it again
    "log.kvorum: its removal *",  # the directory is empty
)
"""Patterns of the faults that change nothing."""
OF_MEMBERS = (
    # Temporary files, which are never read after a restart.
    "*.tmp: *",
    "*/member/snap/tmp*: *",
    # Hints that a member never reports as saved. docs/reference/files.md says what their loss means.
    "*/member/revision-times: *",
    "*/member/revision-clock: *",
    "*/member/archive-*: *",
    "*/member/peers: *",
    # Their last writes only record what is synced or committed. The simulator checks the syncs of the others.
    "*/member/snap/db: its content is not synced",
    "*.wal: its content is not synced",
)
"""Those that are also allowed for a running member."""


def check(replay, *expected, is_member=False):
    """Fail if a cut can lose a file, or if the programs have written no file for one of the patterns."""
    allowed = (*HARMLESS, *OF_MEMBERS) if is_member else HARMLESS
    faults = [f"{path}: {reason}" for path, reason in replay.faults(interrupts_jobs=is_member)]
    faults = [fault for fault in faults if not any(fnmatch(fault, one) for one in allowed)]
    assert not faults, "\n".join(faults)
    assert [one for one in expected if not any(fnmatch(str(path), one) for path in replay.written)] == []


def run(folder, command, prefix=()):
    tool, *words = command.split()
    words = [*prefix, Path(sys.executable).with_name(tool), *words]
    done = subprocess.run(words, capture_output=True, cwd=folder, env=clean_environment(), timeout=120)
    assert done.returncode == 0, done.stderr


def traced(replay):
    return Program("traced", (*replay.prefix, *process.kvorum().command))


@pytest.fixture(scope="module")
def originals(tmp_path_factory):
    """A stopped member ``data`` with its archive and a snapshot, a member of etcd, and certificates."""
    folder = tmp_path_factory.mktemp("originals")
    with (
        Member(process.kvorum(), folder / "data", flags=archiving(folder / "archive")) as member,
        Client(member.endpoint) as client,
    ):
        wait_archived(folder / "archive", 1)
        wait_archived(folder / "archive", client.put(b"account", b"amount=1000").header.revision)
        run(folder, f"kvorumctl --endpoints {member.endpoint} snapshot save backup.db")
        member.stop()
    run(folder, "kvorumutl convert --to-etcd --data-dir data --out etcd")
    run(folder, "kvorumutl cert create host1 --certs-dir ca")
    for path in folder.glob("*/member/wal/*"):  # without most of the preallocated space
        with path.open("r+b") as file:
            file.truncate(1 << 16)
    return folder


@pytest.fixture
def root(tmp_path):
    (tmp_path / "root").mkdir()
    return tmp_path / "root"


@pytest.fixture
def files(originals, root):
    return shutil.copytree(originals, root, dirs_exist_ok=True)


def replay_of(root):
    return Replay(root, root.with_name("trace"))


# --- commands -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "saved"),
    [
        ("snapshot restore backup.db --data-dir a/b/new", "a/b/new/member/snap/db"),
        ("snapshot restore backup.db --data-dir a/new --wal-dir b/c/log", "b/c/log/*.wal"),
        ("snapshot restore data/member/snap/db --skip-hash-check --data-dir new", "new/member/snap/db"),
        ("archive restore archive --data-dir a/new", "a/new/member/snap/db"),
        ("archive restore archive --snapshot-file ca/new.db", "ca/new.db"),
        ("backup --data-dir data --backup-dir a/new --backup-wal-dir b/log", "b/log/*.wal"),
        ("convert --data-dir etcd --out a/new --out-wal-dir b/log", "a/new/member/snap/db"),
        ("convert --to-etcd --data-dir data --out a/new --out-wal-dir b/log", "a/new/member/snap/db"),
        ("convert --to-etcd --data-dir data", "data/member/snap/db"),
        ("defrag --data-dir data", "data/member/snap/db"),
        ("cert create host1 host2 --certs-dir a/b/new", "a/b/new/host2/*.key"),
        ("cert create host2 --certs-dir ca", "ca/host2/*.key"),
        ("cert create-client app --certs-dir ca", "ca/app.key"),
        ("cert create-proxy host3 --certs-dir ca", "ca/host3*.key"),
        ("cert renew --ca --certs-dir ca", "ca/host1/*.crt"),
    ],
)
def test_what_kvorumutl_saves(files, command, saved):
    replay = replay_of(files)
    run(files, f"kvorumutl {command}", replay.prefix)
    check(replay, saved)


def test_a_repair_that_loses_data(files):
    database = files / "data/member/snap/db"
    database.write_bytes(database.read_bytes().replace(b"amount=1000", b"amount=9000"))
    shutil.rmtree(files / "data/member/wal")
    replay = replay_of(files)
    run(files, "kvorumutl repair data --out a/new --yes", replay.prefix)
    check(replay, "a/new/member/repair-losses.txt")


def test_a_saved_snapshot(kvorum, root):
    replay = replay_of(root)
    run(root, f"kvorumctl --endpoints {kvorum.endpoint} snapshot save backup.db", replay.prefix)
    check(replay, "backup.db")


# --- members and proxies ------------------------------------------------------------------------------------


def has_reported_all(member, archive):
    """Return whether the last upload, that of a hash, has ended. A member that stops does not wait for it."""
    paths = [path for path in archive.rglob("*") if path.suffix != ".tmp" and path.is_file()]
    has_hash = any("-hash-" in path.name for path in paths)
    return has_hash and metric(member, "uploaded_bytes_total") == sum(path.stat().st_size for path in paths)


def test_the_jobs_of_a_new_member(root):
    replay = replay_of(root)
    flags = archiving(root / "archive", "--snapshot-count=5", f"--wal-dir={root / 'b/log'}")
    with Member(traced(replay), root / "data", flags=flags) as member, Client(member.endpoint) as client:
        for _ in range(12):
            revision = client.put(b"key", b"value").header.revision
        client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
        wait_archived(root / "archive", revision)
        wait_until(lambda: has_reported_all(member, root / "archive"), poll_seconds=0.05)
        member.stop()
    check(
        replay,
        "archive/*/changes/*",
        "archive/*/snapshots/*",
        "data/member/snap/*.snap",
        "b/log/*.wal",
        is_member=True,
    )


def test_the_takeover_of_a_directory_of_etcd(files):
    replay = replay_of(files)
    with Member(traced(replay), files / "etcd") as member:
        member.stop()
    check(replay, "etcd/member/snap/db", is_member=True)


def test_the_upgrade_of_a_directory(root):
    with closing(unpack(FORMAT_2, "taken-over-wal-dir", root)) as member:
        member.program = traced(replay := replay_of(root))
        member.start().stop()
    check(replay, "data/member/snap/db", is_member=True)


def test_self_repair_and_a_forced_start(root):
    replay = replay_of(root)
    flags = *REPAIR, "--snapshot-count=5", "--experimental-snapshot-catchup-entries=2"
    with forming(root, [traced(replay)] * 3, flags) as cluster:
        first, *_, last = cluster.members
        before = wait_voters(cluster, first, 3)
        for _ in range(20):
            cluster.client(first).put(b"account", b"amount=1000")
        cluster.wait_level()
        last.stop()
        flip(last)
        wait_replaced(cluster, last.start(wait=False), before)
        before = wait_voters(cluster, first, 3)
        last.stop()
        subprocess.run([*replay.prefix, "rm", "-r", last.data_dir], check=True)
        wait_replaced(cluster, last.start(wait=False), before)
        for member in cluster.members:
            member.stop()
        force(first).wait_ready()
        first.stop()
    check(replay, "*/member/identity", "*/member/rejoined", "*/member/history", is_member=True)


def test_the_peers_of_a_v2_proxy(kvorum, root):
    replay = replay_of(root)
    with closing(Member(traced(replay), root / "data", flags=["--proxy=on"])) as proxy:
        proxy.initial_cluster = kvorum.initial_cluster
        proxy.start(wait=False)
        proxy.wait_log("v2 proxy started listening")
        proxy.stop()
    check(replay, "data/proxy/cluster")


# --- the rules ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("script", "faults"),
    [
        ("echo >t; sync t; mv t f; sync .; echo saved", []),
        ("echo >f; sync .", ["f: its content is not synced"]),
        ("echo >f; sync f", ["f: its name is not synced"]),
        ("mkdir d; echo >d/f; sync d/f d", ["d: its name is not synced"]),
        ("echo >f; sync f .; rm f", ["f: its removal is not synced"]),
        ("echo >t; mv t f; sync f .", ["f: its content is not synced before it gets its name"]),
        ("mkdir t; :>t/f; mv t d; sync d .", ["d/f: its name is not synced before it gets its name"]),
        (":>t; mv -v t f; sync .", ["f: its thread reports before its name is synced"]),
    ],
)
def test_the_replay_finds_each_missing_sync(root, script, faults):
    replay = replay_of(root)
    subprocess.run([*replay.prefix, "sh", "-ec", script], cwd=root, capture_output=True, check=True)
    assert [f"{path}: {reason}" for path, reason in replay.faults()] == faults
