"""A real member on a disk that fails, is full, stalls or has damaged data.

In all cases the member acknowledges only synced writes. It reports the failure in one line, and exits with a
code other than 0. When the disk works again, all acknowledged writes are there.
"""

import json
import os
import signal
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, final

import grpc
import pytest

from kvorum.base.limits import WAL_SEGMENT_BYTES
from kvorum.proto import rpc_pb2 as pb
from kvorum.server.checks.log_note import update_note
from kvorum.storage.damage import REMEDY
from kvorum.storage.wal.expected import LogEnd
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support import process
from tests.support.client import Client, op_put
from tests.support.database import rewrite
from tests.support.process import Member, Program

pytestmark = pytest.mark.long

FLAGS = ("--snapshot-count=20", "--max-snapshots=1", "--max-wals=1")
SEED = {"KVORUM_FAILPOINT_SEED": "20161121"}
STOPPED = "the disk failed; stopping without acknowledging anything that may not be on it"
REFUSED = "failed to start etcd"
MEBIBYTE = 1 << 20


def limited(*limits: str) -> Program:
    """Return Kvorum with limited resources (``limited.py``)."""
    launcher = str(Path(__file__).with_name("limited.py"))
    return Program("kvorum", (sys.executable, launcher, *limits, "--", *process.kvorum().command))


def fatal_line(member: Member) -> dict[str, Any]:
    """Return the line in which the current run reports why the member ended."""
    (line,) = [record for record in member.log_records() if record["level"] == "fatal"]
    return line


def refusal(member: Member) -> str:
    """Start a member that can't start, and return its output."""
    member.start(wait=False)
    assert member.wait_exit() == 1, member.log_tail()
    line = fatal_line(member)
    assert line["msg"] == REFUSED
    return str(line["error"])


@final
class Acknowledged:
    """Writes until the member fails, and records the acknowledged revisions."""

    def __init__(self) -> None:
        self.revisions: Final[dict[bytes, int]] = {}
        self.failure: grpc.RpcError | None = None

    def write(self, member: Member, count: int, *, filler: int = 0, prefix: bytes = b"k") -> None:
        """Put ``count`` keys. The ``filler`` bytes are written to the log, but not to the database."""
        never = pb.Compare(key=b"never", version=1, target=pb.Compare.VERSION)
        with Client(member.endpoint, wait_for_ready=False) as client:
            for number in range(count):
                key = prefix + b"%d" % number
                try:
                    if filler:
                        done = client.txn([never], [op_put(b"never", bytes(filler))], [op_put(key, key)])
                        self.revisions[key] = done.header.revision
                    else:
                        self.revisions[key] = client.put(key, key).header.revision
                except grpc.RpcError as error:
                    self.failure = error
                    return

    def check(self, member: Member) -> None:
        """Check that all acknowledged writes exist at their revisions."""
        with Client(member.endpoint) as client:
            held = {kv.key: kv.mod_revision for kv in client.range(b"\0", b"\0").kvs}
        assert self.revisions.items() <= held.items()


@pytest.fixture
def member(tmp_path: Path) -> Any:
    made = Member(process.kvorum(), tmp_path / "m.etcd", flags=FLAGS, env=SEED)
    yield made
    made.close()


# --- a disk that fails ------------------------------------------------------------------------------------

# All of them fail after the member has started to serve, within some hundred puts. The exact number depends
# on how the machine schedules puts, snapshots and commits.
STEPS = {
    "wal_before_write": "@20",
    "wal_after_partial_write": "@20",
    "wal_before_fsync": "@20",
    "wal_after_fsync": "@20",
    "ready_after_persist": "@20",
    "apply_before": "@20",
    "apply_after": "@20",
    "snap_before_write": "@2",
    "snap_before_rename": "@2",
    "snap_after_rename": "@2",
    "snap_before_wal_marker": "@2",
    "purge_before_unlink": "@1",
    "purge_after_unlink": "@1",
    "backend_before_commit": "@3",
    "backend_after_commit": "@3",
}
FIRST_STEPS = (
    "wal_before_write",
    "apply_before",
    "snap_before_write",
    "purge_before_unlink",
    "backend_before_commit",
)
"""The first step of each kind. ``make slow`` tests the others."""
CASES = [
    *(pytest.param(step, "eio", marks=() if step in FIRST_STEPS else pytest.mark.slow) for step in STEPS),
    ("wal_before_fsync", "enospc"),
    ("snap_before_rename", "enospc"),
]


@pytest.mark.parametrize(("step", "action"), CASES)
def test_a_disk_that_fails(member: Member, step: str, action: str) -> None:
    acknowledged = Acknowledged()
    member.start(failpoints=f"{step}={action}{STEPS[step]}")
    acknowledged.write(member, 10_000)
    assert acknowledged.failure is not None
    assert member.wait_exit() == 1
    line = fatal_line(member)
    assert line["msg"] == STOPPED
    assert f"(failpoint {step})" in line["error"]
    assert os.strerror({"eio": 5, "enospc": 28}[action]) in line["error"]
    member.start()
    acknowledged.check(member)


CUTS = ("wal_cut_before_rename", "wal_cut_after_rename", "wal_cut_after_dir_fsync")


def test_an_unreadable_record_in_the_database(member: Member) -> None:
    member.start()
    member.stop()
    database = member.data_dir / "member/snap/db"
    rewrite(database, b"lease", bytes(8), b"\xff")
    assert "leasepb.Lease" in refusal(member)
    database.unlink()


@pytest.mark.parametrize("step", CUTS)
def test_a_disk_that_fails_between_segments(member: Member, step: str) -> None:
    acknowledged = Acknowledged()
    member.start(failpoints=f"{step}=enospc")
    acknowledged.write(member, 70, filler=MEBIBYTE)
    assert 50 < len(acknowledged.revisions) < 70
    assert member.wait_exit() == 1
    assert f"(failpoint {step})" in fatal_line(member)["error"]
    member.start()
    acknowledged.check(member)
    acknowledged.write(member, 5, prefix=b"after")
    acknowledged.check(member)


@pytest.mark.parametrize(
    "step",
    ["bootstrap_before_wal", "wal_create_before_rename", "wal_create_after_rename", "wal_before_fsync"],
)
def test_a_disk_that_fails_at_the_first_start(member: Member, step: str) -> None:
    member.start(failpoints=f"{step}=eio", wait=False)
    assert member.wait_exit() == 1
    line = fatal_line(member)
    assert line["msg"] == REFUSED
    assert step in line["error"]
    member.start()
    acknowledged = Acknowledged()
    acknowledged.write(member, 5)
    acknowledged.check(member)


@pytest.mark.parametrize("step", ["backend_before_commit", "backend_before_compact_slice"])
def test_a_disk_that_fails_during_background_work(tmp_path: Path, step: str) -> None:
    """Failures of the member's own background work are reported like those of requests."""
    flags = ("--backend-batch-interval=1h",)  # otherwise a slow start may commit before the compaction does
    member = Member(process.kvorum(), tmp_path / "m.etcd", env=SEED, flags=flags)
    acknowledged = Acknowledged()
    try:
        member.start()
        for _ in range(2):
            acknowledged.write(member, 30)
        member.stop()
        member.start(failpoints=f"{step}=eio")
        with Client(member.endpoint, wait_for_ready=False) as client:
            client.compact(acknowledged.revisions[b"k20"])
            assert member.wait_exit() == 1
        assert fatal_line(member)["msg"] == STOPPED
        member.start()
        acknowledged.check(member)
    finally:
        member.close()


def test_a_disk_that_fails_while_the_member_stops(member: Member) -> None:
    acknowledged = Acknowledged()
    member.start()
    acknowledged.write(member, 3)
    member.stop()
    member.start(failpoints="wal_before_fsync=sleep(1)@8*1;wal_after_fsync=eio@8*1")
    writing = threading.Thread(target=acknowledged.write, args=(member, 50), kwargs={"prefix": b"late"})
    writing.start()
    member.wait_log("failpoint wal_before_fsync: sleep")
    member.signal(signal.SIGTERM)
    assert member.wait_exit() == 1
    writing.join()
    assert fatal_line(member)["msg"] == STOPPED
    member.start()
    acknowledged.check(member)


# --- a disk that is full ----------------------------------------------------------------------------------


def test_the_log_does_not_fit_on_the_disk(tmp_path: Path) -> None:
    said = refusal(Member(limited(f"--file-bytes={MEBIBYTE}"), tmp_path / "m.etcd"))
    assert "File too large" in said
    assert ".wal" in said


def test_the_end_of_a_segment_does_not_fit_on_the_disk(tmp_path: Path) -> None:
    """The operating system refuses the write that would complete the segment."""
    acknowledged = Acknowledged()
    member = Member(limited(f"--file-bytes={WAL_SEGMENT_BYTES}"), tmp_path / "m.etcd").start()
    acknowledged.write(member, 80, filler=MEBIBYTE)
    assert 50 < len(acknowledged.revisions) < 80
    assert member.wait_exit() == 1
    line = fatal_line(member)
    assert line["msg"] == STOPPED
    assert "File too large" in line["error"]
    assert f"{tmp_path}/m.etcd/member/wal/" in line["error"]
    with Member(process.kvorum(), tmp_path / "m.etcd") as again:
        acknowledged.check(again)


def test_the_database_does_not_fit_on_the_disk(tmp_path: Path) -> None:
    """The log has few segments at a time, so the database reaches the limit first."""
    acknowledged = Acknowledged()
    member = Member(limited(f"--file-bytes={WAL_SEGMENT_BYTES + 3 * MEBIBYTE}"), tmp_path / "m.etcd").start()
    with Client(member.endpoint, wait_for_ready=False) as client:
        for number in range(200):
            key = b"%d" % number
            try:
                acknowledged.revisions[key] = client.put(key, bytes(MEBIBYTE)).header.revision
            except grpc.RpcError:
                break
    assert 50 < len(acknowledged.revisions) < 200
    assert member.wait_exit() == 1
    assert "the database failed to commit" in fatal_line(member)["error"]
    with Member(process.kvorum(), tmp_path / "m.etcd") as again:
        acknowledged.check(again)


# --- a disk that stalls -----------------------------------------------------------------------------------


def health(member: Member, query: str) -> dict[str, str]:
    with urllib.request.urlopen(f"{member.url}/health{query}", timeout=10) as answer:
        return dict(json.loads(answer.read()))


def test_a_stalled_disk(member: Member) -> None:
    acknowledged = Acknowledged()
    member.start(failpoints="wal_before_fsync=sleep(2.5)@20*1")
    writing = threading.Thread(target=acknowledged.write, args=(member, 50))
    writing.start()
    member.wait_log("failpoint wal_before_fsync: sleep")
    with Client(member.endpoint) as client:
        assert client.get(b"k0", serializable=True) == b"k0"
        assert health(member, "?serializable=true")["health"] == "true"
        with RawClient(member.client_port) as raw:
            body = prefixed(pb.PutRequest(key=b"impatient").SerializeToString())
            code, _ = raw.status("/etcdserverpb.KV/Put", body, {"grpc-timeout": "100m"})
            assert code == 4
        waiting = len(acknowledged.revisions)  # by now the client has every answer from before the stall
        member.wait_log("slow fdatasync of the Raft log")
        assert len(acknowledged.revisions) == waiting  # nothing is acknowledged before it is synced
    record = json.loads(member.wait_log('"slow fdatasync"'))
    assert record["level"] == "warn"
    assert float(record["took"].removesuffix("s")) >= 2
    writing.join()
    assert acknowledged.failure is None
    acknowledged.check(member)


def test_a_disk_that_stalls_longer_than_the_clients_timeouts(member: Member) -> None:
    acknowledged = Acknowledged()
    member.start(failpoints="wal_before_fsync=sleep(8.5)@20*1")
    acknowledged.write(member, 50)
    refused = acknowledged.failure
    assert isinstance(refused, grpc.Call)
    assert (refused.code(), refused.details()) == (
        grpc.StatusCode.UNAVAILABLE,
        "etcdserver: request timed out",
    )
    acknowledged.write(member, 3, prefix=b"after")  # the disk works again, so these are acknowledged
    acknowledged.check(member)


# --- damaged data -----------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Member:
    """A stopped member with data. Tests use copies of its directory."""
    # The database must not commit the last entries, because tests cut them off the log.
    flags = ["--backend-batch-interval=1h"]
    original = Member(process.kvorum(), tmp_path_factory.mktemp("stopped") / "m.etcd", flags=flags)
    original.start()
    Acknowledged().write(original, 40)
    original.kill()  # the log must end with entries, not with those of a clean stop
    # Nor may its note say that they were synced, which depends on when the last tick came.
    update_note(str(database_of(original)), end=LogEnd(), is_final=False)
    return original


def segment_of(member: Member) -> Path:
    return max((member.data_dir / "member" / "wal").glob("*.wal"))


_ZEROS = bytes(MEBIBYTE)


def end_of(log: bytes) -> int:
    """Return the position after the log's last record, without padding."""
    end = len(log)
    while log.endswith(_ZEROS, 0, end):  # much faster than ``rstrip``
        end -= len(_ZEROS)
    return len(log[:end].rstrip(b"\0"))


Copy = Callable[[], Member]


@pytest.fixture
def copy(stopped: Member, tmp_path: Path) -> Any:
    """Return a function that creates members on copies of the directory, with the same URLs."""
    made: list[Member] = []

    def make() -> Member:
        directory = tmp_path / f"{len(made)}.etcd"
        copy_sparse(stopped.data_dir, directory)
        made.append(Member(process.kvorum(), directory))
        return made[-1]

    yield make
    for member in made:
        member.close()


def copy_sparse(source: Path, target: Path) -> None:
    """Copy a directory. Zeros at the end of a file become a hole."""
    for path in sorted(source.rglob("*")):
        to = target / path.relative_to(source)
        if path.is_dir():
            to.mkdir(mode=0o700, parents=True)
        else:
            data = path.read_bytes()
            to.write_bytes(data[: end_of(data)])
            os.truncate(to, len(data))


def tear(segment: Path, lost_bytes: int) -> None:
    """Leave the last bytes unwritten, as a crash does: the preallocated file keeps its size."""
    data = segment.read_bytes()
    os.truncate(segment, end_of(data) - lost_bytes)
    os.truncate(segment, len(data))


@pytest.mark.parametrize(
    "lost_bytes", [9, 200, *(pytest.param(lost, marks=pytest.mark.slow) for lost in (1, 30))]
)
def test_a_torn_tail_is_repaired(copy: Copy, lost_bytes: int) -> None:
    member = copy()
    segment = segment_of(member)
    data = segment.read_bytes()
    tear(segment, lost_bytes)
    member.start()
    repairs = [record for record in member.log_records() if record["msg"] == "repaired"]
    assert [record["path"] for record in repairs] == [str(segment)]
    assert [record["level"] for record in member.log_records() if "cutting off" in record["msg"]] == ["warn"]
    assert Path(f"{segment}.broken").read_bytes().startswith(data[: end_of(data) - lost_bytes])
    with Client(member.endpoint) as client:
        held = {kv.key for kv in client.range(b"k", b"l").kvs}
        # The database may contain entries that the log has lost, but nothing that was written later.
        assert {b"k%d" % number for number in range(30)} <= held
        client.put(b"k", b"goes on")
    member.restart()
    assert not [record for record in member.log_records() if record["msg"] == "repaired"]


def test_a_failed_repair_is_repeated(copy: Copy) -> None:
    member = copy()
    segment = segment_of(member)
    tear(segment, 1)
    for step in ("wal_repair_before_truncate", "wal_repair_after_truncate"):
        member.start(failpoints=f"{step}=eio", wait=False)
        assert member.wait_exit() == 1
        assert step in fatal_line(member)["error"]
    member.start()


def test_a_byte_flipped_inside_the_log_is_refused(copy: Copy) -> None:
    member = copy()
    segment = segment_of(member)
    data = bytearray(segment.read_bytes())
    at = data.index(b"k20")  # in a record's data, because a changed byte in the padding is harmless
    data[at] ^= 0x10
    segment.write_bytes(data)
    said = refusal(member)
    assert str(segment) in said
    offset = int(said.partition("byte offset ")[2].partition(";")[0])
    assert at - 200 < offset <= at
    assert REMEDY in said
    assert segment.read_bytes() == data  # the file is unchanged


def database_of(member: Member) -> Path:
    return member.data_dir / "member" / "snap" / "db"


def test_a_missing_database_is_rebuilt_from_the_log(copy: Copy) -> None:
    member = copy()
    database_of(member).unlink()
    member.start()
    with Client(member.endpoint) as client:
        assert client.range(b"k", b"l").count == 40


def test_a_missing_database_behind_a_snapshot(tmp_path: Path) -> None:
    member = Member(process.kvorum(), tmp_path / "m.etcd", flags=FLAGS).start()
    Acknowledged().write(member, 60)
    member.stop()
    database = database_of(member)
    database.unlink()
    said = refusal(member)
    assert str(database) in said
    assert "the log begins after the snapshot" in said
    assert REMEDY in said


def test_a_missing_log(copy: Copy) -> None:
    member = copy()
    segment_of(member).unlink()
    said = refusal(member)
    assert str(database_of(member)) in said
    assert REMEDY in said


def test_a_database_from_another_time(copy: Copy) -> None:
    older, newer = copy(), copy()
    newer.start()
    Acknowledged().write(newer, 30, prefix=b"new")
    newer.stop()
    ahead = database_of(newer).read_bytes()
    database_of(newer).write_bytes(database_of(older).read_bytes())
    newer.start()  # the log contains everything that the older database lacks
    with Client(newer.endpoint) as client:
        assert client.range(b"new", b"new~").count == 30
    database_of(older).write_bytes(ahead)
    assert "that were synced are lost" in refusal(older)
    update_note(str(database_of(older)), end=LogEnd(b"as after a crash"))
    said = refusal(older)
    assert "does not belong to the log" in said
    assert "but the log covers" in said


def test_a_database_that_has_applied_another_entry_at_the_same_index(copy: Copy) -> None:
    """An old copy of the log may end with entries that a later leader has replaced."""
    member = copy().start()
    member.stop()
    rewrite(database_of(member), b"meta", b"term", (99).to_bytes(8, "big"))
    assert "in term 99" in refusal(member)


@pytest.mark.parametrize("share", [0.0, 0.3, 0.5])  # more would only cut free pages
def test_a_truncated_database(copy: Copy, share: float) -> None:
    member = copy()
    member.start()
    member.stop()
    database = database_of(member)
    os.truncate(database, 5000 + int(share * (database.stat().st_size - 5000)))
    said = refusal(member)
    assert f"the database {database} is damaged: it is truncated" in said


def test_an_invalid_database(copy: Copy) -> None:
    member = copy()
    database_of(member).write_bytes(b"\xff" * 8192)
    assert str(database_of(member)) in refusal(member)


# --- permissions and locks --------------------------------------------------------------------------------


def test_a_second_process(copy: Copy) -> None:
    member = copy().start()
    second = Member(process.kvorum(), member.data_dir)
    said = refusal(second)
    assert "it is held by another process" in said
    assert f"(pid {member.pid})" in said
    with Client(member.endpoint) as client:
        client.put(b"the first", b"goes on")


def test_directories_are_private(copy: Copy, tmp_path: Path) -> None:
    member = Member(process.kvorum(), tmp_path / "private.etcd", flags=FLAGS).start()
    Acknowledged().write(member, 45)
    member.stop()
    for path in (member.data_dir, *member.data_dir.rglob("*")):
        mode = path.stat().st_mode & 0o777
        assert mode == (0o700 if path.is_dir() else 0o600), path


@pytest.mark.parametrize("name", ["", "member", "member/snap"])
def test_an_unwritable_directory(copy: Copy, name: str) -> None:
    member = copy()
    bound = Member(limited("--bound-root"), member.data_dir)
    place = member.data_dir / name
    place.chmod(0o500)
    said = refusal(bound)
    place.chmod(0o700)
    assert "Permission denied" in said
    assert str(place) in said


def test_a_data_directory_whose_name_is_no_text(copy: Copy, tmp_path: Path) -> None:
    folder = copy().data_dir.rename(tmp_path / os.fsdecode(b"\xff"))
    with Member(process.kvorum(), folder) as member, Client(member.endpoint) as client:
        client.put(b"a", b"1")
    tool = str(Path(sys.executable).with_name("kvorumutl"))
    for words in (["defrag", "--data-dir"], ["verify"]):
        environment = process.clean_environment({"PYTHONIOENCODING": "utf-8:strict"})
        assert subprocess.run([tool, *words, folder], env=environment, check=False).returncode == 0


def test_a_data_directory_that_cannot_be_made(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("not a directory")
    said = refusal(Member(process.kvorum(), tmp_path / "file"))
    assert str(tmp_path / "file") in said
