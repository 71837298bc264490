"""Members compare their v2 trees, choose the right one, and adopt its index or its content."""

import json

import pytest

from kvorum.base.steps import finish
from kvorum.state.apply.v2 import V2Applier
from kvorum.storage.v2 import comparison
from kvorum.storage.v2.comparison import TreeSummary, announcement, hash_tree
from kvorum.storage.v2.errors import TEST_FAILED
from kvorum.storage.v2.event import LONG_VALUE
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import NODE_TABLE, client_node_checksums, orphans_among
from tests.storage.v2.clock import Clock
from tests.storage.v2.test_apply import FAR, Members
from tests.support.tables import MemoryTables


def tree(*paths, **options):
    """Return a store at log index 5 with these keys, and its tables."""
    tables = MemoryTables()
    store = V2Store(tables, Clock(), log_index=lambda: 5)
    for path in paths:
        store.set(path, **options)
    return store, tables


def apply(store, request):
    return V2Applier(store, Members()).apply(request.encode())


@pytest.mark.parametrize(("before", "after"), [(1, 3), (2, 6), (3, 6), (4, 6), (5, 7)])
def test_the_same_requests_raise_only_the_indexes_that_lag(before, after):
    store, _ = tree(*["/0/x"] * before)
    with comparison.recording_indexes(store) as index_at:
        for request in comparison.raising_requests(2, 2):
            apply(store, request)
        assert (index_at(4), index_at(5), store.index) == (before, after, after)
    assert store.peek(comparison.INDEX_KEY) is None


@pytest.mark.parametrize(
    ("path", "announced", "of_majority", "index", "lacks_after"),
    [
        ("/0/x", 9, False, 9, None),
        ("/1/x", 9, False, 1, None),
        ("/1/x", 9, True, 1, 0),
        ("/1/x", 1, True, 1, None),
    ],
)
def test_only_an_unused_tree_adopts_an_announced_index(path, announced, of_majority, index, lacks_after):
    store, tables = tree(path)
    watcher = store.watch("/1/y")
    assert apply(store, announcement(7, 4, of_majority=True)).code == TEST_FAILED
    with comparison.recording_indexes(store) as index_at:
        assert apply(store, announcement(announced, 5, of_majority=of_majority)) is None
        assert index_at(5) == index
    assert watcher.closed is (index == 9 or lacks_after == 0)
    for one in (store, V2Store(tables, Clock())):
        assert (one.index, one.lacks_after) == (index, lacks_after)
        one.check_invariants()


@pytest.mark.parametrize(
    ("trees", "right"),
    [
        ("a1", [1]),
        ("a1 b1", []),
        ("a1 b1 c1", []),
        ("a1 b1 b1", [2, 3]),
        ("a1 a1 a2", [1, 2]),
        ("a1 a2 b3", [2]),
        ("a1 a2", []),
        ("-1 -1 a1", [3]),
        ("-1 a1 b1", []),
        ("a1 b1 c1 c1", []),
        ("a1 a1 ? b1", [1, 2]),
        ("a1 a2 ? a2", []),
    ],
)
def test_the_right_tree_is_that_of_a_majority_of_three_voters(trees, right):
    """A tree is a letter for its values, or a dash if it is unused, and its index. Member 4 is a learner."""
    known = {
        member: TreeSummary(5, int(text[1]), text[0] == "-", text[0], text)
        for member, text in enumerate(trees.split(), 1)
        if text != "?"
    }
    assert comparison.right_members(known, {1, 2, 3}) == right


def test_hashes_show_each_difference_in_the_nodes_of_clients():
    def hashes(*paths, **options):
        store, tables = tree(*paths, **options)
        return *finish(hash_tree(store)), b"".join(client_node_checksums(tables.records(NODE_TABLE)))

    plain, later = hashes("/1/d/k"), hashes("/0/x", "/1/d/k")
    assert hashes("/1/d/k", "/0/x") == plain
    assert [a == b for a, b in zip(plain, later, strict=True)] == [True, False, False]
    others = [hashes("/1/d/k", **one) for one in ({"value": "v"}, {"is_dir": True}, {"expires": FAR})]
    for other in (*others, hashes("/2/d/k"), hashes("/1/d/\udcff")):
        assert not {*plain} & {*other}


def test_a_replaced_tree_reports_its_lost_values_and_stores_the_new_ones():
    store, tables = tree("/1/same", "/1/changed", "/1/d/lost", value="v")
    other, _ = tree("/1/same", value="v")
    other.set("/1/changed", expires=FAR)
    lost = map(json.loads, comparison.values_only_in(store, other).splitlines())
    assert {line.pop("path"): line for line in lost} == {
        "/1/changed": {"value": "v"},
        "/1/d": {"dir": True},
        "/1/d/lost": {"value": "v"},
    }
    assert [store.is_newest(other, index) for index in (4, 5)] == [False, True]
    finish(store.expire_in_steps(FAR))
    assert not store.is_newest(other, 5)
    expected = finish(hash_tree(other))
    store.declare_incomplete()
    finish(store.replace_in_steps(other))
    for one in (store, V2Store(tables, Clock())):
        assert (finish(hash_tree(one)), one.index, one.lacks_after, one.next_expiry) == (
            expected,
            2,
            None,
            FAR,
        )
        assert [event.node.key for event in one.hub.history.events] == ["/1/same", "/1/changed"]
        one.check_invariants()


def test_the_nodes_below_a_lost_directory_are_orphans():
    records = list(tree("/1/kept", "/1/lost/d/k")[1].records(NODE_TABLE))
    assert orphans_among(records) == []
    del records[-3]
    assert [key for key, _ in orphans_among(records)] == [key for key, _ in records[-2:]]


@pytest.mark.parametrize("size", [0, 1, LONG_VALUE])
def test_an_event_in_pieces_has_the_same_text(size):
    store, _ = tree()
    for change in (store.set, store.update):
        event = change('/1/"value":', value='"' * size, expires=FAR)
        assert "".join(event.in_pieces("/1")).encode() == event.to_json("/1")
