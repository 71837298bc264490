"""The direct form of a snapshot: no change of the stream or of its message passes."""

import io
import time

import pytest

from kvorum.raft.types import ConfState
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.record_stream import RecordReader, RecordStreamError, write_records
from kvorum.storage.snapshot.schema import BUCKETS, SnapshotPosition

POSITION = SnapshotPosition(7, 2, ConfState((1, 2)))


def read(stream, position=POSITION, v2=b"tree"):
    return {name: list(records) for name, records in RecordReader(io.BytesIO(stream), position, v2).tables()}


@pytest.fixture
def stream(tmp_path):
    store, file = Store.open(str(tmp_path / "db"), clock=time.monotonic), io.BytesIO()
    with store.write() as txn:
        txn.put(b"key", b"value")
    store.table(b"alarm").put(b"empty", b"")
    store.close()
    with CommittedReader(str(tmp_path / "db"), 1 << 30, None) as view:
        write_records(view, file, 1000, POSITION, b"tree")
        assert read(file.getvalue()) == {name: list(view.records(name)) for name in BUCKETS}
    return file.getvalue()


def test_each_changed_missing_or_added_byte_is_found(stream):
    for at in range(len(stream)):
        changed = stream[:at] + bytes([stream[at] ^ 0x80]) + stream[at + 1 :]
        for broken in (changed, stream[:at], stream[:at] + stream[at + 1 :], stream + stream[at:]):
            with pytest.raises(RecordStreamError):
                read(broken)


@pytest.mark.parametrize(
    ("position", "v2"),
    [
        (SnapshotPosition(8, 2, ConfState((1, 2))), b"tree"),
        (SnapshotPosition(7, 3, ConfState((1, 2))), b"tree"),
        (SnapshotPosition(7, 2, ConfState((1, 3))), b"tree"),
        (POSITION, b"free"),
    ],
)
def test_a_changed_message_is_found(stream, position, v2):
    with pytest.raises(RecordStreamError, match="wrong checksum"):
        read(stream, position, v2)
