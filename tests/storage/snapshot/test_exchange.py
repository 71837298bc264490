"""Databases exported as etcd's bbolt files and imported from them, compared with etcd 3.5.1."""

import asyncio
import errno
import json
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.base import limits
from kvorum.base.tables import CLUSTER_TABLE, V2_MEMBERS_KEY
from kvorum.errors import ERR_NO_SPACE
from kvorum.proto import rpc_pb2 as pb
from kvorum.raft.codec import decode_conf_state, encode_conf_state
from kvorum.raft.types import ConfState
from kvorum.runtime.helpers import process
from kvorum.runtime.helpers.child import DATABASE_REPLACED
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.keyvalue import encode
from kvorum.storage.mvcc.lmdb import files
from kvorum.storage.mvcc.lmdb.files import CommittedReader, FileIdentity, FileReplacedError
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.revision import etcd_key, revision
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot import export_bbolt
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.bbolt_writer import BboltWriter
from kvorum.storage.snapshot.export_bbolt import ExportResult, export
from kvorum.storage.snapshot.import_bbolt import import_database, write_database
from kvorum.storage.snapshot.schema import (
    SchemaError,
    SnapshotPosition,
    conf_state_from_json,
    conf_state_to_json,
)
from tests.support.client import Client, op_put, refused_with
from tests.support.process import Member, distro_binary, etcd

pytestmark = pytest.mark.long

MAP_BYTES = 1 << 30
JOINT = ConfState((1, 2, 1 << 63), (4,), (1, 5), (5,), True)


@contextmanager
def opened(path: Path) -> Iterator[Store]:
    store = Store.open(str(path), clock=time.monotonic, map_bytes=MAP_BYTES, headroom_bytes=1 << 28)
    try:
        yield store
    finally:
        store.close()


def export_to(database: Path, target: Path) -> Path:
    with CommittedReader(str(database), MAP_BYTES, None) as view, target.open("wb") as file:
        size = export(view, file)
    assert size == target.stat().st_size
    return target


def fill(store: Store, seed: int) -> None:
    """Write a history with all kinds of records, one finished compaction and one pending."""
    random_ = random.Random(seed)
    names = [b"key-%03d" % number for number in range(60)]
    for step in range(400):
        store.applied.index, store.applied.term = 10 + step, 3
        with store.write() as txn:
            for _ in range(random_.choice([1, 1, 3])):
                if random_.random() < 0.2:
                    txn.delete_range_count(*sorted(random_.sample(names, 2)))
                else:
                    value = b"v" * random_.choice([0, 1, 300, 5000])
                    txn.put(random_.choice(names), value, random_.choice([0, 7]))
        if step == 200:
            store.compact(store.revision - 20)
            store.compactions.finish()
    store.applied.conf_state = encode_conf_state(JOINT)
    for table, records in OTHERS.items():
        for key, value in records.items():
            store.table(table).put(key, value)
    store.table(b"v2nodes").put(b"ours", b"alone")
    store.compact(store.revision - 5)


OTHERS = {
    b"alarm": {b"\x08\x01\x10\x01": b""},
    b"auth": {b"authEnabled": b"\x00", b"authRevision": bytes(7) + b"\x01"},
    b"authRoles": {b"root": b"\x0a\x04root"},
    b"authUsers": {b"root": b"\x0a\x04root"},
    b"cluster": {b"clusterVersion": b"3.5.0"},
    b"lease": {bytes(7) + b"\x07": b"\x08\x07\x10\x3c"},
    b"members": {b"8e9e05c52164694d": b'{"id":10276657743932975437,"peerURLs":["http://localhost:2380"]}'},
    b"members_removed": {b"1f": b"removed"},
}


def records_of(store: Store, table: bytes) -> dict[bytes, bytes]:
    return dict(store.table(table).iterate())


@pytest.mark.parametrize("seed", [1, 2])
def test_a_round_trip_keeps_everything(tmp_path: Path, seed: int) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    with opened(first) as store:
        fill(store, seed)
    # Opening the store continues the requested compaction, but only in memory; in the file it is still
    # pending.
    exported = export_to(first, tmp_path / "db")
    assert import_database(str(exported), str(second), None, b"").unknown_buckets == ()
    assert not check_database(str(second)).problems
    with opened(first) as before, opened(second) as after:
        assert after.hash_kv() == before.hash_kv()
        for past in range(before.compact_revision + 1, before.revision, 37):
            assert after.hash_kv(past) == before.hash_kv(past)
        assert (after.revision, after.compact_revision) == (before.revision, before.compact_revision)
        assert after.compactions.finished_revision == before.compactions.finished_revision
        assert (after.applied.index, after.applied.term) == (409, 3)
        assert decode_conf_state(after.applied.conf_state) == JOINT
        assert dict(after.restored_leases.items()) == dict(before.restored_leases.items()) != {}
        assert records_of(after, b"meta") == records_of(before, b"meta")
        for table, records in OTHERS.items():
            assert records_of(after, table) == records
        assert records_of(after, b"v2nodes") == {}  # sent in the message, as JSON
        after.compactions.finish()
        before.compactions.finish()
        assert after.hash_kv() == before.hash_kv()
        after.check_invariants()


@pytest.mark.parametrize(
    ("agreed", "written"), [(b"3.5.0", None), (b"3.6.0", b"3.6.0"), (None, None)], ids=str
)
def test_a_snapshot_names_the_storage_version_of_the_cluster(
    tmp_path: Path, agreed: bytes | None, written: bytes | None
) -> None:
    with opened(tmp_path / "first") as store:
        fill(store, 3)
        if agreed is None:
            store.table(b"cluster").delete(b"clusterVersion")
        else:
            store.table(b"cluster").put(b"clusterVersion", agreed)
    exported = export_to(tmp_path / "first", tmp_path / "db")
    with BboltReader(str(exported)) as reader:
        assert dict(reader.records(b"meta")).get(b"storageVersion") == written


def test_a_second_export_creates_the_same_file(tmp_path: Path) -> None:
    with opened(tmp_path / "first") as store:
        fill(store, 3)
    exported = export_to(tmp_path / "first", tmp_path / "db")
    import_database(str(exported), str(tmp_path / "second"), None, b"")
    again = export_to(tmp_path / "second", tmp_path / "db2")
    assert again.read_bytes() == exported.read_bytes()


def test_the_messages_log_position_is_used(tmp_path: Path) -> None:
    with opened(tmp_path / "first") as store:
        fill(store, 4)
    exported = str(export_to(tmp_path / "first", tmp_path / "db"))
    told = SnapshotPosition(500, 9, ConfState((1, 2, 3)))
    import_database(exported, str(tmp_path / "second"), told, b"")
    with opened(tmp_path / "second") as store:
        assert (store.applied.index, store.applied.term) == (500, 9)
        assert decode_conf_state(store.applied.conf_state) == told.conf_state
    with pytest.raises(SchemaError, match=r"is at index 409, its message at 408"):
        import_database(exported, str(tmp_path / "third"), SnapshotPosition(408, 3, JOINT), b"")


def test_a_file_without_a_message_has_no_valid_list_of_v2_members(tmp_path: Path) -> None:
    """etcd keeps this key of Kvorum, also after a member has changed to a release without v2."""
    with opened(tmp_path / "first") as store:
        fill(store, 3)
        store.table(CLUSTER_TABLE).put(V2_MEMBERS_KEY, b"[1]")
    import_database(str(export_to(tmp_path / "first", tmp_path / "db")), str(tmp_path / "second"), None, b"")
    with opened(tmp_path / "second") as store:
        assert store.table(CLUSTER_TABLE).get(V2_MEMBERS_KEY) is None


def kv(key: bytes, create: int, mod: int, version: int) -> bytes:
    return encode(key, create, mod, version, b"value", 0)


REVISION = etcd_key(revision(5, 0))
TOMBSTONE = etcd_key(revision(5, 0, True))


@pytest.mark.parametrize(
    ("bucket", "key", "value", "text"),
    [
        (b"key", b"no revision", kv(b"a", 5, 5, 1), "is not etcd's"),
        (b"key", etcd_key(revision(1 << 63, 0)), kv(b"a", 5, 1 << 63, 1), "is too large"),
        (b"key", TOMBSTONE, b"", "is not of its revision"),
        (b"key", REVISION, b"\xff", "is not etcd's"),
        (b"key", REVISION, kv(b"a", 5, 5, 1)[:-1], "is not etcd's"),
        (b"key", REVISION, kv(b"a", 5, 6, 1), "is not of its revision"),
        (b"key", REVISION, kv(b"a", 5, 5, 0), "is not of its revision"),
        (b"key", REVISION, kv(b"a", 0, 5, 1), "is not of its revision"),
        (b"key", REVISION, kv(b"", 5, 5, 1), "is not of its revision"),
        (b"key", TOMBSTONE, kv(b"a", 5, 5, 1), "is not of its revision"),
        (b"meta", b"confState", b"no JSON", "not a configuration"),
        (b"meta", b"confState", b'{"voters":["a"]}', "not a configuration"),
        (b"meta", b"confState", b'{"voters":[-1]}', "not a configuration"),
        (b"meta", b"confState", b"[]", "not a configuration"),
        (b"meta", b"confState", b"[" * 100_000, "not a configuration"),
    ],
)
def test_invalid_records_are_rejected(
    tmp_path: Path, bucket: bytes, key: bytes, value: bytes, text: str
) -> None:
    with (tmp_path / "db").open("wb") as file:
        writer = BboltWriter(file)
        writer.bucket(bucket, [(key, value)])
        writer.finish()
    with pytest.raises(SchemaError, match=text):
        import_database(str(tmp_path / "db"), str(tmp_path / "made"), None, b"")


def test_a_key_too_long_for_lmdb_is_rejected(tmp_path: Path) -> None:
    with (tmp_path / "db").open("wb") as file:
        writer = BboltWriter(file)
        writer.bucket(b"cluster", [(b"u" * 512, b"")])
        writer.finish()
    with pytest.raises(BackendError, match="cannot write the database"):
        import_database(str(tmp_path / "db"), str(tmp_path / "made"), None, b"")


def test_unknown_buckets_are_skipped_and_listed(tmp_path: Path) -> None:
    with (tmp_path / "db").open("wb") as file:
        writer = BboltWriter(file)
        writer.bucket(b"key", [(REVISION, kv(b"a", 5, 5, 1)), (etcd_key(revision(6, 0, True)), b"\n\x01a")])
        writer.bucket(b"test", [(b"a", b"b")])
        writer.finish()
    taken = import_database(str(tmp_path / "db"), str(tmp_path / "made"), None, b"")
    assert (taken.records, taken.unknown_buckets) == (2, (b"test",))


@given(
    st.builds(
        ConfState,
        *[st.sets(st.integers(1, (1 << 64) - 1)).map(lambda members: tuple(sorted(members)))] * 4,
        st.booleans(),
    )
)
def test_configurations_are_decoded_as_encoded(state: ConfState) -> None:
    assert conf_state_from_json(conf_state_to_json(state)) == state


def test_configurations_are_encoded_as_in_go() -> None:
    assert conf_state_to_json(ConfState((1, 2))) == b'{"voters":[1,2],"auto_leave":false}'
    assert conf_state_to_json(JOINT) == (
        b'{"voters":[1,2,9223372036854775808],"learners":[4],"voters_outgoing":[1,5],'
        b'"learners_next":[5],"auto_leave":true}'
    )


# --- beside a writer --------------------------------------------------------------------------------------


def run_export(database: Path, identity: FileIdentity, target: Path) -> process.ProcessResult:
    with target.open("wb") as file:
        numbers = map(str, (MAP_BYTES, *identity, file.fileno()))
        return asyncio.run(
            process.run(
                "kvorum.storage.snapshot.export_bbolt", ["json", str(database), *numbers], [file.fileno()]
            )
        )


def test_a_member_on_uvloop_starts_processes_without_copying_itself() -> None:
    """A fork blocks a member for a time that grows with its memory."""
    program = """
import asyncio, gc, os, uvloop
from kvorum.runtime.helpers import process
os.register_at_fork(before=lambda: print("fork"))
async def main():
    print((await process.run("this", [])).first_line)
    for turns in range(1, 6):
        waiting = asyncio.create_task(process.run("json.tool", []))
        for _ in range(turns):
            await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        others = [os.open(os.devnull, os.O_RDONLY) for _ in range(8)]
        del waiting
        gc.collect()
        for descriptor in others:
            os.close(descriptor)  # fails if the call has closed this number once more
    os.wait()
uvloop.run(main())
"""
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False, timeout=60
    )
    assert done.stdout == "b'The Zen of Python, by Tim Peters\\n'\n"
    assert "ChildProcessError" in done.stderr, "the cancelled process has ended"


def test_a_process_beside_the_writer_exports_one_commit(tmp_path: Path) -> None:
    with opened(tmp_path / "first") as store:
        fill(store, 6)
        store.commit()
        expected = store.hash_kv()
        identity = FileIdentity.of(str(tmp_path / "first"))
        store.applied.index = 410
        with store.write() as txn:
            txn.put(b"not committed", b"")
        done = run_export(tmp_path / "first", identity, tmp_path / "db")
        assert done.code == 0, done.error
        exported = ExportResult.from_line(done.first_line)
        assert exported.position == SnapshotPosition(409, 3, JOINT)
        assert exported.size == (tmp_path / "db").stat().st_size
        import_database(str(tmp_path / "db"), str(tmp_path / "second"), exported.position, b"")
        with opened(tmp_path / "second") as copy:
            assert copy.hash_kv() == expected


def test_a_v2_tree_that_no_member_accepts_is_not_exported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(limits, "PEER_SNAPSHOT_MESSAGE_BYTES", 1000)
    path = tmp_path / "first"
    with opened(path) as store:
        fill(store, 1)
    assert export_bbolt.main(["json", str(path), *map(str, (MAP_BYTES, *FileIdentity.of(str(path))))]) == 1
    output, error = capsys.readouterr()
    assert not output
    assert "more than the 1000 bytes that a snapshot can carry; delete v2 keys" in error


def test_a_replaced_database_is_detected(tmp_path: Path) -> None:
    for name in ("first", "second"):
        with opened(tmp_path / name):
            pass
    identity = FileIdentity.of(str(tmp_path / "first"))
    (tmp_path / "second").rename(tmp_path / "first")
    assert run_export(tmp_path / "first", identity, tmp_path / "db").code == DATABASE_REPLACED
    with pytest.raises(FileReplacedError):
        CommittedReader(str(tmp_path / "first"), MAP_BYTES, identity)


def test_an_export_of_a_missing_database_fails(tmp_path: Path) -> None:
    done = run_export(tmp_path / "none", FileIdentity(1, 2), tmp_path / "db")
    assert done.code == 1
    assert "was deleted" in done.error


# --- with etcd --------------------------------------------------------------------------------------------


def use(client: Client, seed: int) -> None:
    random_ = random.Random(seed)
    names = [b"key-%03d" % number for number in range(40)]
    client.grant(600, 77)
    for step in range(150):
        if random_.random() < 0.2:
            client.delete(*sorted(random_.sample(names, 2)))
        elif random_.random() < 0.3:
            client.txn(success=[op_put(key, b"txn") for key in random_.sample(names, 3)])
        else:
            value = b"v" * random_.choice([0, 1, 300, 5000, 100_000])
            client.put(random_.choice(names), value, lease=random_.choice([0, 77]))
        if step == 100:
            client.compact(client.status().header.revision - 10, physical=True)


def test_etcds_database_is_imported(
    etcd: Member, connect: Callable[[Member], Client], tmp_path: Path
) -> None:
    client = connect(etcd)
    use(client, 5)
    theirs = client.hash_kv()
    raft_index = client.status().raftAppliedIndex
    member = client.member_list().members[0]
    etcd.stop()
    database = etcd.data_dir / "member" / "snap" / "db"
    taken = import_database(str(database), str(tmp_path / "ours"), None, b"")
    assert taken.records > 50
    assert taken.unknown_buckets == ()
    assert not check_database(str(tmp_path / "ours")).problems
    with opened(tmp_path / "ours") as store:
        assert store.hash_kv()[:3] == (theirs.hash, theirs.compact_revision, theirs.header.revision)
        assert store.applied.index == raft_index
        assert store.applied.term == 2
        assert decode_conf_state(store.applied.conf_state) == ConfState((member.ID,))
        assert set(dict(store.restored_leases.items()).values()) == {77}
        assert list(records_of(store, b"lease")) == [bytes(7) + b"\x4d"]
        assert json.loads(records_of(store, b"members")[b"%x" % member.ID])["id"] == member.ID
        assert records_of(store, b"cluster")[b"clusterVersion"] == b"3.5.0"
        store.check_invariants()


def restore(snapshot: Path, member: Member, *flags: str) -> None:
    """Create a member's directory from a snapshot with etcd's own tool."""
    command = [
        *(distro_binary("etcdutl"), "snapshot", "restore", str(snapshot)),
        f"--data-dir={member.data_dir}",
        f"--name={member.name}",
        f"--initial-cluster={member.initial_cluster}",
        f"--initial-advertise-peer-urls={member.peer_url}",
        *flags,
    ]
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_etcd_restores_an_export(connect: Callable[[Member], Client], tmp_path: Path) -> None:
    with opened(tmp_path / "ours") as store:
        fill(store, 8)
        ours = store.hash_kv()
    member = Member(etcd(), tmp_path / "restored")
    try:
        restore(export_to(tmp_path / "ours", tmp_path / "db"), member, "--skip-hash-check")
        client = connect(member.start())
        theirs = client.hash_kv(ours.revision)
        assert (theirs.hash, theirs.compact_revision) == (ours.hash, ours.compact_revision)
        assert client.leases() == [7]
        assert client.time_to_live(7, keys=True).keys
        with refused_with(ERR_NO_SPACE()):  # the alarm was restored too
            client.put(b"goes", b"on")
        disarm = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=1, alarm=pb.NOSPACE)
        client.call("etcdserverpb.Maintenance/Alarm", disarm, pb.AlarmResponse)
        assert client.put(b"goes", b"on").header.revision == ours.revision + 1
        # Read what etcd has written since.
        client.compact(ours.revision, physical=True)
        after = client.hash_kv()
        member.stop()
        import_database(str(member.data_dir / "member" / "snap" / "db"), str(tmp_path / "back"), None, b"")
    finally:
        member.close()
    with opened(tmp_path / "back") as store:
        assert store.hash_kv()[:3] == (after.hash, after.compact_revision, after.header.revision)


def test_etcd_changes_the_leaves_that_hold_values_of_half_a_page(
    connect: Callable[[Member], Client], tmp_path: Path
) -> None:
    with opened(tmp_path / "db") as store:
        for number in [*range(200), *range(0, 200, 3)]:
            with store.write() as txn:
                txn.put(b"%d" % number, bytes([number]) * 2100)
        store.applied.index, compacted = 1, store.revision
    exported = export_to(tmp_path / "db", tmp_path / "bbolt")
    assert exported.stat().st_size < 1.2 * 267 * 2100
    member = Member(etcd(), tmp_path / "etcd")
    restore(exported, member, "--skip-hash-check")
    with member:
        connect(member).compact(compacted, physical=True)
        connect(member).put(b"new", bytes(2100))
        client = connect(member.restart())
        assert all(client.get(b"%d" % number) == bytes([number]) * 2100 for number in range(200))


def test_a_failed_sync_during_an_import_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As in Linux, only the first sync reports that pages were lost."""
    failures = [OSError(errno.EIO, "pages were lost")]

    def fsync(_handle: int) -> None:
        if failures:
            raise failures.pop()

    monkeypatch.setattr(files, "BULK_SYNC_BYTES", 1)
    monkeypatch.setattr(os, "fsync", fsync)
    monkeypatch.setattr("kvorum.runtime.system.file_sync.FULL_SYNC", 0)  # macOS would not call fsync
    with pytest.raises(BackendError, match="pages were lost"):
        write_database(str(tmp_path / "db"), 0, [(b"alarm", [(b"key", b"value")])], None, b"")
