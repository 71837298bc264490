"""A response whose key-values wait in the spool equals the one that is built in memory."""

import os
import random
import resource
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.base.pieces import Piece, joined, memory_of
from kvorum.base.steps import finish
from kvorum.proto.rpc_pb2 import RangeRequest, RangeResponse
from kvorum.runtime.memory import MemoryBudget
from kvorum.server.reads.spool import NoRoomYetError, Spool
from kvorum.sim.parts import silent_log
from kvorum.state.apply import range as ranges
from kvorum.state.apply.decode import range_of
from kvorum.state.apply.value_order import SORTED_BYTES
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.scan import STEP_KEYS
from kvorum.storage.mvcc.store import Store
from tests.state.apply.test_range import expected
from tests.storage.mvcc.maintenance.test_install import open_store, prepared_aside

KEYS = 2 * STEP_KEYS + 100
LATE = 1 << 30
"""The size of a response whose further pieces do not stay in memory."""


def filled(path: Path) -> Store:
    """Return a store whose values differ early, late or not at all. Some are very long."""
    store, chance = open_store(str(path)), random.Random(1)
    stems = [bytes(size) for size in (0, 5, SORTED_BYTES // KEYS - 1, SORTED_BYTES // KEYS, 5000)]
    for number in chance.choices(range(KEYS), k=KEYS // 4) + chance.sample(range(KEYS), KEYS):
        stem = bytes(300_000) if number % 200 == 0 else chance.choice(stems)
        with store.write() as txn:
            txn.put(b"key/%016d" % number, stem + b"%d" % chance.randrange(9) * chance.randrange(3))
    return store


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    store = filled(tmp_path_factory.mktemp("pieces") / "db")
    yield store
    store.close()


@pytest.fixture
def spool(tmp_path: Path) -> Iterator[Spool]:
    spool = Spool(str(tmp_path), MemoryBudget(), lambda: 0, silent_log(), time.monotonic)
    yield spool
    assert spool.used_bytes == spool.file_bytes == spool.memory_bytes == 0


def deferred(store: Store, spool: Spool, request: RangeRequest) -> list[Piece]:
    return finish(ranges.execute_in_steps(store.read(), range_of(request), spool.for_read(0)))[1]


@pytest.mark.long
@pytest.mark.parametrize("target", RangeRequest.SortTarget.keys())
@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"limit": 600},
        {"sort_order": "DESCEND"},
        {"sort_order": "ASCEND", "limit": 900, "keys_only": True},
        {"sort_order": "DESCEND", "limit": 700, "min_mod_revision": 400, "max_create_revision": 1300},
    ],
)
def test_each_kind_of_range_keeps_little_and_is_right(
    store: Store, spool: Spool, target: str, fields: Any
) -> None:
    request = RangeRequest(key=b"\0", range_end=b"\0", sort_target=target, **fields)
    pieces = deferred(store, spool, request)
    assert sum(map(memory_of, pieces)) < 64 * 1024
    assert not store.compactions.pins
    assert RangeResponse.FromString(joined(pieces)) == expected(store, request)


def test_a_snapshot_without_its_records_does_not_change_a_response(tmp_path: Path, spool: Spool) -> None:
    store, leader = filled(tmp_path / "own"), filled(tmp_path / "got")
    with leader.write() as txn:
        txn.delete_range_count(b"\0", b"\0")
    leader.compact(leader.revision)
    leader.compactions.finish()
    leader.close()
    os.unlink(lock_path(str(tmp_path / "got")))
    request = RangeRequest(key=b"\0", range_end=b"\0")
    before, pieces = expected(store, request), deferred(store, spool, request)
    first = joined(pieces[:1])
    prepared = prepared_aside(tmp_path / "got")
    store.install(prepared)
    prepared.dispose()
    assert RangeResponse.FromString(first + joined(pieces[1:])) == before
    store.close()


def test_pieces_share_the_blocks_of_one_unnamed_file(tmp_path: Path, spool: Spool) -> None:
    chance, held, most = random.Random(1), [], 0
    for _ in range(200):
        data = chance.randbytes(chance.randrange(5000, 200_000))
        held.append((spool.for_read()(data, LATE), data))
        most = max(most, spool.used_bytes)
        assert spool.file_bytes == most
        if len(held) > 5:
            piece, data = held.pop(chance.randrange(6))
            assert chance.random() < 0.3 or joined([piece]) == data
    assert not os.listdir(tmp_path)


def test_a_failing_disk_restarts_a_read_in_memory_and_keeps_an_applied_write(spool: Spool) -> None:
    data, before = os.urandom(300_000), resource.getrlimit(resource.RLIMIT_FSIZE)
    earlier = spool.for_read()(data, LATE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (400_000, before[1]))
    try:
        with pytest.raises(NoRoomYetError, match="no temporary space"):
            spool.for_read()(data, LATE)
        assert joined([spool.for_read()(data, LATE)]) == data
        assert spool.keep_for_write(data, LATE) == data
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert joined([earlier]) == data


def test_a_read_cannot_take_the_space_of_a_waiting_write(spool: Spool, monkeypatch) -> None:
    monkeypatch.setattr(limits, "SPOOL_BYTES", 500_000)
    spool.reserve(300_000)
    with pytest.raises(errors.EtcdError, match="unread responses would exceed"):
        spool.for_read()(bytes(300_000), LATE)
    assert memory_of(spool.keep_for_write(bytes(900_000), LATE)) < 5000, "although the estimate was too low"


def test_the_file_shrinks_to_what_is_unread(spool: Spool) -> None:
    chance, held = random.Random(1), []
    for _ in range(10):
        values = [chance.randbytes(chance.randrange(5000, 400_000)) for _ in range(12)]
        held += [(spool.for_read()(data, LATE), data) for data in values]
        chance.shuffle(held)
        assert all(joined([piece]) == data for piece, data in held[4:])
        del held[4:]
        while spool.return_space():
            pass
        assert os.fstat(spool._file.fileno()).st_size <= spool.used_bytes == spool.file_bytes


def test_only_a_stalled_read_loses_its_space_and_only_if_that_is_needed(tmp_path: Path, monkeypatch) -> None:
    now, data = 0, os.urandom(128 * 1024)
    monkeypatch.setattr(limits, "SPOOL_BYTES", 4 * len(data))
    spool = Spool(str(tmp_path), MemoryBudget(), lambda: 0, silent_log(), lambda: now)
    write, keep = spool.keep_for_write(data, LATE), spool.for_read()
    slow, stalled = [keep(data, LATE), keep(data, LATE)], spool.for_read()(data, LATE)
    with pytest.raises(errors.EtcdError, match="unread responses hold 524 kB"):
        spool.reserve(len(data))
    assert spool.failure
    now = 61
    assert not spool.return_space()
    assert not spool.failure
    first = slow[0].read()
    spool.reserve(len(data))
    with pytest.raises(errors.EtcdError, match="not read for 61 s"):
        stalled.read()
    with pytest.raises(errors.EtcdError, match="no temporary space"):
        spool.reserve(len(data))
    assert first + joined([*slow, write]) == 3 * data


def test_a_deleted_directory_refuses_nothing(tmp_path: Path, spool: Spool) -> None:
    data, keep = os.urandom(100_000), spool.for_read()
    earlier = keep(data, LATE)
    tmp_path.rmdir()
    assert joined([earlier, keep(data, LATE)]) == 2 * data
    assert joined([keep(data, LATE)]) == data, "in a new file"


def test_a_large_pool_does_not_let_responses_fill_a_connection(spool: Spool) -> None:
    spool._memory.responses.used = limits.MAX_UNSENT_BYTES // 2
    assert memory_of(spool.keep_for_write(bytes(900_000), 900_000)) < 5000


def test_blocks_are_read_together_wherever_they_are(spool: Spool) -> None:
    chance, held = random.Random(2), []
    for _ in range(60):
        data = chance.randbytes(chance.randrange(5000, 400_000))
        held.append((spool.for_read()(data, LATE), data))
        if chance.random() < 0.2:
            spool.return_space()
        if len(held) > 4:
            (piece, data), found = held.pop(chance.randrange(5)), b""
            while len(piece):
                found += piece.read(chance.randrange(400_000))
            assert found == data


def test_each_of_the_blocks_that_are_read_together_is_verified(spool: Spool) -> None:
    piece = spool.for_read()(bytes(200_000), LATE)
    os.pwrite(spool._file.fileno(), b"x", 70_000)
    with pytest.raises(errors.EtcdError, match="wrong checksum"):
        piece.read(200_000)


def test_a_damaged_block_is_not_sent(spool: Spool) -> None:
    piece = spool.for_read()(bytes(100_000), LATE)
    os.pwrite(spool._file.fileno(), b"x", 70_000)
    with pytest.raises(errors.EtcdError, match="wrong checksum"):
        joined([piece])


def test_a_sent_chunk_holds_the_heap_only_until_space_is_returned(spool: Spool) -> None:
    chunk = os.urandom(300_000)
    references = sys.getrefcount(chunk)
    assert joined([spool.for_stream()(chunk, LATE)]) == chunk
    assert sys.getrefcount(chunk) > references
    spool.return_space()
    assert sys.getrefcount(chunk) == references


def test_streams_use_the_file_only_beyond_their_share_of_memory(tmp_path):
    memory = MemoryBudget(256 << 20)
    spool = Spool(str(tmp_path), memory, lambda: 0, silent_log(), time.monotonic)
    size = 300_000
    fitting = int(limits.STREAM_MEMORY_SHARE * memory.responses.limit) // size
    parts = [bytes([number]) * size for number in range(fitting + 3)]
    streams = spool.for_stream(), spool.for_stream()
    pieces = [streams[0](part, LATE) for part in parts[:fitting]]
    assert (spool.memory_bytes, spool.file_bytes) == (fitting * size, 0)
    pieces += [streams[number % 2](part, LATE) for number, part in enumerate(parts[fitting:])]
    assert spool.memory_bytes == fitting * size
    assert spool.for_read()(parts[0], size) is parts[0], "other responses still stay in memory"
    memory.responses.used = memory.responses.limit
    spool.return_space()
    assert joined(pieces) == b"".join(parts), "a full pool ends no stream"
    assert spool.memory_bytes == spool.file_bytes == 0
