"""Snapshots sent between stores: interrupted, damaged and installed, and recovery after a crash."""

import asyncio
import errno
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import psutil
import pytest
import uvloop

from kvorum.base.keyset import name_of
from kvorum.base.tables import CLUSTER_TABLE, V2_MEMBERS_KEY
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.types import MSG_SNAP, ConfState, Message, Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from kvorum.server.snapshots.transfer import (
    MAX_OUTGOING_SNAPSHOTS,
    ExportedSnapshot,
    SnapshotSink,
    SnapshotSource,
    TransferError,
)
from kvorum.state.lease import codec
from kvorum.state.lease.lessor import Lessor
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.revision import pack_revision
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.unfinished import UNFINISHED_REVISION
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.pending_install import (
    InterruptedInstallError,
    finish_install,
    received_path,
    remove_orphans,
)
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import Records
from kvorum.telemetry.log_outputs import FdOutput
from kvorum.telemetry.logging import JSON, Logger
from tests.storage.v2.clock import Clock
from tests.support.counting.work import count_lines

pytestmark = pytest.mark.long

open_store = partial(Store.open, clock=time.monotonic, map_bytes=1 << 28, headroom_bytes=1 << 24)
open_aside = partial(open_store, beside_loop=True)
CONF_STATE: Final = ConfState((1, 2, 3), (4,))
OWN: Final = "db"
both_forms = pytest.mark.parametrize("direct", [False, True], ids=["bbolt", "direct"])
ETCDS: Final = "0000000000000007.snap.db"


def received(index: int) -> list[str]:
    """Return the file names of a received database that is not installed yet."""
    name = os.path.basename(received_path("", index))
    return [name, lock_path(name)]


class SnapshotMember:
    """The snapshot parts of a member: a snap directory, a store, a source and a sink."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory: Final = directory
        self.store: Final = open_store(str(directory / OWN))
        self.source: Final = SnapshotSource(self.store, str(directory))
        self.sink: Final = SnapshotSink(
            self.store, str(directory), open_aside, Logger([FdOutput(2)], format=JSON), minimum_ttl=2
        )

    def fill(self, count: int, first_index: int = 10) -> None:
        for number in range(count):
            self.store.applied.index, self.store.applied.term = first_index + number, 3
            with self.store.write() as txn:
                txn.put(b"key-%d" % (number % 50), bytes(number % 3000))
        self.store.applied.conf_state = encode_conf_state(CONF_STATE)

    def others(self) -> list[str]:
        """Return the files in the directory besides the database."""
        return sorted({path.name for path in self.directory.iterdir()} - {OWN, OWN + "-lock"})

    def close(self) -> None:
        self.sink.close()
        self.store.close()


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Callable[[], SnapshotMember]]:
    made: list[SnapshotMember] = []

    def make() -> SnapshotMember:
        made.append(SnapshotMember(tmp_path / f"member{len(made)}"))
        return made[-1]

    yield make
    for member in made:
        member.close()


def run(test: Coroutine[Any, Any, None]) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(60):
            await test

    asyncio.run(bounded())


def message_of(outgoing: ExportedSnapshot) -> Message:
    return Message(MSG_SNAP, to=2, from_=1, term=3, snapshot=outgoing.snapshot)


async def content_of(outgoing: ExportedSnapshot) -> bytes:
    return b"".join([piece async for piece in outgoing.pieces()])


async def pieces_of(content: bytes, size: int = 10_000, cut: bool = False) -> AsyncIterator[bytes]:
    for at in range(0, len(content), size):
        yield content[at : at + size]
        await asyncio.sleep(0)
    if cut:
        raise ConnectionError("the rest did not come")


async def sent(member: SnapshotMember, direct: bool = False) -> tuple[Message, bytes]:
    outgoing = await member.source.open_for_member(direct=direct)
    content = await content_of(outgoing)
    outgoing.close()
    return message_of(outgoing), content


def test_an_export_of_small_records_needs_more_room_than_the_database(
    members: Callable[[], SnapshotMember], monkeypatch: pytest.MonkeyPatch
) -> None:
    member = members()
    member.fill(1)
    with member.store.write() as txn:
        for _ in range(30_000):
            txn.put(b"k", b"")

    async def test() -> None:
        _, content = await sent(member)
        usage = shutil.disk_usage(member.directory)
        # A small copy needs room for itself, and as much for other writes.
        monkeypatch.setattr(
            shutil, "disk_usage", lambda _: usage._replace(used=usage.total, free=len(content) * 18 // 10)
        )
        with pytest.raises(OSError, match="a copy needs"):
            await sent(member)

    run(test())


@pytest.mark.interpreted
def test_very_many_leases_are_installed_in_a_moment(members: Callable[[], SnapshotMember]) -> None:
    theirs, own = members(), members()
    table = theirs.store.table(b"lease")
    for lease_id in range(1, 5001):
        table.put(name_of(lease_id), codec.encode(lease_id, 1, 0))
    with theirs.store.write() as txn:
        txn.put(b"key", b"", 7)
    theirs.fill(1)
    lessor = Lessor(own.store.table(b"lease"), minimum_ttl=2)
    lessor.grant(5001, 60, 0.0)

    async def test() -> None:
        message, content = await sent(theirs)
        await own.sink.receive(message, pieces_of(content, size=1 << 20))
        index = message.snapshot.metadata.index
        assert count_lines(lambda: lessor.restore(own.sink.install(index).leases)) < 2500

    run(test())
    assert (len(lessor), lessor.keys(7)) == (5000, [b"key"])
    assert lessor.expiries([7]) == [(0.0, 7)]
    lessor.promote(0.0, 0.0)
    assert lessor.expiries([7])[0][0] >= 2.0
    lessor.check_invariants()


@pytest.mark.interpreted
def test_the_v2_tree_is_loaded_before_it_is_installed(members: Callable[[], SnapshotMember]) -> None:
    theirs, own = members(), members()
    V2Store(theirs.store, Clock()).set("/1" + "/d" * 300, value="sent", expires=Clock().now + 5 * 10**9)
    theirs.fill(1)
    tree = V2Store(own.store, Clock())
    tree.set("/1/own")
    calls: list[str] = []

    async def test() -> None:
        message, content = await sent(theirs)
        await own.sink.receive(message, pieces_of(content))
        sys.setprofile(lambda frame, _event, _argument: calls.append(frame.f_code.co_name))
        try:
            tree.reload(own.store, own.sink.install(10).v2_tree)
        finally:
            sys.setprofile(None)

    run(test())
    assert "reload" in calls
    assert "_unpack_node" not in calls
    assert (tree.peek("/1" + "/d" * 300), tree.peek("/1/own")) == ("sent", None)
    assert tree.hub.history.events[-1].node.ttl == 5
    tree.set("/1/later")
    tree.check_invariants()


def test_an_outgoing_snapshot_is_consistent_and_leaves_no_files(
    members: Callable[[], SnapshotMember], tmp_path: Path
) -> None:
    member = members()
    member.fill(300)

    async def test() -> None:
        outgoing = await member.source.open()
        metadata = SnapshotMetadata(CONF_STATE, 309, 3)
        assert outgoing.snapshot.metadata == metadata
        member.fill(10, 310)
        content = await content_of(outgoing)
        assert len(content) == outgoing.size
        assert member.others() == []
        outgoing.close()
        outgoing.close()
        (tmp_path / "db").write_bytes(content)
        with BboltReader(str(tmp_path / "db")) as reader:
            assert sum(1 for _ in reader.records(b"key")) == 300
            assert reader.size_bytes == outgoing.size

    run(test())


def test_a_snapshot_for_a_client_has_no_v2_tree(members: Callable[[], SnapshotMember]) -> None:
    member = members()
    member.fill(1)

    async def test() -> None:
        outgoing = await member.source.open()
        outgoing.close()
        assert outgoing.snapshot.data == b""

    run(test())


@both_forms
def test_a_snapshot_is_transferred_and_installed(members: Callable[[], SnapshotMember], direct: bool) -> None:
    leader, follower = members(), members()
    leader.fill(2000)
    follower.fill(5)
    table = follower.store.table(b"lease")

    async def test() -> None:
        message, content = await sent(leader, direct)
        await follower.sink.receive(message, pieces_of(content), direct=direct)
        assert follower.others() == received(2009)
        # The store changes only after Raft has accepted the snapshot.
        assert follower.store.revision == 6
        follower.sink.install(2009)
        assert follower.store.hash_kv() == leader.store.hash_kv()
        assert (follower.store.applied.index, follower.store.applied.term) == (2009, 3)
        assert follower.store.applied.conf_state == leader.store.applied.conf_state
        assert follower.others() == []
        assert list(table.iterate()) == []
        follower.fill(3, 2010)
        follower.store.commit()
        # and back again
        message, content = await sent(follower, direct)
        await leader.sink.receive(message, pieces_of(content), direct=direct)
        leader.sink.install(2012)
        assert leader.store.hash_kv() == follower.store.hash_kv()
        leader.store.check_invariants()

    run(test())


@pytest.mark.parametrize(
    ("sent_up_to", "kept_up_to", "value"),
    [(None, None, "own"), (None, 50, "own"), (5, 50, "own"), (90, 50, "sent")],
    ids=["etcd", "etcd again", "older", "newer"],
)
@both_forms
def test_without_a_complete_v2_tree_the_newer_one_is_kept(
    members: Callable[[], SnapshotMember],
    direct: bool,
    sent_up_to: int | None,
    kept_up_to: int | None,
    value: str,
) -> None:
    """The database records up to which log index the tree has all writes. ``None`` means: up to its own."""
    leader, follower = members(), members()
    for member, up_to, written in ((leader, sent_up_to, "sent"), (follower, kept_up_to, "own")):
        member.fill(100 if member is leader else 30)
        V2Store(member.store, time.time_ns).set("/1/key", value=written)
        Records(member.store).put_lacks_after(up_to)

    async def test() -> None:
        message, content = await sent(leader, direct)
        await follower.sink.receive(message, pieces_of(content), direct=direct, keep_v2=True)
        follower.sink.install(109)
        tree = V2Store(follower.store, time.time_ns)
        assert tree.peek("/1/key") == value
        assert tree.lacks_after == (sent_up_to if value == "sent" else kept_up_to or 39)

    run(test())


def test_the_v2_tree_is_kept_from_a_database_that_is_replaced_meanwhile(
    members: Callable[[], SnapshotMember],
) -> None:
    """Here an older snapshot replaces the database. A defragmentation does the same."""
    leader, follower = members(), members()
    leader.fill(20)
    V2Store(leader.store, time.time_ns).set("/1/key", value="older")

    async def test() -> None:
        older, content = await sent(leader)
        await follower.sink.receive(older, pieces_of(content))
        V2Store(leader.store, time.time_ns).set("/1/key", value="incomplete")
        leader.fill(1, 30)
        message, content = await sent(leader)
        receiving = asyncio.create_task(follower.sink.receive(message, pieces_of(content), keep_v2=True))
        while not follower.sink._turn.locked():  # noqa: ASYNC110 - in every turn, until the conversion starts
            await asyncio.sleep(0)
        follower.sink.install(29)
        await receiving
        follower.sink.install(30)
        assert V2Store(follower.store, time.time_ns).peek("/1/key") == "older"
        assert not follower.store.backend.restarted_readers

    run(test())


def test_interrupted_and_damaged_transfers_leave_no_files(members: Callable[[], SnapshotMember]) -> None:
    leader, follower = members(), members()
    leader.fill(200)

    async def test() -> None:
        message, content = await sent(leader)
        with pytest.raises(ConnectionError):
            await follower.sink.receive(message, pieces_of(content[:100_000], cut=True))
        assert follower.others() == []
        for broken in (content[:-4096], b"", content.replace(b"\x0a\x05key-1", b"\xff\x05key-1")):
            assert broken != content
            with pytest.raises(TransferError, match="received snapshot is invalid"):
                await follower.sink.receive(message, pieces_of(broken))
            assert follower.others() == []
        # A complete transfer then succeeds.
        await follower.sink.receive(message, pieces_of(content))
        follower.sink.install(209)
        assert follower.store.hash_kv() == leader.store.hash_kv()

    run(test())


def test_both_forms_give_the_same_database(members: Callable[[], SnapshotMember]) -> None:
    leader, followers = members(), [members(), members()]
    leader.fill(100)
    V2Store(leader.store, time.time_ns).set("/1/key", value="sent")
    leader.store.table(b"lease").put(name_of(7), codec.encode(7, 60, 0))
    leader.store.table(CLUSTER_TABLE).put(V2_MEMBERS_KEY, b"[1]")
    leader.store.table(CLUSTER_TABLE).put(b"clusterVersion", b"3.6.0")
    leader.store.compact(50)
    with leader.store.write() as txn:  # a part of an unfinished revision must not arrive
        txn.put(b"unfinished", b"")
    leader.store.table(b"meta").put(UNFINISHED_REVISION, pack_revision(leader.store.revision, 0))

    async def test() -> None:
        for follower, direct in zip(followers, (False, True), strict=True):
            message, content = await sent(leader, direct)
            await follower.sink.receive(message, pieces_of(content), direct=direct)
            follower.sink.install(109)

    run(test())
    converted, streamed = (
        {name: list(one.store.table(name).iterate()) for name in one.store.backend.table_names()}
        for one in followers
    )
    assert streamed == converted
    assert len(streamed[b"key"]) == 100


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_damaged_stream_is_refused(members: Callable[[], SnapshotMember], run_loop: Any) -> None:
    """The database is larger than the pipes, so each process has to wait for the other side."""
    leader, follower = members(), members()
    leader.fill(4000)

    async def test() -> None:
        message, content = await sent(leader, direct=True)
        with pytest.raises(ConnectionError):
            await follower.sink.receive(message, pieces_of(content[:3_000_000], cut=True), direct=True)
        assert follower.others() == []
        changed = content[:500_000] + bytes([content[500_000] ^ 1]) + content[500_001:]
        for broken, reason in ((changed, "wrong checksum"), (content[:-1], "incomplete")):
            with pytest.raises(TransferError, match=reason):
                await follower.sink.receive(message, pieces_of(broken), direct=True)
            assert follower.others() == []
            assert not follower.sink.has(4009)
        await follower.sink.receive(message, pieces_of(content), direct=True)
        follower.sink.install(4009)
        assert follower.store.hash_kv() == leader.store.hash_kv()

        unread = await leader.source.open_for_member(direct=True)
        await anext(unread.pieces())
        (exporting,) = exports("export_records")
        unread.close()
        while exporting.is_running():  # noqa: ASYNC110 - the process has no event
            await asyncio.sleep(0.01)
        await asyncio.gather(*leader.source._ending)  # the loop may not have seen the exit yet

    run_loop(asyncio.wait_for(test(), 60))


def test_a_stream_that_does_not_fit_on_the_disk_leaves_no_files(
    members: Callable[[], SnapshotMember],
) -> None:
    leader, follower = members(), members()
    leader.fill(200)

    async def with_little_room(content: bytes) -> AsyncIterator[bytes]:
        (importing,) = exports("import_records")
        importing.rlimit(psutil.RLIMIT_FSIZE, (20_000, 20_000))
        yield content

    async def test() -> None:
        message, content = await sent(leader, direct=True)
        with pytest.raises(TransferError, match="cannot write the database"):
            await follower.sink.receive(message, with_little_room(content), direct=True)
        assert follower.others() == []

    run(test())


def test_a_stream_begins_again_if_the_database_is_replaced(members: Callable[[], SnapshotMember]) -> None:
    leader, follower = members(), members()
    leader.fill(20)

    async def test() -> None:
        message, content = await sent(leader, direct=True)
        await follower.sink.receive(message, pieces_of(content), direct=True)
        sending = asyncio.create_task(sent(follower, direct=True))
        await asyncio.sleep(0)
        follower.sink.install(29)
        assert (await sending)[0].snapshot.metadata.index == 29
        assert not follower.store.backend.restarted_readers

    run(test())


@pytest.mark.parametrize(
    ("table", "key", "value"),
    [
        (b"members", b"7", b"{"),
        (b"members", b"7", b'{"id": 7, "peerURLs": ["?"]}'),
        (b"members", b"7", b'{"id": 7}'),
        (b"members_removed", b"x", b"removed"),
        (b"cluster", b"downgrade", b"7"),
        (b"cluster", b"downgrade", b'{"target-version": "x", "enabled": true}'),
        (b"cluster", b"clusterVersion", b"99.0.0"),
        (b"alarm", b"\xff", b""),
        (b"lease", bytes(8), b"\xff"),
        (b"authUsers", b"root", b"\xff"),
        (b"authRoles", b"root", b"\xff"),
    ],
)
def test_a_database_with_an_invalid_record_is_rejected(
    members: Callable[[], SnapshotMember], table: bytes, key: bytes, value: bytes
) -> None:
    """If it were installed, the member would fail at every start."""
    leader, follower = members(), members()
    leader.fill(20)
    leader.store.table(table).put(key, value)

    async def test() -> None:
        message, content = await sent(leader)
        with pytest.raises(TransferError, match="has records that cannot be read"):
            await follower.sink.receive(message, pieces_of(content))
        assert follower.others() == []

    run(test())


@pytest.mark.parametrize("step", ["received_before_rename", "received_after_rename"])
@both_forms
def test_a_disk_failure_leaves_no_files(
    members: Callable[[], SnapshotMember], direct: bool, request: pytest.FixtureRequest, step: str
) -> None:
    leader, follower = members(), members()
    leader.fill(20)
    request.addfinalizer(lambda: failpoint.configure(""))

    async def test() -> None:
        message, content = await sent(leader, direct)
        failpoint.configure(f"{step}=enospc")
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            await follower.sink.receive(message, pieces_of(content), direct=direct)
        assert follower.others() == []
        failpoint.configure("")
        await follower.sink.receive(message, pieces_of(content), direct=direct)
        follower.sink.install(29)
        assert follower.store.hash_kv() == leader.store.hash_kv()

    run(test())


def test_a_failed_conversion_names_a_lack_of_space(
    members: Callable[[], SnapshotMember], monkeypatch: pytest.MonkeyPatch
) -> None:
    """LMDB reports a full disk as an I/O error."""
    leader, follower = members(), members()
    leader.fill(20)

    async def test() -> None:
        message, content = await sent(leader)
        usage = shutil.disk_usage(follower.directory)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(used=usage.total, free=1000))
        with pytest.raises(TransferError, match=r"the disk has only 1\.0 kB left"):
            await follower.sink.receive(message, pieces_of(content[:-5000]))

    run(test())


def test_a_database_ahead_of_its_message_is_rejected(members: Callable[[], SnapshotMember]) -> None:
    leader, follower = members(), members()
    leader.fill(20)

    async def test() -> None:
        _, content = await sent(leader)
        message = Message(MSG_SNAP, snapshot=Snapshot(metadata=SnapshotMetadata(CONF_STATE, 28, 3)))
        with pytest.raises(TransferError, match="is at index 29, its message at 28"):
            await follower.sink.receive(message, pieces_of(content))
        assert follower.others() == []

    run(test())


@pytest.mark.slow
def test_concurrent_and_pending_transfers_are_limited(members: Callable[[], SnapshotMember]) -> None:
    leader, follower = members(), members()
    leader.fill(20)

    async def test() -> None:
        message, content = await sent(leader)
        gate = asyncio.Event()

        async def held() -> AsyncIterator[bytes]:
            yield content[:1000]
            await gate.wait()
            yield content[1000:]

        first = asyncio.ensure_future(follower.sink.receive(message, held()))
        await asyncio.sleep(0)
        with pytest.raises(TransferError, match="at index 29 is being received already"):
            await follower.sink.receive(message, pieces_of(content))
        gate.set()
        await first
        await follower.sink.receive(message, pieces_of(content))  # ignored: it exists already
        leader.fill(1, 30)
        later, later_content = await sent(leader)
        await follower.sink.receive(later, pieces_of(later_content))
        leader.fill(1, 31)
        last, last_content = await sent(leader)
        with pytest.raises(TransferError, match="too many received snapshots"):
            await follower.sink.receive(last, pieces_of(last_content))
        # Installing the newer one removes the older one.
        follower.sink.install(30)
        await follower.sink.receive(last, pieces_of(last_content))
        assert follower.others() == received(31)
        with pytest.raises(BackendError, match="no database was received for the snapshot at index 29"):
            follower.sink.install(29)
        follower.sink.install(31)
        assert follower.store.hash_kv() == leader.store.hash_kv()

    run(test())


def test_a_received_snapshot_older_than_the_log_is_removed(
    members: Callable[[], SnapshotMember], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.server.snapshots.transfer.PREPARED_SNAPSHOT_CHECK_SECONDS", 0.01)
    leader, follower = members(), members()
    leader.fill(20)

    async def test() -> None:
        message, content = await sent(leader)
        await follower.sink.receive(message, pieces_of(content))
        assert follower.others() == received(29)
        follower.store.applied.index = 29  # the entries arrived through the log instead
        waiting = follower.others()
        while waiting:
            await asyncio.sleep(0.01)
            waiting = follower.others()

    run(test())


@pytest.mark.slow
def test_outgoing_snapshots_are_limited(members: Callable[[], SnapshotMember]) -> None:
    member = members()
    member.fill(3)

    async def test() -> None:
        several = [await member.source.open() for _ in range(MAX_OUTGOING_SNAPSHOTS)]
        with pytest.raises(TransferError, match="too many snapshots are being sent"):
            await member.source.open()
        (await member.source.open_for_member()).close()  # clients cannot keep a member from catching up
        several.pop().close()
        several.append(await member.source.open())
        for outgoing in several:
            outgoing.close()

    run(test())


def test_a_cancelled_export_leaves_no_process_and_no_reader(members: Callable[[], SnapshotMember]) -> None:
    member = members()
    member.fill(1000)

    async def test() -> None:
        others, started = set(psutil.Process().children()), set()
        opening = asyncio.ensure_future(member.source.open_with_v2())
        while not started:
            await asyncio.sleep(0)
            started = set(psutil.Process().children()) - others  # it may have ended already
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening
        assert not any(child.is_running() for child in started)
        (await member.source.open()).close()

    run(test())


def exports(module: str) -> list[psutil.Process]:
    """Return the processes that this process has started with a module."""
    found = []
    for child in psutil.Process().children():
        with suppress(psutil.NoSuchProcess):  # which includes a zombie
            if f"kvorum.storage.snapshot.{module}" in child.cmdline():
                found.append(child)
    return found


CHILD: Final = """
import time
from kvorum.runtime.helpers.child import end_with_member
end_with_member()
print("is there", flush=True)
time.sleep(600)
"""
MEMBER: Final = """
import subprocess, sys, time
child = subprocess.Popen([sys.executable, "-c", sys.argv[1]], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
child.stdout.readline()
print(child.pid, flush=True)
time.sleep(600)
"""


def test_an_export_ends_with_its_member(tmp_path: Path) -> None:
    """If the member is killed, the pipe to the process beside it closes, and that process exits."""
    member = subprocess.Popen([sys.executable, "-c", MEMBER, CHILD], stdout=subprocess.PIPE)
    assert member.stdout is not None
    child = psutil.Process(int(member.stdout.readline()))
    member.kill()
    member.wait()
    member.stdout.close()
    child.wait(timeout=20)


# --- crashes ------------------------------------------------------------------------------------------------


class Crashed:
    """The files after a crash: a database at index 5, and a received one at index 29."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory: Final = directory
        self.database: Final = directory / OWN
        self.received: Final = Path(received_path(str(directory), 29))
        self.make(self.database, 5)
        self.make(self.received, 29)

    def make(self, path: Path, index: int) -> None:
        store = open_store(str(path))
        store.applied.index = index
        with store.write() as txn:
            txn.put(b"index", b"%d" % index)
        store.close()

    def recover(self, snapshot_index: int) -> bool:
        return finish_install(str(self.directory), str(self.database), snapshot_index)

    def index(self) -> int:
        store = open_store(str(self.database))
        try:
            store.check_invariants()
            return store.applied.index
        finally:
            store.close()

    def names(self) -> list[str]:
        return sorted(os.listdir(self.directory))


@pytest.fixture
def crashed(tmp_path: Path) -> Crashed:
    return Crashed(tmp_path / "snap")


def test_a_received_database_without_a_marker_is_removed(crashed: Crashed) -> None:
    (crashed.directory / "tmpabc").mkdir()
    (crashed.directory / "tmpabc" / "db").write_bytes(b"half")
    (crashed.directory / "0000000000000003-000000000000001d.snap").write_bytes(b"")
    assert not crashed.recover(0)
    assert crashed.names() == ["0000000000000003-000000000000001d.snap", OWN]
    assert crashed.index() == 5


def test_a_received_database_with_a_marker_is_installed(crashed: Crashed) -> None:
    assert crashed.recover(29)
    assert crashed.names() == [OWN]
    assert crashed.index() == 29
    assert not crashed.recover(29)
    assert crashed.index() == 29


def test_a_crash_between_the_two_renames(crashed: Crashed) -> None:
    os.rename(crashed.received, crashed.database)
    assert OWN + "-lock" in crashed.names()
    assert not crashed.recover(29)
    assert crashed.names() == [OWN]
    assert crashed.index() == 29


def test_a_member_without_a_database_installs_the_received_one(crashed: Crashed) -> None:
    crashed.database.unlink()
    assert crashed.recover(29)
    assert crashed.index() == 29


def test_a_missing_received_database_is_reported_with_a_remedy(crashed: Crashed) -> None:
    crashed.received.unlink()
    with pytest.raises(
        InterruptedInstallError, match=r"begins after the snapshot at index 29.*\.snap\.lmdb is not there"
    ):
        crashed.recover(29)
    assert crashed.index() == 5


def test_a_received_database_with_a_wrong_name_is_rejected(crashed: Crashed) -> None:
    os.rename(crashed.received, received_path(str(crashed.directory), 31))
    with pytest.raises(InterruptedInstallError, match="is at index 29, not at 31"):
        crashed.recover(31)
    assert crashed.index() == 5


def test_only_received_databases_are_removed(crashed: Crashed) -> None:
    kept = ["0000000000000003-000000000000001d.snap", "0000000000000003-000000000000001d.snap.broken"]
    for name in kept:
        (crashed.directory / name).write_bytes(b"")
    (crashed.directory / ETCDS).write_bytes(b"etcd's")
    gone = remove_orphans(str(crashed.directory))
    assert gone == [ETCDS, crashed.received.name, lock_path(crashed.received.name)]
    assert crashed.names() == [*kept, OWN, OWN + "-lock"]


STEPS: Final = ("install_before_rename", "install_between_renames", "install_after_rename")


@pytest.mark.parametrize("step", STEPS)
def test_a_member_killed_at_any_step_of_the_installation_recovers(crashed: Crashed, step: str) -> None:
    program = (
        "import sys, time\n"
        "from kvorum.storage.mvcc.maintenance.install import prepare\n"
        "from kvorum.storage.mvcc.store import Store\n"
        "open_store = lambda path: Store.open(path, clock=time.monotonic)\n"
        "store = open_store(sys.argv[1])\n"
        "store.install(prepare(open_store, sys.argv[2]))\n"
    )
    environment = {**os.environ, "KVORUM_FAILPOINTS": f"{step}=kill"}
    command = [sys.executable, "-c", program, str(crashed.database), str(crashed.received)]
    assert subprocess.run(command, env=environment, check=False).returncode == -signal.SIGKILL
    crashed.recover(29)
    assert crashed.names() == [OWN]
    assert crashed.index() == 29
