"""Garbage collections block the event loop only for a short time, however many objects there are."""

import asyncio
import gc
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from google.protobuf.message import Message

from kvorum.base import limits
from kvorum.base.keyset import KeySet
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3lock_pb2 import LockRequest, LockResponse
from kvorum.runtime import garbage
from kvorum.runtime.garbage import keep_collections_short
from kvorum.state import request_numbers
from kvorum.state.watch.hub import WatchHub
from kvorum.storage.mvcc.keyvalue import encode_key
from tests.state.watch.history import MemoryHistory
from tests.state.watch.reader import header
from tests.state.watch.test_hub import watch
from tests.support.client import Client, op_delete, op_put
from tests.support.counting.work import count_calls
from tests.support.inside import running_inside

pytestmark = pytest.mark.long


@pytest.fixture
def own_collector(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Exclude the objects of other tests, and restore the settings of the collector afterwards."""
    callbacks, thresholds = [*gc.callbacks], gc.get_threshold()
    gc.collect()
    gc.freeze()
    monkeypatch.setattr(garbage, "_scans_all", True)  # forget how much memory an earlier test has used
    yield
    gc.callbacks[:] = callbacks
    gc.set_threshold(*thresholds)
    gc.freeze()  # as after the collection of the tests, or each later collection would scan all modules


def count_visible_keys() -> int:
    """Return the number of keys that a full collection would visit."""
    lists = (found for found in gc.get_objects() if type(found) is list and found)
    return sum(len(found) for found in lists if type(found[0]) is bytes and b"key/" in found[0])


@pytest.mark.usefixtures("own_collector")
def test_no_collection_visits_the_keys_of_a_set_and_they_are_still_freed() -> None:
    """If new keys are spread evenly, all blocks are split at about the same time, so all of them are new."""
    keys = tuple(b"key/%05d" % (number * 7919 % 20_000) for number in range(20_000))
    references = sum(map(sys.getrefcount, keys))
    sets = [KeySet.of(keys), KeySet(), KeySet()]
    sets[1].add_sorted(sorted(keys))
    for number in range(len(keys)):
        sets[2].add(keys[number])
    assert count_visible_keys() < 1000
    sets.clear()
    assert sum(map(sys.getrefcount, keys)) == references


@pytest.mark.usefixtures("own_collector")
@pytest.mark.parametrize(
    "is_undone", [False, pytest.param(True, marks=pytest.mark.slow)], ids=["applied", "undone"]
)
def test_no_collection_visits_all_keys_of_a_deletion(tmp_path: Path, is_undone: bool) -> None:
    """A collection visits each item of a list, but only the number of lists decides when it is due."""
    keys = 4 * limits.MIN_KEYS_TO_FREEZE
    operations = [op_delete(b"key/", b"\0"), *[op_put(b"key/0", b"", ignore_value=True)] * is_undone]

    async def delete() -> int:
        with inside.node.store.write() as txn:
            for number in range(keys):
                txn.put(b"key/%d" % number, b"")
        inside.node.watch_hub.notify(txn.main, txn.changes)
        inside.node.store.commit()
        answered: asyncio.Future[object] = inside.loop.create_future()
        inside.node.proposer.propose(
            request_numbers.TXN, pb.TxnRequest(success=operations).SerializeToString(), answered.set_result
        )
        most = 0
        while inside.node.store.paused or not answered.done():
            await asyncio.sleep(0.05)
            most = max(most, count_visible_keys())
        return most

    with running_inside(tmp_path) as inside:
        most = asyncio.run_coroutine_threadsafe(delete(), inside.loop).result()
        assert len(inside.node.store.index) == keys * is_undone
    assert 0 < most < keys * 0.6


@pytest.mark.slow
@pytest.mark.usefixtures("own_collector")
def test_a_large_revision_for_a_watcher_causes_no_scan_of_all_objects() -> None:
    """Its events double the memory in use, which otherwise indicates cycles among the excluded objects."""
    keys = max(sys.getallocatedblocks() // 3, 3 * limits.MIN_KEYS_TO_FREEZE)
    hub = WatchHub(MemoryHistory(), 1, header, lambda: 0.0)
    watch(hub.open_stream(0.0), b"a", range_end=b"b")
    changes = [encode_key(b"a%d" % number) for number in range(keys)]
    keep_collections_short()
    gc.collect()
    scans_of_all: list[bool] = []
    gc.callbacks.append(lambda *_: scans_of_all.append(garbage._scans_all))
    hub.notify(2, changes)
    while hub.catch_up.step():
        pass
    assert hub.events_built == keys
    assert set(scans_of_all) == {False}


@pytest.mark.usefixtures("own_collector")
def test_most_collections_scan_few_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    """The simulated clock advances by half a microsecond for each object that a full collection scans."""
    scanned = []

    def count(phase: str, info: dict[str, Any]) -> None:
        if (phase, info["generation"]) == ("stop", 2):
            scanned.append(len(gc.get_objects()))

    monkeypatch.setattr(garbage, "time", SimpleNamespace(thread_time=lambda: sum(scanned) * 0.5e-6))
    monkeypatch.setattr(garbage, "MIN_BLOCKS_TO_SCAN_AGAIN", 100_000_000)
    gc.collect()  # otherwise Python delays full collections because of the objects that are now frozen
    gc.callbacks.insert(0, count)
    keep_collections_short()
    kept = [[[]] for _ in range(200_000)]
    assert 0 < max(scanned) < len(kept) / 2


@pytest.mark.interpreted
@pytest.mark.usefixtures("own_collector")
def test_excluded_objects_take_no_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The callback after a collection blocks the event loop, and ``get_freeze_count`` visits each object."""
    monkeypatch.setattr(garbage, "MIN_BLOCKS_TO_SCAN_AGAIN", 100_000_000)
    keep_collections_short()
    calls = count_calls(lambda: [gc.collect() for _ in range(3)])
    assert calls["_watch"] == 6
    assert calls.keys() & vars(gc) <= {"collect", "freeze"}


@pytest.mark.slow
@pytest.mark.usefixtures("own_collector")
def test_cycles_that_were_excluded_are_freed_in_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.runtime.garbage.MIN_BLOCKS_TO_SCAN_AGAIN", 200_000)
    monkeypatch.setattr("kvorum.runtime.garbage.LONG_COLLECTION_SECONDS", 0.0)
    keep_collections_short()
    before = gc.get_freeze_count()
    for _ in range(40):
        cycles: list[list[object]] = [[] for _ in range(50_000)]
        for cycle in cycles:
            cycle.append(cycle)
        del cycles, cycle
    assert gc.get_freeze_count() + len(gc.get_objects()) < 3 * before + 500_000


@pytest.mark.usefixtures("own_collector")
def test_garbage_is_still_collected() -> None:
    keep_collections_short()
    before = len(gc.get_objects())
    for _ in range(100_000):
        cycle: list[object] = []
        cycle.append(cycle)
    assert len(gc.get_objects()) < before + 20_000


def test_refused_requests_leave_no_garbage(tmp_path: Path) -> None:
    """A few of them could have hundreds of megabytes, and the collector only counts objects."""
    future = pb.RangeRequest(key=b"k", range_end=b"l", revision=1 << 40)
    calls: list[tuple[str, Message, type[Message]]] = [
        ("etcdserverpb.KV/RangeStream", future, pb.RangeStreamResponse),
        ("etcdserverpb.KV/Put", pb.PutRequest(key=b"k", lease=99), pb.PutResponse),
        ("etcdserverpb.KV/Compact", pb.CompactionRequest(revision=1 << 40), pb.CompactionResponse),
        ("etcdserverpb.Auth/Authenticate", pb.AuthenticateRequest(name="u"), pb.AuthenticateResponse),
        ("v3lockpb.Lock/Lock", LockRequest(name=b"l", lease=99), LockResponse),
    ]
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        for method, request, response in calls:
            gc.collect()
            gc.disable()
            try:
                for _ in range(20):
                    with pytest.raises(grpc.RpcError):
                        client.call(method, request, response)
                inside.call(lambda: None)
                assert gc.collect() < 20, method
            finally:
                gc.enable()


PROGRAM_WITH_A_MEMBER = """
import asyncio, gc
from kvorum.embed import LoopMember

def is_frozen(thing):
    return not any(found is thing for found in gc.get_objects())

async def main():
    early = []
    gc.freeze()
    late, settings = [], (gc.get_threshold(), [*gc.callbacks], True)
    async with LoopMember():
        print(is_frozen(late), settings == (gc.get_threshold(), gc.callbacks, gc.isenabled()))
    print(is_frozen(early))

asyncio.run(main())
"""


def test_a_member_in_another_program_neither_freezes_nor_unfreezes_its_objects():
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM_WITH_A_MEMBER], text=True)
    assert printed.split() == ["False", "True", "True"]
