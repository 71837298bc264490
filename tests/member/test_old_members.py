"""What a restore from the archive removes from the leases and the v2 store."""

import time
from contextlib import closing

import pytest

from kvorum.base.keyset import name_of
from kvorum.member.migrate import old_members
from kvorum.state.lease import codec
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.store import V2Store


@pytest.fixture
def store(tmp_path):
    with closing(Store.open(str(tmp_path / "db"), clock=time.monotonic, synced=False)) as opened:
        yield opened


def test_a_lease_with_a_checkpoint_gets_its_whole_ttl(store):
    store.table(b"lease").put(name_of(7), codec.encode(7, 600, 3))
    old_members.restart_leases(store)
    assert list(codec.load(store.table(b"lease"))) == [(7, 600, 0)]


@pytest.mark.parametrize(("starts", "index"), [(0, 1001), (5, 1001), (999, 1001), (1500, 2000)])
def test_the_v2_index_advances_and_does_not_depend_on_a_few_starts_of_members(store, starts, index):
    tree = V2Store(store, time.time_ns)
    tree.set("/1/key", False, "value")
    for _ in range(starts):
        tree.set("/0/members/1/attributes", False, "{}")
    assert old_members.remove_traces(store, pytest.fail) == index
    tree = V2Store(store, time.time_ns)
    assert (tree.index, tree.peek("/1/key"), list(tree.names_in("/0"))) == (index, "value", [])


def test_a_v2_store_that_had_missed_writes_is_usable_and_the_restore_says_so(store):
    V2Store(store, time.time_ns).declare_incomplete()
    warnings = []
    old_members.remove_traces(store, warnings.append)
    assert V2Store(store, time.time_ns).lacks_after is None
    assert "v2 keys may be missing" in warnings[0]
