"""Whether a user may use all keys of a lease. Every put with a lease checks this, and leases can be large."""

import random
from pathlib import Path
from typing import Final

import pytest

from kvorum.base.keyset import KeySet, group_keys
from kvorum.base.large_dict import LargeDict
from kvorum.proto.auth_pb2 import Permission
from kvorum.state.auth import coverage
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.store import AuthStore
from kvorum.state.lease.lessor import Lessor
from tests.state.auth.users import Users
from tests.support.client import op_put
from tests.support.counting.turns import watched_turns
from tests.support.counting.work import count_lines
from tests.support.inside import running_inside
from tests.support.tables import MemoryTable, MemoryTables

pytestmark = pytest.mark.long

LEASE: Final = 7
KEYS: Final = [b"%c%d" % (letter, number) for letter in b"abcd" for number in range(5)]


def users() -> AuthStore:
    """Return a store with users who may write [a, b) and [c, d); one of them may also read everything."""
    store = AuthStore(MemoryTables())
    for name in ("root", "user", "reader"):
        store.add_user(name, b"hash", None)
        store.add_role(name)
        store.grant_role(name, name)
    for name in ("user", "reader"):
        for key, end in ((b"a", b"b"), (b"c", b"d")):
            store.grant_permission(name, Permission(permType=Permission.WRITE, key=key, range_end=end))
    store.grant_permission("reader", Permission(permType=Permission.READ, key=b"a", range_end=b"z"))
    assert store.enable()
    return store


@pytest.mark.parametrize("few_lookups", [100, 0])
def test_the_result_equals_separate_checks_of_all_keys(
    monkeypatch: pytest.MonkeyPatch, few_lookups: int
) -> None:
    """With more lookups, a lease notes the result."""
    monkeypatch.setattr(coverage, "_FEW_LOOKUPS", few_lookups)
    dice = random.Random(1)
    store, lessor = users(), Lessor(MemoryTable(), minimum_ttl=1)
    lessor.grant(LEASE, 100, 0.0)
    allowed = 0
    for _ in range(5000):
        if dice.random() < 0.5:
            lessor.attach(dice.choice(KEYS[:5] + KEYS[10:15] if dice.random() < 0.97 else KEYS), LEASE)
        else:
            lessor.detach(dice.choice(KEYS))
        if dice.random() < 0.01:
            if any(each.key == b"c" for each in store.known_role("user").keyPermission):
                store.revoke_permission("user", b"c", b"d")
            else:
                store.grant_permission(
                    "user", Permission(permType=Permission.WRITE, key=b"c", range_end=b"d")
                )
        who = Identity(
            dice.choice(("root", "user", "user", "reader", "removed")), store.revision - (dice.random() < 0.1)
        )
        write = dice.random() < 0.8
        refuses = store.refuses_write if write else store.refuses_read
        keys = lessor.attached(LEASE)
        expected = {refuses(who, key) for key in keys} - {None}
        refused = store.refuses_keys(who, keys, write=write)
        assert {refused} - {None} == expected
        allowed += refused is None
        lessor.check_invariants()
    assert 1000 < allowed < 4000


@pytest.mark.interpreted
def test_many_keys_are_compared_with_many_permissions_only_once() -> None:
    names = [b"%d" % number for number in range(2000)]
    keys, permitted = KeySet.of(names), coverage.Coverage([(name, b"") for name in names])
    first, later = count_lines(permitted.has_all, keys), 0
    for number in range(20):
        keys.remove(names[number])
        keys.add(names[number])
        later += count_lines(permitted.has_all, keys)
        assert permitted.has_all(keys)
    assert later < first
    keys.add(b"other")
    assert not permitted.has_all(keys)


@pytest.mark.interpreted
def test_leases_with_many_keys_do_not_block_the_loop(tmp_path: Path) -> None:
    """The user may write two ranges, so the first and the last key of a lease are not enough."""
    with running_inside(tmp_path / "member", ("--bcrypt-cost=4",)) as inside:
        lessor = inside.node.lessor
        made = Users(inside.endpoint)
        made.add("root", "root")
        made.role("some", ("READWRITE", b"a", b"b"), ("READWRITE", b"c", b"d"))
        made.add("user", "some")
        made.enable()
        user = made.log_in("user")
        leases = range(1, 41)
        for lease in leases:
            user.grant(600, lease)
        keys = LargeDict(
            {
                b"%c%d/%d" % (b"ac"[key % 2], lease, key): lease for lease in leases for key in range(2000)
            }.items()
        )
        inside.call(lambda: lessor.reattach(keys, group_keys(keys)))
        with watched_turns(inside) as turns:
            user.txn(*[op_put(b"a/%d" % lease, b"", lease=lease) for lease in leases])
            assert user.keep_alive(*leases).TTL == 600
        without_keys = Lessor(inside.node.store.table(b"lease"), minimum_ttl=1)
        inside.call(lambda: lessor.restore(without_keys))  # the store does not have the keys
        made.close()
    turns.check()


@pytest.mark.interpreted
def test_new_keys_cost_no_more_than_a_check_of_all_ranges() -> None:
    """A transaction may name hundreds of such leases."""
    permitted = coverage.Coverage([(b"%d/" % at, b"%d0" % at) for at in range(9)])
    keys = KeySet.of([b"%d/" % at for at in range(9)])
    first = count_lines(permitted.has_all, keys)
    for number in range(990):
        keys.add(b"0/%d" % number)
    assert count_lines(permitted.has_all, keys) < 2 * first
    assert permitted.has_all(keys)
