"""Defragment: the file shrinks while clients are served, and a crash at any step leaves a whole database."""

import asyncio
import json
import os
import shutil
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum import embed
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.grpc_health_v1_pb2 import HealthCheckResponse
from kvorum.storage.mvcc.maintenance.defragment import Change, DatabaseCopy
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client, op_put
from tests.support.clients.workload import many
from tests.support.inside import running_inside
from tests.support.process import Member

pytestmark = pytest.mark.long

KEYS: Final = 20_000
ENDLESS_COPY: Final = """
import os, sys

if "kvorum.storage.snapshot.compact_copy" in sys.orig_argv:
    os.read(0, 1)  # until the member ends
    os._exit(1)
"""
"""A ``sitecustomize`` module that keeps the process that copies the database from finishing."""


def defragment(client: Client) -> None:
    client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)


def save(client: Client) -> int:
    """Download a snapshot. Returns its size."""
    method = "etcdserverpb.Maintenance/Snapshot"
    return sum(len(part.blob) for part in client.stream(method, pb.SnapshotRequest(), pb.SnapshotResponse))


def hash_kv(client: Client) -> int:
    return client.call("etcdserverpb.Maintenance/HashKV", pb.HashKVRequest(), pb.HashKVResponse).hash


def fill_and_compact(member: Member, client: Client) -> None:
    many(member, KEYS)
    client.delete(b"\0", b"\0")
    client.compact(client.put(b"kept", b"1").header.revision, physical=True)


@pytest.mark.slow
def test_the_file_shrinks_while_clients_write(kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client, Client(kvorum.endpoint) as other:
        fill_and_compact(kvorum, client)
        compacted = json.loads(kvorum.wait_log("finished scheduled compaction"))
        assert compacted["compact-revision"] == client.status().header.revision
        assert compacted["number-of-keys-compacted"] == 2 * KEYS
        before = client.status().dbSize
        with ThreadPoolExecutor() as pool:
            defragmenting = pool.submit(defragment, client)
            written = 0
            while not written or not defragmenting.done():
                other.put(b"meanwhile/%d" % written, b"x")
                written += 1
            defragmenting.result()
        assert client.status().dbSize < before / 4
        assert client.range(b"meanwhile/", b"meanwhile0", count_only=True).count == written
        hashed = hash_kv(client)
        kvorum.kill()
        kvorum.start()
        assert hash_kv(client) == hashed
    directory = kvorum.data_dir / "member" / "snap"
    assert not [path for path in directory.iterdir() if path.name.startswith("tmp")]


@pytest.mark.parametrize(
    "step",
    ["defragBeforeCopy", "defragBeforeRename", "install_before_rename", "install_between_renames"],
)
def test_a_crash(start_member: StartMember, step: str) -> None:
    member = start_member(process.kvorum(), failpoints=f"{step}=kill")
    with Client(member.endpoint) as client:
        for number in range(50):
            client.put(b"%d" % number, b"x")
        hashed = hash_kv(client)
        with pytest.raises(grpc.RpcError):
            defragment(client)
        member.wait_exit()
        member.start()
        assert hash_kv(client) == hashed
        defragment(client)
        assert hash_kv(client) == hashed


def test_the_disk_is_full(start_member: StartMember, tmp_path: Path) -> None:
    member = start_member(process.kvorum(), failpoints="defragBeforeCopy=enospc*1")
    with Client(member.endpoint) as client:
        client.put(b"a", b"b")
        with pytest.raises(grpc.RpcError, match="No space left on device"):
            defragment(client)
        client.put(b"a", b"c")
        defragment(client)
        assert client.get(b"a") == b"c"


def test_no_copy_may_fill_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The member's own next write would fail, which ends it."""
    usage = shutil.disk_usage(tmp_path)
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        client.put(b"a", bytes(1_000_000))
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(used=usage.total, free=1_500_000))
        with pytest.raises(grpc.RpcError, match="No space left on device"):
            defragment(client)
        with pytest.raises(grpc.RpcError, match="No space left on device"):
            save(client)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(used=usage.total, free=4_000_000))
        defragment(client)
        assert save(client) > 1_000_000


def test_two_copies_at_once_need_room_for_both(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = shutil.disk_usage(tmp_path)
    is_copying, may_end = threading.Event(), threading.Event()
    commit = DatabaseCopy.commit

    def slow_commit(copy: DatabaseCopy) -> None:
        is_copying.set()
        assert may_end.wait(30)
        commit(copy)

    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        client.put(b"a", bytes(1_000_000))
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(used=usage.total, free=2_600_000))
        monkeypatch.setattr(DatabaseCopy, "commit", slow_commit)
        with ThreadPoolExecutor() as pool:
            defragmenting = pool.submit(defragment, client)
            assert is_copying.wait(30)
            try:
                with pytest.raises(grpc.RpcError, match="No space left on device"):
                    save(client)
            finally:
                may_end.set()
            defragmenting.result()
        assert save(client) > 1_000_000


@pytest.mark.slow
def test_at_the_start_of_a_member_that_stopped_during_a_compaction() -> None:
    """It has no peers yet, so no log entry can make the compaction continue."""
    flags = {"bootstrap-defrag-threshold-megabytes": 1, "compaction-batch-limit": 1}
    with embed.Cluster(3, {**flags, "compaction-sleep-interval": "20ms"}) as cluster:
        member = next(member for member in cluster.members if member is not cluster.leader())
        with Client(member.endpoint.removeprefix("http://")) as client:
            for _ in range(3):
                revision = client.put(b"large", bytes(1_000_000)).header.revision
            client.compact(revision, physical=True)
            for _ in range(100):
                revision = client.put(b"small", b"").header.revision
            client.compact(revision)
        member.stop()
        member.start()


@pytest.mark.slow
@pytest.mark.parametrize("failpoints", ["", "backend_before_compact_slice=enospc"])
def test_at_the_start_a_compaction_makes_no_pauses_and_may_fail(
    start_member: StartMember, failpoints: str
) -> None:
    member = start_member(process.kvorum())
    with Client(member.endpoint) as client:
        fill_and_compact(member, client)
        member.flags = ("--compaction-batch-limit=1", "--compaction-sleep-interval=1h")
        member.restart()
        for _ in range(10):
            revision = client.put(b"kept", b"2").header.revision
        client.compact(revision)
    member.stop()
    member.flags = (*member.flags, "--bootstrap-defrag-threshold-megabytes=1")
    member.start(failpoints=failpoints, wait=not failpoints)
    if failpoints:
        assert member.wait_exit() == 1


@pytest.mark.slow
def test_leases_do_not_expire_during_the_start(start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=["--bootstrap-defrag-threshold-megabytes=2"])
    with Client(member.endpoint) as client:
        fill_and_compact(member, client)
    member.restart()
    messages = [record["msg"] for record in member.log_records()]
    after = messages[messages.index("finished defragmenting directory") :]
    assert any("became leader" in message for message in after)


@pytest.mark.slow
def test_at_the_start(start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=["--bootstrap-defrag-threshold-megabytes=2"])
    with Client(member.endpoint) as client:
        fill_and_compact(member, client)
        before = client.status().dbSize
        member.restart()
        assert client.status().dbSize < before / 4
        assert client.get(b"kept") == b"1"
    member.restart()
    assert any(record["msg"] == "Skipping defragmentation" for record in member.log_records())


@pytest.mark.parametrize(("count", "value"), [(5000, b"x"), (100, bytes(500_000))])
def test_many_changes_during_the_last_sync_do_not_block_the_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, value: bytes
) -> None:
    """The loop writes only a few changes. For more, the thread begins another round."""
    written_by_loop: list[Change] = []
    commit, write_changes = DatabaseCopy.commit, DatabaseCopy.write
    with running_inside(tmp_path / "member") as inside:
        store = inside.node.store

        def write() -> None:
            with store.write() as txn:
                for number in range(count):
                    txn.put(b"%d" % number, value, 0)

        def on_loop() -> bool:
            return not threading.current_thread().name.startswith("kvorum-defragment")

        def slow_commit(copy: DatabaseCopy) -> None:
            commit(copy)
            if not on_loop() and store.revision == 1:
                inside.call(write)

        def counted_write(copy: DatabaseCopy, changes: Sequence[Change]) -> None:
            write_changes(copy, changes)
            if on_loop():
                written_by_loop.extend(changes)

        monkeypatch.setattr(DatabaseCopy, "commit", slow_commit)
        monkeypatch.setattr(DatabaseCopy, "write", counted_write)
        inside.run(inside.node.background_jobs.defragmenter.run())
        assert inside.call(store.backend.count_records) == count
    assert len(written_by_loop) < 500
    assert sum(len(content or b"") for _, _, content in written_by_loop) < 8_000_000


def test_the_member_stops_meanwhile(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(ENDLESS_COPY)
    env = {"PYTHONPATH": os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))}
    with Member(process.kvorum(), tmp_path / "data", env=env) as member, Client(member.endpoint) as client:

        def refused() -> None:
            with pytest.raises(grpc.RpcError):
                defragment(client)

        call = threading.Thread(target=refused)
        call.start()
        member.wait_log('"msg":"defragmenting"')
        member.stop()
        call.join()
    assert not [record for record in member.log_records() if record["level"] == "error"]


def test_clients_can_use_other_members_meanwhile(start_member: StartMember) -> None:
    """The feature gate makes the member report that it does not serve, until the work has ended."""
    member = start_member(process.kvorum(), flags=("--feature-gates=StopGRPCServiceOnDefrag=true",))
    with grpc.insecure_channel(member.endpoint) as channel, Client(member.endpoint) as client:
        watch = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=20)
        statuses = (HealthCheckResponse.FromString(answer).status for answer in watch)
        assert next(statuses) == HealthCheckResponse.SERVING
        defragment(client)
        assert next(statuses) == HealthCheckResponse.NOT_SERVING
        assert next(statuses) == HealthCheckResponse.SERVING
        watch.cancel()


def test_a_member_in_a_program_leaves_no_defragmentation_behind(tmp_path: Path) -> None:
    async def run() -> None:
        async with embed.LoopMember(data_dir=tmp_path) as member:
            assert member._member is not None
            defragmenter = member._member.running.node.background_jobs.defragmenter
            waiting = asyncio.create_task(defragmenter.run())
            while not copies():  # noqa: ASYNC110 - in every turn
                await asyncio.sleep(0)
            waiting.cancel()  # as a client that has given up
        assert not defragmenter.is_running
        assert not copies()

    def copies() -> list[Path]:
        return list((tmp_path / "member" / "snap").glob(f"{TEMPORARY_PREFIX}*"))

    asyncio.run(run())


@pytest.mark.slow
@pytest.mark.parametrize("batches", [0, 2000])
def test_a_series_of_calls_lets_backups_and_hashes_finish(batches: int, start_member: StartMember) -> None:
    """Each defragmentation replaces the database, so that a hash or a starting export begins again."""
    member = start_member(process.kvorum())
    done = threading.Event()

    def repeat() -> None:
        with Client(member.endpoint) as other:
            while not done.is_set():
                defragment(other)

    with Client(member.endpoint) as client, ThreadPoolExecutor() as pool:
        for batch in range(batches):  # with so many keys, a hash takes longer than a defragmentation
            client.txn([], [op_put(b"%d/%d" % (batch, key), b"x") for key in range(128)])
        repeating = pool.submit(repeat)
        try:
            assert all(save(client) for _ in range(1 if batches else 8))
            client.hash()
        finally:
            done.set()
        repeating.result()
