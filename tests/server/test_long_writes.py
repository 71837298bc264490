"""Entries that change or compare very many keys are applied in steps, but visible all at once."""

import asyncio
import contextlib
import threading
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from itertools import pairwise
from pathlib import Path
from typing import Final

import grpc
import pytest
from bench.harness.load import generator
from google.protobuf.message import Message

from kvorum.api.v3.service import apply_request
from kvorum.errors import ERR_KEY_NOT_FOUND, ERR_TIMEOUT, ERR_TOO_MANY_OPS
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as epb
from kvorum.runtime import scheduler
from kvorum.server.passwords import matches_now
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.state.watch.stream import WatchStream
from tests.net.grpc.grpc_kit import prefixed
from tests.support.client import Client, op_delete, op_put, refused_with
from tests.support.clients.streams import WatchCall
from tests.support.counting.turns import MB, watched_turns
from tests.support.inside import WAIT_SECONDS, Inside, running_inside
from tests.support.lanes import one_step_a_turn
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

KEYS: Final = 6000
DELETION_CALLS: Final = 65_000
"""The first turn of a long entry has up to five steps, which delete 2,560 keys."""
LEASE: Final = 7
DELETE_PATH: Final = "/etcdserverpb.KV/DeleteRange"


def fill(client: Client, **fields: int) -> None:
    for first in range(0, KEYS, 128):
        numbers = range(first, min(first + 128, KEYS))
        client.txn(success=[op_put(b"k%06d" % number, b"v", **fields) for number in numbers])


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    """Its log is not replayed, because that would also read the ranges of calls that have ended."""
    with running_inside(tmp_path_factory.mktemp("long-writes"), replay=False) as inside:
        yield inside


@contextlib.contextmanager
def proposing(inside: Inside, number: int, request: Callable[[], Message], count: int = 16) -> Iterator[None]:
    """Keep some proposals in flight while the ``with`` block runs."""
    done = threading.Event()

    def propose(_result: object = None) -> None:
        if not done.is_set():
            inside.node.proposer.propose(number, request().SerializeToString(), propose)

    for _ in range(count):
        inside.call(propose)
    try:
        yield
    finally:
        done.set()


def next_pause(inside: Inside, action: Callable[[], object] = lambda: None) -> threading.Event:
    """Run ``action`` between two steps of the next long entry, and return an event that is set after that.

    The check runs in every turn of the loop. The test's thread could miss the whole entry on a busy machine.
    """
    paused = threading.Event()

    def check() -> None:
        if inside.node.store.paused:
            action()
            paused.set()
        else:
            inside.loop.call_soon(check)

    inside.call(check)
    return paused


@pytest.mark.interpreted
def test_a_deletion_is_visible_completely_or_not_at_all(inside: Inside) -> None:
    with Client(inside.endpoint) as client, Client(inside.endpoint) as other:
        fill(client)
        before = client.status().header.revision
        began, done = threading.Event(), threading.Event()
        counts: set[int] = set()

        def look() -> None:
            while not done.is_set():
                found = other.range(b"k", b"l", serializable=True, count_only=True)
                page = other.range(b"k", b"l", serializable=True, limit=3)
                counts.update((found.count, page.count))
                began.set()
                assert found.count == (KEYS if found.header.revision == before else 0)
                assert (len(page.kvs) == 3) == (page.header.revision == before)
                assert (other.get(b"k000000", serializable=True) is None) <= (
                    other.status().header.revision > before
                )

        looking = threading.Thread(target=look)
        with watched_turns(inside) as turns:
            looking.start()
            assert began.wait(WAIT_SECONDS)
            deleted = client.delete(b"k", b"l")
            done.set()
        looking.join()
        assert deleted.deleted == KEYS
        assert deleted.header.revision == before + 1
        assert counts <= {0, KEYS}
        assert KEYS in counts
        turns.check(calls=DELETION_CALLS)
        assert client.range(b"k", b"l").count == 0
    inside.call(inside.node.store.check_invariants)


@pytest.mark.interpreted
def test_watchers_of_a_large_revision_do_not_block_the_loop(inside: Inside) -> None:
    with Client(inside.endpoint) as client, WatchCall(client) as live, WatchCall(client) as late:
        fill(client)
        live.create(b"k", b"l", prev_kv=True)
        with watched_turns(inside) as turns:
            revision = client.delete(b"k", b"l").header.revision
            client.put(b"k", b"next")
            deleted = live.take()
            assert live.take().events[0].kv.value == b"next"
            late.create(b"k", b"l", prev_kv=True, start_revision=revision)
            assert late.take().events == deleted.events
        turns.check(calls=DELETION_CALLS)
        assert [event.kv.key for event in deleted.events] == [b"k%06d" % number for number in range(KEYS)]
        assert {(event.kv.mod_revision, event.prev_kv.value) for event in deleted.events} == {
            (revision, b"v")
        }
        client.delete(b"k")


@pytest.mark.interpreted
def test_many_overlapping_watches_do_not_block_the_loop(inside: Inside) -> None:
    """Neither time nor memory may grow with the changes times the ranges that match them."""
    count = 300
    with Client(inside.endpoint) as client, WatchCall(client) as many, WatchCall(client) as other:
        fill(client)
        for number in range(count):
            many.ask(b"k%06d" % number, b"x")
        assert all(many.take().created for _ in range(count))
        other.create(b"k000001")
        with watched_turns(inside) as turns:
            revision = client.delete(b"k", b"l").header.revision
            assert other.events(1)[0].kv.mod_revision == revision
            client.txn(success=[op_put(b"k%06d" % number, b"") for number in range(100)])
            assert other.events(1)[0].kv.mod_revision == revision + 1
        turns.check(calls=DELETION_CALLS)
        got = many.take()
        assert [event.kv.key for event in got.events] == [b"k%06d" % n for n in range(got.watch_id, KEYS)]
        client.delete(b"k", b"l")


def test_events_for_very_many_watches_take_several_turns(inside: Inside) -> None:
    """The next entry waits until all watches have the events of the one before."""
    node, hub = inside.node, inside.node.watch_hub
    watches, puts = 30_000, 3
    body = pb.PutRequest(key=b"popular").SerializeToString()
    totals: list[int] = []
    """The hub's number of events after each turn of the loop."""

    def open_streams() -> list[WatchStream]:
        streams = [hub.open_stream(0.0) for _ in range(30)]
        for number in range(watches):
            streams[number % 30].create(pb.WatchCreateRequest(key=b"popular"), 0.0)
        return streams

    def end_turn() -> None:
        totals.append(hub.events)
        if totals[-1] < totals[0] + puts * watches:
            inside.loop.call_soon(end_turn)

    async def put() -> None:
        end_turn()
        await asyncio.gather(
            *(apply_request(node.proposer, request_numbers.PUT, body, b"") for _ in range(puts))
        )

    streams = inside.call(open_streams)
    inside.run(put())
    while inside.call(lambda: hub.delivery is not None):
        pass
    for stream in streams:
        inside.call(stream.close)
    assert totals[-1] == totals[0] + puts * watches
    assert max(after - before for before, after in pairwise(totals)) < watches


@pytest.mark.interpreted
def test_long_keys_do_not_block_the_loop(inside: Inside) -> None:
    names = [b"long%02d" % number + bytes(1_000_000) for number in range(20)]
    with Client(inside.endpoint) as client, WatchCall(client) as watch:
        client.grant(600, LEASE)
        for name in names:
            client.put(name, b"", lease=LEASE)
        watch.create(b"long", b"lonh")
        with watched_turns(inside) as turns:
            request = pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True)
            found = client.call("etcdserverpb.Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse)
            assert client.delete(b"long", b"long10").deleted == 10
            client.revoke(LEASE)
            deleted = [event.kv.key for event in watch.events(20)]
        turns.check(size=17 * MB)
    assert (found.ID, found.grantedTTL, [*found.keys]) == (LEASE, 600, names)
    assert deleted == names


def test_an_observer_of_an_election_gets_a_large_revision_in_several_turns(inside: Inside) -> None:
    turns: list[int] = []
    """How many changes the observer got in each turn of the loop."""

    def end_turn() -> None:
        turns.append(0)

    def changed(_key: bytes, _kv: bytes | None) -> None:
        if not turns or not turns[-1]:
            inside.loop.call_soon(end_turn)
        turns[-1:] = [turns[-1] + 1 if turns else 1]

    with Client(inside.endpoint) as client:
        fill(client)
        observer = inside.call(lambda: inside.node.key_observers.observe_prefix(b"k", changed))
        client.delete(b"k", b"l")
        inside.call(lambda: inside.node.key_observers.remove(observer))
    assert sum(turns) == KEYS
    assert max(turns) < KEYS / 2


@pytest.mark.interpreted
def test_large_values_are_deleted_a_few_at_a_time(inside: Inside) -> None:
    """Their previous values are read for the response."""
    with Client(inside.endpoint) as client:
        for number in range(30):
            client.put(b"k%03d" % number, bytes(500_000))
        with watched_turns(inside) as turns:
            deleted = client.delete(b"k", b"l", prev_kv=True)
        assert [kv.key for kv in deleted.prev_kvs] == [b"k%03d" % number for number in range(30)]
        turns.check(size=17 * MB)


@pytest.mark.interpreted
def test_revoking_a_lease_deletes_its_keys(inside: Inside) -> None:
    with Client(inside.endpoint) as client:
        client.grant(600, LEASE)
        fill(client, lease=LEASE)
        with watched_turns(inside) as turns:
            looked = client.time_to_live(LEASE, keys=True)
        assert list(looked.keys) == [b"k%06d" % number for number in range(KEYS)]
        assert (looked.ID, looked.grantedTTL) == (LEASE, 600)
        turns.check(calls=12_000)
        before = client.status().header.revision
        with watched_turns(inside) as turns:
            assert client.revoke(LEASE).header.revision == before + 1
        turns.check(calls=150_000)  # each key is deleted separately
        assert client.range(b"k", b"l").count == 0
        assert LEASE not in client.leases()
    inside.call(inside.node.lessor.check_invariants)


@pytest.mark.interpreted
def test_a_transaction_that_fails_at_its_end_changes_nothing(inside: Inside) -> None:
    with Client(inside.endpoint) as client:
        fill(client)
        before = client.status().header.revision
        failing = pb.TxnRequest(success=[op_delete(b"k", b"\0"), op_put(b"k000001", b"", ignore_value=True)])
        body = failing.SerializeToString()  # only a member of etcd proposes this
        applied: Future[Result] = Future()
        with watched_turns(inside) as turns:
            inside.call(lambda: inside.node.proposer.propose(request_numbers.TXN, body, applied.set_result))
            assert applied.result(WAIT_SECONDS).error == ERR_KEY_NOT_FOUND()
        turns.check(calls=DELETION_CALLS)
        found = client.range(b"k", b"l", count_only=True)
        assert (found.count, found.header.revision) == (KEYS, before)
        compare = pb.Compare(key=b"k", range_end=b"l", target=pb.Compare.CompareTarget.VERSION, version=2)
        with watched_turns(inside) as turns:
            answer = client.txn([compare], [op_put(b"x", b"")], [op_delete(b"k", b"l")])
        turns.check(calls=DELETION_CALLS)
        assert not answer.succeeded
        assert answer.responses[0].response_delete_range.deleted == KEYS
    inside.call(inside.node.store.check_invariants)


def test_the_operations_of_nested_transactions_are_limited(inside: Inside) -> None:
    """Without a limit, one request could have 42 x 42 x 42 operations."""

    def nested(breadth: int) -> list[pb.RequestOp]:
        return [
            pb.RequestOp(
                request_txn=pb.TxnRequest(
                    success=[op_put(b"n%d/%d" % (outer, inner), b"") for inner in range(breadth)]
                )
            )
            for outer in range(breadth)
        ]

    with Client(inside.endpoint) as client:
        assert len(client.txn(success=nested(31)).responses) == 31
        with refused_with(ERR_TOO_MANY_OPS()):
            client.txn(success=nested(32))
        client.delete(b"n", b"o")


def test_ranges_of_a_write_transaction_end_with_its_call(inside: Inside) -> None:
    """Its writes are applied, because the other members apply them too."""
    slow = pb.RangeRequest(key=b"k", range_end=b"l", limit=1, sort_target="VALUE", sort_order="ASCEND")
    nested = pb.RequestOp(request_txn=pb.TxnRequest(success=110 * [pb.RequestOp(request_range=slow)]))
    body = pb.TxnRequest(success=[*9 * [nested], op_put(b"x", b"last")]).SerializeToString()
    with Client(inside.endpoint) as client:
        fill(client)
        node, before = inside.node, inside.node.store.counters.ranges

        async def time_out_after_the_first_ranges() -> None:
            node.proposer.propose(request_numbers.TXN, body, lambda result: None)
            # The store counts a transaction's ranges only at its end.
            while (txn := node.store._writing) is None or txn.ranges <= 2:  # noqa: ASYNC110 - in every turn
                await asyncio.sleep(0)
            node.proposer.proposals.fail_all(ERR_TIMEOUT())

        inside.run(time_out_after_the_first_ranges())
        assert client.range(b"x").kvs[0].value == b"last"
        assert 2 < node.store.counters.ranges - before < 20
        client.delete(b"k", b"y")


def test_a_campaign_with_a_large_value(inside: Inside) -> None:
    """The second call reads the value of the first one, a response in several pieces."""
    request = epb.CampaignRequest(name=b"election", lease=LEASE, value=bytes(100_000))
    with Client(inside.endpoint) as client:
        client.grant(600, LEASE)
        first, second = (
            client.call("v3electionpb.Election/Campaign", request, epb.CampaignResponse) for _ in range(2)
        )
        assert first.leader == second.leader
        client.revoke(LEASE)


def test_no_lease_expires_while_a_long_entry_is_applied(inside: Inside) -> None:
    """Meanwhile no lease can be renewed, except on a member that is alone."""

    def skip() -> None:
        inside.loop.skipped_seconds += 20.0

    with Client(inside.endpoint) as client, Client(inside.endpoint) as other:
        fill(client)
        client.grant(15, LEASE)
        skipped = next_pause(inside, skip)
        with contextlib.suppress(grpc.RpcError):  # the call times out as well
            client.delete(b"k", b"l")
        assert skipped.is_set()
        assert other.range(b"k", b"l", count_only=True).count == 0
        assert other.time_to_live(LEASE).TTL > 0
        other.revoke(LEASE)


def test_long_entries_in_a_row_leave_time_for_jobs_and_leases(tmp_path: Path) -> None:
    compare = pb.Compare(key=b"k", range_end=b"l", target=pb.Compare.VERSION, result=pb.Compare.GREATER)
    request = pb.TxnRequest(compare=[compare], success=[op_put(b"other", b"")])
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        fill(client)
        with proposing(inside, request_numbers.TXN, lambda: request, 3):
            client.grant(2, LEASE)
            client.compact(client.put(b"leased", b"", lease=LEASE).header.revision, physical=True)
            assert client.hash_kv().hash
            method = "etcdserverpb.Maintenance/Snapshot"
            assert list(client.stream(method, pb.SnapshotRequest(), pb.SnapshotResponse))
            wait_until(lambda: client.get(b"leased") is None)


@pytest.mark.slow
def test_a_defragmentation_ends_beside_many_writes(tmp_path: Path) -> None:
    puts = pb.TxnRequest(success=[op_put(b"%d" % number, b"") for number in range(128)])
    with running_inside(tmp_path / "member") as inside, proposing(inside, request_numbers.TXN, lambda: puts):
        asyncio.run_coroutine_threadsafe(inside.node.background_jobs.defragmenter.run(), inside.loop).result(
            120
        )


def test_a_compaction_ends_beside_many_later_ones(tmp_path: Path) -> None:
    with (
        running_inside(tmp_path / "member") as inside,
        proposing(inside, request_numbers.PUT, lambda: pb.PutRequest(key=b"k")),
        proposing(
            inside,
            request_numbers.COMPACTION,
            lambda: pb.CompactionRequest(revision=inside.node.store.revision),
        ),
    ):
        wait_until(lambda: inside.node.store.compact_revision > 1000)
        finished = threading.Event()
        inside.call(lambda: inside.node.background_jobs.when_compacted(finished.set))
        assert finished.wait(WAIT_SECONDS)


def test_later_entries_and_snapshots_wait_for_a_long_entry(tmp_path: Path) -> None:
    """The history of the shared member would take many seconds to hash."""
    with (
        running_inside(tmp_path / "member") as inside,
        Client(inside.endpoint) as client,
        Client(inside.endpoint) as other,
    ):
        fill(client)
        before = client.status().header.revision
        paused = next_pause(inside)
        deleting = threading.Thread(target=client.delete, args=(b"k", b"l"))
        deleting.start()
        assert paused.wait(WAIT_SECONDS)
        hashed = threading.Thread(target=other.hash)
        hashed.start()
        assert other.put(b"after", b"").header.revision == before + 2
        assert other.hash_kv().header.revision == before + 2
        deleting.join()
        hashed.join()
        assert other.range(b"\0", b"\0", count_only=True).count == 1


@pytest.mark.parametrize("path", ["/health", "/readyz"])
def test_a_member_is_healthy_while_it_applies_a_long_entry(
    inside: Inside, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    """A probe that had to wait could restart the member, which would then apply the entry again."""
    with Client(inside.endpoint) as client:
        fill(client)
        with monkeypatch.context() as patch:
            one_step_a_turn(patch, "long", rest_turns=10**9)
            patch.setattr(scheduler, "REST_SECONDS", 0.3)  # the entry makes little progress
            paused = next_pause(inside)
            deleting = threading.Thread(target=client.delete, args=(b"k", b"l"))
            deleting.start()
            assert paused.wait(WAIT_SECONDS)
            with urllib.request.urlopen(f"http://{inside.endpoint}{path}", timeout=WAIT_SECONDS) as answer:
                assert answer.status == 200
            assert deleting.is_alive()
        deleting.join()


def test_a_member_is_healthy_while_it_applies_many_entries(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    """5,000 Lock calls on one name take seconds, because each looks at all keys before its own."""
    node = inside.node
    body = pb.PutRequest(key=b"other").SerializeToString()

    async def count_waiting_puts() -> int:
        puts = [
            asyncio.ensure_future(apply_request(node.proposer, request_numbers.PUT, body, b""))
            for _ in range(500)
        ]
        await puts[0]
        await node.reader.linearizable_read(is_health_check=True)
        waiting = sum(not put.done() for put in puts)
        await asyncio.gather(*puts)
        return waiting

    one_step_a_turn(monkeypatch, "consensus")  # one entry in each turn
    assert inside.run(count_waiting_puts())


def test_an_interrupted_entry_is_applied_again(tmp_path: Path) -> None:
    """A member that stops between two steps closes its database without a commit, as a crash would."""
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        fill(client)
        revision = client.status().header.revision
        next_pause(inside, inside.member.running.core.driver.stop)
        with pytest.raises(grpc.RpcError):
            client.delete(b"k", b"l")
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        found = client.range(b"k", b"l", count_only=True)
        assert (found.count, found.header.revision) == (0, revision + 1)
        inside.call(inside.node.store.check_invariants)


@pytest.mark.interpreted
def test_many_entries_at_once_hold_up_nothing(inside: Inside) -> None:
    """Each deletion is small enough to be applied at once, and all are committed together."""
    deletions = (
        pb.DeleteRangeRequest(key=b"k%06d" % first, range_end=b"k%06d" % (first + 250))
        for first in range(0, KEYS, 250)
    )
    with Client(inside.endpoint) as client:
        fill(client)
        with watched_turns(inside) as turns:
            bodies = (prefixed(deletion.SerializeToString()) for deletion in deletions)
            generator.run(inside.endpoint, DELETE_PATH, bodies, connections=1, in_flight=KEYS // 250)
        assert client.range(b"k", b"l").count == 0
    turns.check()


@pytest.mark.interpreted
def test_passwords_in_log_entries_hold_up_nothing(inside: Inside) -> None:
    """Members of etcd 3.4 log passwords, so that every member has to hash them."""
    add = pb.AuthUserAddRequest(name="old", password="first").SerializeToString()
    change = pb.AuthUserChangePasswordRequest(name="old", password="second").SerializeToString()
    with watched_turns(inside) as turns:
        inside.run(apply_request(inside.node.proposer, request_numbers.AUTH_USER_ADD, add, b""))
        inside.run(
            apply_request(inside.node.proposer, request_numbers.AUTH_USER_CHANGE_PASSWORD, change, b"")
        )
    stored = inside.call(lambda: inside.node.auth.store.known_user("old").password)
    assert matches_now(b"second", stored)
    assert not turns.builtins["hashpw"]
    turns.check()
