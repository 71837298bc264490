"""Leases from grant to revocation, compared with etcd's behaviour step by step."""

import sys
from functools import partial
from itertools import pairwise

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.base.keyset import group_keys, name_of, number_of
from kvorum.base.large_dict import LargeDict
from kvorum.base.limits import MAX_LEASE_TTL_SECONDS
from kvorum.proto.lease_pb2 import Lease
from kvorum.state.lease.codec import encode
from kvorum.state.lease.deadlines import MAX_RENEWED_LEASES_PER_SEARCH, Deadlines, Spread
from kvorum.state.lease.lessor import (
    _STEP_LEASES,
    LEASE_REVOKE_BURST,
    MAX_LEASE_CHECKPOINTS_PER_ENTRY,
    Lessor,
)
from kvorum.state.lease.types import NotPrimaryError, TimeToLive, choose_id, minimum_ttl
from tests.support.colliding import count_predictable_hashes
from tests.support.counting.work import count_lines, peak_bytes
from tests.support.tables import MemoryTable


def lessor(table: MemoryTable | None = None, interval: float | None = None, primary: bool = True) -> Lessor:
    made = Lessor(table or MemoryTable(), minimum_ttl=2, checkpoint_interval=interval)
    if primary:
        made.promote(0.0, 0.0)
    return made


def in_order(leases: Lessor) -> list[int]:
    """Return the IDs of all leases in the order in which they expire."""
    return [lease_id for _, lease_id in sorted(leases.expiries(map(number_of, leases.names())))]


@pytest.mark.parametrize(
    ("ticks", "tick_ms", "ttl"), [(10, 100, 2), (10, 1000, 15), (20, 100, 3), (5, 100, 1), (3, 300, 2)]
)
def test_the_shortest_ttl_outlives_an_election(ticks: int, tick_ms: int, ttl: int) -> None:
    assert minimum_ttl(ticks, tick_ms) == ttl


def test_chosen_ids_are_positive_and_unused() -> None:
    numbers = iter([0, 1 << 63, 7, (1 << 64) - 1])
    assert choose_id(lambda: next(numbers), lambda lease_id: lease_id == 7) == (1 << 63) - 1


def test_granted_ttls_and_rejected_grants() -> None:
    leases = lessor()
    assert leases.grant(1, 0, 0.0) == 1
    assert leases.grant(-5, 10, 0.0) == 10
    assert leases.grant(3, MAX_LEASE_TTL_SECONDS, 0.0) == MAX_LEASE_TTL_SECONDS
    for lease_id, ttl, error in [
        (0, 5, errors.ERR_LEASE_NOT_FOUND()),
        (1, 5, errors.ERR_LEASE_EXIST()),
        (1, MAX_LEASE_TTL_SECONDS + 1, errors.ERR_LEASE_TTL_TOO_LARGE()),
    ]:
        with pytest.raises(errors.EtcdError) as raised:
            leases.grant(lease_id, ttl, 0.0)
        assert raised.value == error
    assert in_order(leases) == [1, -5, 3]


def test_keys_follow_the_last_put() -> None:
    leases = lessor()
    leases.grant(1, 10, 0.0)
    leases.grant(2, 10, 0.0)
    for key in (b"b", b"c", b"a"):
        leases.attach(key, 1)
    leases.attach(b"c", 2)
    leases.detach(b"b")
    leases.detach(b"unknown")
    assert (leases.keys(1), leases.keys(2)) == ([b"a"], [b"c"])
    assert (leases.lease_of(b"c"), leases.lease_of(b"b")) == (2, 0)
    leases.attach(b"a", 1)
    leases.attach(b"B", 1)
    assert leases.revoke(1) == [b"B", b"a"]
    assert leases.lease_of(b"a") == 0
    assert 1 not in leases
    with pytest.raises(errors.EtcdError, match="requested lease not found"):
        leases.revoke(1)


def test_time_to_live_is_in_whole_seconds_and_may_be_negative() -> None:
    leases = lessor()
    leases.grant(1, 10, 0.0)
    assert leases.time_to_live(1, 0.5) == TimeToLive(9, 10)
    assert leases.time_to_live(1, 10.5) == TimeToLive(0, 10)
    assert leases.expired(10.5) == [1]
    assert leases.time_to_live(1, 12.0) == TimeToLive(-2, 10)


def test_an_expired_lease_is_revoked_and_not_renewed() -> None:
    leases = lessor()
    leases.grant(1, 10, 0.0)
    assert leases.renew(1, 9.0) == 10
    assert leases.expired(18.9) == []
    assert leases.renew(1, 19.0) is None
    ended: list[bool] = []
    leases.when_ended(1, ended.append)
    leases.when_ended(1, ended.extend)  # type: ignore[arg-type]
    leases.cancel_when_ended(1, ended.extend)  # type: ignore[arg-type]
    assert leases.expired(19.0) == [1]
    assert leases.expired(20.0) == []
    assert leases.expired(22.0) == [1], "handed out again, as its revocation seems lost"
    assert ended == []
    leases.revoke(1)
    assert ended == [True]
    assert leases.renew(1, 19.0) == 0


def test_only_a_primary_renews_leases_and_returns_their_ttls() -> None:
    leases = lessor()
    leases.grant(1, 10, 0.0)
    ended: list[bool] = []
    leases.expired(10.0)
    leases.when_ended(1, ended.append)
    leases.demote()
    assert ended == [False]
    assert leases.expired(1000.0) == []
    assert leases.renew(1, 0.0) is None
    with pytest.raises(NotPrimaryError):
        leases.time_to_live(1, 0.0)
    leases.grant(2, 5, 1.0)
    assert in_order(leases) == [1, 2]
    leases.promote(1.5, 100.0)
    assert leases.time_to_live(1, 100.0) == TimeToLive(11, 10)
    assert leases.time_to_live(2, 100.0) == TimeToLive(6, 5)


def test_checkpoints_preserve_remaining_ttls_across_a_restart() -> None:
    table = MemoryTable()
    leases = lessor(table, interval=300.0)
    leases.grant(1, 1000, 0.0)
    leases.grant(2, 300, 0.0)
    assert leases.due_checkpoints(299.0) == []
    assert leases.due_checkpoints(300.5) == [(1, 700)]
    leases.checkpoint(1, 700, 300.6)
    leases.checkpoint(99, 5, 300.6)
    restarted = lessor(table, interval=300.0, primary=False)
    restarted.promote(1.0, 10_000.0)
    assert restarted.time_to_live(1, 10_000.0) == TimeToLive(701, 1000)
    assert restarted.time_to_live(2, 10_000.0) == TimeToLive(301, 300)


def test_a_checkpoint_cannot_exceed_the_longest_ttl() -> None:
    """The time to live would not fit into a response."""
    table = MemoryTable()
    leases = lessor(table, primary=False)
    leases.grant(1, 2, 0.0)
    leases.checkpoint(1, 2**63 - 1, 0.0)
    for each in (leases, lessor(table, primary=False)):
        each.promote(0.0, 0.0)
        assert each.time_to_live(1, 0.0).remaining == limits.MAX_LEASE_TTL_SECONDS


def test_a_checkpoint_does_not_shorten_a_lease_after_an_election() -> None:
    leases = lessor(interval=300.0)
    leases.grant(1, 1000, 0.0)
    leases.promote(1.0, 500.0)
    leases.checkpoint(1, 700, 800.0)
    assert leases.time_to_live(1, 800.0) == TimeToLive(701, 1000)


def test_a_renewal_waits_until_the_checkpoint_is_reset_in_the_log() -> None:
    leases = lessor(interval=300.0)
    leases.grant(1, 1000, 0.0)
    assert not leases.needs_reset(1)
    assert leases.due_checkpoints(300.0) == [(1, 700)]
    assert leases.needs_reset(1), "the checkpoint is on its way and would come after the renewal"
    leases.checkpoint(1, 700, 300.1)
    assert leases.needs_reset(1)
    leases.checkpoint(1, 0, 300.2)
    assert not leases.needs_reset(1)
    assert leases.renew(1, 300.2) == 1000
    leases.demote()
    leases.promote(0.0, 300.3)
    assert leases.time_to_live(1, 300.3) == TimeToLive(1000, 1000)


def test_checkpoints_per_entry_are_limited() -> None:
    leases = lessor(interval=10.0)
    for lease_id in range(1, MAX_LEASE_CHECKPOINTS_PER_ENTRY + 8):
        leases.grant(lease_id, 100, 0.0)
    assert len(leases.due_checkpoints(10.0)) == MAX_LEASE_CHECKPOINTS_PER_ENTRY
    assert len(leases.due_checkpoints(10.0)) == 7
    assert leases.due_checkpoints(10.0) == []


def test_records_equal_etcds() -> None:
    table = MemoryTable()
    leases = lessor(table, interval=5.0)
    leases.grant(0x123456789, 60, 0.0)
    leases.grant(-2, 60, 0.0)
    leases.checkpoint(-2, 20, 1.0)
    assert (
        table.records[bytes.fromhex("0000000123456789")] == Lease(ID=0x123456789, TTL=60).SerializeToString()
    )
    expected = Lease(ID=-2, TTL=60, RemainingTTL=20).SerializeToString()
    assert table.records[b"\xff" * 7 + b"\xfe"] == expected == encode(-2, 60, 20)
    leases.revoke(-2)
    assert list(table.records) == [name_of(0x123456789)]


def test_a_restart_restores_leases_and_their_keys() -> None:
    table = MemoryTable()
    before = lessor(table)
    before.grant(1, 10, 0.0)
    table.put(name_of(7), encode(7, 1, 0))
    after = lessor(table, primary=False)
    attached = LargeDict({b"a": 1, b"b": 7, b"c": 99}.items())
    after.reattach(attached, group_keys(attached))
    assert (after.keys(1), after.keys(7), after.keys(99), len(after)) == ([b"a"], [b"b"], [], 2)
    after.promote(0.0, 0.0)
    assert after.time_to_live(7, 0.0) == TimeToLive(1, 1), "the TTL that all members have"
    assert (after.expired(1.9), after.expired(2.0)) == ([], [7]), "this member's minimum"
    after.check_invariants()


@pytest.mark.parametrize(("tick", "most"), [(0.1, LEASE_REVOKE_BURST), (0.5, 500)])
@pytest.mark.long
def test_ten_thousand_expired_leases_are_revoked_at_a_limited_rate(tick: float, most: int) -> None:
    leases = lessor()
    for lease_id in range(1, 10_001):
        leases.grant(lease_id, 5, 0.0)
    seen: set[int] = set()
    assert not leases.expired(5.0 - tick)
    now = 5.0
    while len(seen) < 10_000:
        batch = leases.expired(now)
        assert len(batch) <= most
        for lease_id in batch:
            leases.revoke(lease_id)
        seen.update(batch)
        now += tick
    assert now == pytest.approx(15.0, abs=3 * tick)
    assert len(leases) == 0
    leases.check_invariants()


def test_a_new_leader_spreads_expiries_and_shortens_no_lease() -> None:
    leases = lessor(primary=False)
    for lease_id in range(1, 5001):
        leases.grant(lease_id, 60, 0.0)
    leases.promote(1.0, 100.0)
    leases.continue_election()
    at = sorted(leases.time_to_live(lease_id, 100.0).remaining for lease_id in range(1, 5001))
    assert at[0] == 61
    for second in range(61, at[-1] + 1):
        assert at.count(second) <= 750
    assert at[-1] == 61 + (5000 - 1) // 750


@pytest.mark.interpreted
def test_an_election_takes_many_short_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """With 500,000 leases, it would block the event loop for a second. So would freeing their deadlines."""
    monkeypatch.setattr("kvorum.state.lease.lessor._STEP_LEASES", _STEP_LEASES // 250)
    leases = lessor(primary=False)
    for lease_id in range(1, 2001):
        leases.grant(lease_id, 60, 0.0)
    for change in (partial(leases.promote, 1.0, 100.0), leases.demote, partial(leases.promote, 1.0, 100.0)):
        for turn in (change, *[leases.continue_election, partial(leases.expired, 100.0)] * 100):
            references = sum(map(sys.getrefcount, leases.names()))
            assert count_lines(turn) < 1500
            assert references - sum(map(sys.getrefcount, leases.names())) < 200


def test_renewals_do_not_touch_the_heap() -> None:
    deadlines = Deadlines[int]()
    for name in range(1000):
        deadlines.set(name, 60.0)
    for second in range(1, 50):
        for name in range(1000):
            deadlines.set(name, 60.0 + second)
    assert deadlines.entries == 1000
    assert deadlines.take(60.0, 10) == []
    assert deadlines.next_at() == 109.0
    assert deadlines.entries == 1000


def test_take_limits_the_entries_it_examines() -> None:
    deadlines = Deadlines[int]()
    for name in range(3 * MAX_RENEWED_LEASES_PER_SEARCH):
        deadlines.set(name, 60.0)
    for name in range(3 * MAX_RENEWED_LEASES_PER_SEARCH - 1):
        deadlines.set(name, 120.0)
    taken = [deadlines.take(60.0, 1) for _ in range(4)]
    assert [len(batch) for batch in taken] == [0, 0, 1, 0]
    assert taken[2] == [(60.0, 3 * MAX_RENEWED_LEASES_PER_SEARCH - 1)]
    deadlines.check_invariants()


@pytest.mark.interpreted
def test_a_list_of_all_leases_is_made_quickly() -> None:
    leases = lessor(MemoryTable())
    for lease_id in range(1, 1001):
        leases.grant(lease_id, 60, 0.0)
    assert count_lines(leases.names) < 20
    assert peak_bytes(leases.names) < 10 * 1000, "only the list is new"
    assert sorted(map(number_of, leases.names())) == [*range(1, 1001)]


@pytest.mark.interpreted
def test_keys_are_attached_quickly_after_a_snapshot() -> None:
    """Only the grouping takes long, which another thread does before the snapshot is installed."""
    leases = lessor(MemoryTable())
    for lease_id in range(1, 101):
        leases.grant(lease_id, 60, 0.0)
    attached = LargeDict({b"%d" % number: number % 100 + 1 for number in range(5000)}.items())
    keys = group_keys(attached)
    assert count_lines(leases.reattach, attached, keys) < 1000
    assert leases.attached(1) is keys[name_of(1)], "the keys are not copied"
    leases.check_invariants()


def test_chosen_ids_do_not_slow_leases_down() -> None:
    leases, ids = lessor(), range(1, 101)
    for lease_id in ids:
        leases.grant(lease_id, 60, 0.0)
        leases.checkpoint(lease_id, 30, 0.0)
    attached = LargeDict({b"%d" % lease_id: lease_id for lease_id in ids}.items())
    leases.reattach(attached, group_keys(attached))
    assert leases.expired(100.0)
    assert count_predictable_hashes(leases) == 0


def test_chosen_ttls_do_not_slow_an_election_down() -> None:
    spread = Spread(0.0, 2)
    for ttl in (*range(100), *range(50)):
        spread.choose(ttl)
    assert count_predictable_hashes(spread) == 0


@pytest.mark.slow
def test_no_removal_rebuilds_all_deadlines() -> None:
    deadlines, count = Deadlines[int](), 200_000
    for name in range(count):
        deadlines.set(name, name * 7919 % count)
    sizes = [deadlines.entries]
    for name in range(count // 2 + 100):  # the rebuild begins after half of them, and is not complete
        deadlines.remove(name)
        sizes.append(deadlines.entries)
    assert 0 < max(before - after for before, after in pairwise(sizes)) <= 16
    deadlines.check_invariants()
    taken = []
    while deadlines:
        taken += deadlines.take(count, 1000)
    assert taken == sorted((name * 7919 % count, name) for name in range(count // 2 + 100, count))
