"""Listings in steps show the tree as it was at their beginning, like a listing without steps."""

import json
import sys
from collections import deque
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any, Final
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.base.steps import finish
from kvorum.storage.v2 import listing
from kvorum.storage.v2.errors import KEY_NOT_FOUND, V2Error
from kvorum.storage.v2.listing import STEP_CHARACTERS, STEP_NODES, is_long, list_in_steps
from kvorum.storage.v2.store import LoadedTree, V2Store
from tests.storage.v2.clock import Clock
from tests.support.tables import MemoryTables

MANY: Final = 3 * STEP_NODES
EXPIRES: Final = 4_000_000_000_000_000_000
"""The time in nanoseconds at which nodes expire that have a TTL."""


def filled(prefix: str) -> V2Store:
    """Return a store with very many keys in /1/d whose names begin with ``prefix``."""
    store = V2Store(MemoryTables(), Clock())
    for number in range(MANY):
        store.set(f"/1/d/{prefix}{number:05}", False, str(number), 0)
    return store


def listed(store: V2Store, meanwhile: Callable[[], object] | None = None) -> tuple[str, int]:
    """List /1/d in steps, and call ``meanwhile`` after the first one."""
    assert is_long(store, "/1/d", recursive=True)
    steps = list_in_steps(store, "/1/d", True, True, "/1")
    if meanwhile is not None:
        next(steps)
        meanwhile()
    pieces, index = finish(steps)
    assert not store.listings
    return b"".join(pieces).decode(), index


def at_once(store: V2Store, path: str = "/1/d", recursive: bool = True) -> tuple[str, int]:
    return store.get(path, recursive, True).node.to_json("/1"), store.index


def test_a_listing_in_steps_equals_one_without_steps() -> None:
    store = filled("k")
    assert listed(store) == at_once(store)


@pytest.mark.parametrize(
    "text",
    ["", "?", '"', "\\", "<", "\x7f", "\n", "é", "\u2028", "\udcff", "x" * 70_000],
    ids=lambda text: ascii(text[:1]),
)
def test_special_names_and_values_are_listed_between_plain_ones(text: str) -> None:
    store = filled("k")
    store.set(f"/1/d/k00007{text}", False, "v", 0)
    store.set("/1/d/k00009", False, text, 0)
    store.set("/1/d/k00011", False, text, EXPIRES)
    assert listed(store) == at_once(store)


def test_a_replaced_directory_is_listed_with_its_old_content_and_index() -> None:
    """The response contains the store's index. A client that watches from there must not miss a change."""
    store = filled("old")

    def replace() -> None:
        store.delete("/1/d", True, True)
        store.set("/1/d/new", False, "", 0)

    before = at_once(store)
    assert listed(store, replace) == before


def test_a_snapshot_that_replaces_the_store_does_not_change_a_listing() -> None:
    store, other = filled("old"), MemoryTables()
    V2Store(other, Clock()).set("/1/other", False, "", 0)

    def replace() -> None:
        loaded = LoadedTree(other)
        store.reload(other, loaded)
        loaded.clear_gradually()
        for number in range(MANY):
            store.set(f"/1/d/new{number}", False, "", 0)

    before = at_once(store)
    assert listed(store, replace) == before


@pytest.mark.parametrize("expires", [False, True], ids=["deleted", "expired"])
def test_a_removed_directory_is_freed_in_steps(expires: bool) -> None:
    store = V2Store(MemoryTables(), Clock())
    store.create("/1/d", True, expires=Clock().now)
    value = "".join(["val", "ue"])
    for number in range(5000):
        store.set(f"/1/d/{number % 2}/{number}", value=value)
    steps = store.expire_in_steps(Clock().now) if expires else store.delete_in_steps("/1/d", True, True)
    # Each node refers to the value. The history does so as well, and drops only one event.
    counts = [sys.getrefcount(value), *(sys.getrefcount(value) for _ in steps), sys.getrefcount(value)]
    assert counts[0] - counts[-1] >= 5000
    assert max(before - after for before, after in pairwise(counts)) < 2500
    store.check_invariants()


def test_a_directory_that_does_not_exist_is_not_found() -> None:
    with pytest.raises(V2Error) as refused:
        finish(list_in_steps(filled("k"), "/1/e", True, True, "/1"))
    assert refused.value.code == KEY_NOT_FOUND


def test_a_directory_with_hidden_keys_alone_is_shown_empty() -> None:
    store = filled("_")
    assert listed(store) == at_once(store)


def test_a_cancelled_listing_saves_no_more_changes() -> None:
    store = filled("k")
    steps = list_in_steps(store, "/1/d", True, True, "/1")
    next(steps)
    assert store.listings
    steps.close()
    assert not store.listings


def test_a_few_large_values_are_listed_in_steps() -> None:
    store = V2Store(MemoryTables(), Clock())
    for number in range(8):
        store.set(f"/1/d/{number}", False, "x" * (STEP_CHARACTERS // 2), 0)
    assert is_long(store, "/1/d", recursive=False)
    assert sum(1 for _ in list_in_steps(store, "/1/d", False, False, "")) >= 4


# --- random changes between the steps -----------------------------------------------------------------------

type Change = Callable[[V2Store], object]
PATHS = st.lists(st.sampled_from(["a", "b", "c", "_h"]), min_size=1, max_size=3).map(
    lambda names: "/1/" + "/".join(names)
)
DONE: Final = object()
EXPIRIES = st.sampled_from([0, EXPIRES, EXPIRES + 1])


@st.composite
def changes(draw: st.DrawFn) -> Change:
    """Draw a change of the store. It may fail."""
    path, expires, value = draw(PATHS), draw(EXPIRIES), draw(st.sampled_from(["", "v", "w"]))
    is_dir = draw(st.booleans())
    operations: list[Change] = [
        lambda store: store.set(path, is_dir, "" if is_dir else value, expires),
        lambda store: store.create(path, is_dir, value, True, expires),
        lambda store: store.update(path, value, expires),
        lambda store: store.update(path, "", expires, refresh=True),
        lambda store: store.compare_and_swap(path, "v", 0, value, expires),
        lambda store: store.delete(path, is_dir=True, recursive=True),
        lambda store: store.compare_and_delete(path, value),
        lambda store: finish(store.expire_in_steps(EXPIRES)),
    ]
    return draw(st.sampled_from(operations))


def apply(store: V2Store, some: list[Change]) -> None:
    for change in some:
        try:
            change(store)
        except V2Error:
            pass


def by_key(node: dict[str, Any]) -> dict[str, Any]:
    """Sort the content of a node's JSON."""
    return node | {"nodes": sorted(map(by_key, node.get("nodes", [])), key=lambda child: child["key"])}


def listed_and_checked(store: V2Store, recursive: bool, ordered: bool) -> Iterator[None]:
    """List /1 in steps, and compare the result with the state at the beginning."""
    expected, expected_index = at_once(store, "/1", recursive)
    pieces, index = yield from list_in_steps(store, "/1", recursive, ordered, "/1")
    text = b"".join(pieces).decode()
    assert index == expected_index
    if ordered:
        assert text == expected
    else:
        assert by_key(json.loads(text)) == by_key(json.loads(expected))


@given(
    st.lists(changes(), max_size=30),
    st.lists(st.tuples(st.booleans(), st.booleans(), st.lists(changes(), max_size=4)), max_size=20),
)
@pytest.mark.long
def test_every_listing_shows_the_state_at_its_beginning(
    first: list[Change], turns: list[tuple[bool, bool, list[Change]]]
) -> None:
    """In each turn a listing begins, all listings run a step, and the store changes."""
    store = V2Store(MemoryTables(), Clock())
    apply(store, first)
    running: list[Iterator[None]] = []
    with mock.patch.multiple(listing, STEP_NODES=1, _RUN_NODES=1):
        for recursive, ordered, some in turns:
            running.append(listed_and_checked(store, recursive, ordered))
            running = [steps for steps in running if next(steps, DONE) is not DONE]
            apply(store, some)
            store.check_invariants()
        for steps in running:
            deque(steps, maxlen=0)
    assert not store.listings
