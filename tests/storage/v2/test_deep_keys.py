"""Keys with very many parts, which members of etcd log without a limit. Each part is a directory."""

import struct
import tracemalloc
from typing import Final

import pytest

from kvorum.base import limits
from kvorum.base.steps import finish
from kvorum.storage.v2.dump import TreeError, load_v2, save_json
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.listing import TOO_LARGE, list_in_steps
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import NODE_TABLE, select_nodes
from tests.storage.v2.clock import Clock
from tests.support.tables import MemoryTables

pytestmark = pytest.mark.long

PARTS: Final = 20_000
DEEP: Final = "/1" + "/a" * PARTS
"""The paths of its directories have 400 MB."""
FAR: Final = 4_000_000_000_000_000_000


def test_memory_and_records_grow_with_the_length_of_a_key() -> None:
    tables = MemoryTables()
    tracemalloc.start()
    try:
        V2Store(tables, Clock()).set(DEEP, value="x", expires=FAR)
        store = V2Store(tables, Clock())
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 2000 * PARTS
    assert store.peek(DEEP) == "x"
    store.check_invariants()
    assert finish(store.expire_in_steps(FAR)) == 1
    assert store.hub.history.events[-1].node.key == DEEP


def test_paths_are_built_only_as_deep_as_a_key_is_watched() -> None:
    store = V2Store(MemoryTables(), Clock())
    above, inside = (store.watch(key, recursive=True, stream=True) for key in ("/1", DEEP[:20]))
    store.set(DEEP, value="x")
    steps = sum(1 for _ in store.delete_in_steps("/1/a", True, True))
    assert steps < PARTS / 100
    for watcher in (above, inside):
        assert [event.action for event in watcher.events] == ["set", "delete"]


def test_json_that_is_too_large_is_refused_before_it_fills_the_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "V2_TREE_BYTES", 1_000_000)
    monkeypatch.setattr(limits, "PEER_SNAPSHOT_MESSAGE_BYTES", 1_000_000)
    tables = MemoryTables()
    store = V2Store(tables, Clock())
    store.set(DEEP, value="x")
    with pytest.raises(V2Error) as in_steps:
        finish(list_in_steps(store, "/1", True, False, "/1"))
    with pytest.raises(V2Error) as at_once:
        store.get("/1", recursive=True)
    assert in_steps.value.cause == at_once.value.cause == TOO_LARGE
    with pytest.raises(OSError, match="delete v2 keys"):
        save_json(tables)
    assert len(store.get(DEEP[:-4], recursive=True).node.nodes or ()) == 1
    assert b"/1/a" not in save_json(tables, members_only=True)


def test_records_of_the_first_versions_have_paths() -> None:
    tables = MemoryTables()
    old = {"/0": None, "/1": None, "/0/version": "3.5.0", "/1/0": None, "/1/0/key": "old", "/1/0/other": ""}
    for number, (path, value) in enumerate(old.items(), 1):
        head = struct.pack(">QQqBI", 0, 0, 0, value is None, len(path))
        tables.table(NODE_TABLE).put(number.to_bytes(8), head + (path + (value or "")).encode())
    store = V2Store(tables, Clock())
    store.update("/1/0", expires=FAR)  # the directory gets a new record, and its content does not
    store.set("/1/0/other", value="new")
    store.set("/0/members/1", value="")
    store = V2Store(tables, Clock())
    assert (store.peek("/1/0/key"), store.peek("/1/0/other")) == ("old", "new")
    store.check_invariants()
    for members, numbers in ((True, [1, 3, 7, 8]), (False, [1, 2, 4, 5, 6])):
        selected = select_nodes(tables.records(NODE_TABLE), members=members)
        assert [int.from_bytes(key) for key, _ in selected] == numbers


@pytest.mark.parametrize(
    ("old", "new"), [(b'"Path":"/1/a/b"', b'"Path":""'), (b'"b":{', b'"":{'), (b'"b":{', b'"/":{')]
)
def test_json_with_a_wrong_name_or_without_paths_is_refused(old: bytes, new: bytes) -> None:
    """A megabyte of nested directories that expire, without their paths, would take gigabytes."""
    tables = MemoryTables()
    V2Store(tables, Clock()).set("/1/a/b", value="x")
    with pytest.raises(TreeError, match="a wrong name or path"):
        load_v2(save_json(tables).replace(old, new), MemoryTables())
