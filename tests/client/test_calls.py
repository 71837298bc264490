"""Every kind of call, against a member of Kvorum and one of etcd."""

import asyncio
import copy
import dataclasses
import math
import pickle
import threading
import time
from datetime import timedelta
from typing import Any
from urllib.request import urlopen

import pytest

import kvorum.client
from kvorum import embed
from kvorum.client import (
    AsyncClient,
    Client,
    CompactedError,
    DeadlineExceededError,
    Delete,
    EtcdError,
    Event,
    FutureRevisionError,
    Get,
    KeyValue,
    LeaseNotFoundError,
    Put,
    RequestTooLargeError,
    Txn,
    exists,
    from_key,
    lease_of,
    missing,
    prefix,
    span,
    value,
    version,
)
from kvorum.client.transport.calls import only_reads
from kvorum.embed.links.connection import Fault
from kvorum.proto import rpc_pb2 as pb
from tests.client.asynchronous import with_clients
from tests.client.root import enable_root
from tests.support.process import Member
from tests.support.waiting import NEVER_SECONDS, wait_until


def test_put_get_and_delete(client: Client) -> None:
    first = client.put("plain", "1")
    second = client.put("plain", b"2", previous=True)
    assert second.revision == first.revision + 1
    assert second.previous is not None
    assert second.previous.text == "1"
    found = client.get("plain")
    assert found is not None
    assert (found.key, found.value, found.version, found.mod_revision) == (b"plain", b"2", 2, second.revision)
    old = client.get("plain", revision=first.revision)
    assert old is not None
    assert old.text == "1"
    deleted = client.delete("plain", previous=True)
    assert deleted
    assert [kv.text for kv in deleted.previous] == ["2"]
    assert not client.delete("plain")
    assert client.get("plain") is None


def test_a_value_that_is_none_does_not_count_as_written(client: Client) -> None:
    """For a member, a put without a value keeps the one that is there."""
    nothing: Any = None
    with pytest.raises(TypeError, match="str or bytes, not NoneType"):
        client.put("nothing", nothing)
    with pytest.raises(TypeError, match="str or bytes, not NoneType"):
        client.transact(lambda txn: txn.put("nothing", nothing))


def test_a_wrong_argument_is_named(client: Client) -> None:
    wrong: Any = "mod"
    with pytest.raises(TypeError, match="Get, Put, Delete or Txn, not str"):
        client.txn(then=[wrong])
    with pytest.raises(TypeError, match="a condition is a comparison"):
        client.txn(when=[wrong])
    with pytest.raises(ValueError, match=r"sort_by is one of .*'mod_revision'.*, not 'mod'"):
        client.range("a", sort_by=wrong)
    with pytest.raises(ValueError, match="access is one of 'read', "):
        client.roles.grant("role", "a", wrong)


def test_a_key_is_compared_with_a_lease(client: Client) -> None:
    with client.lease(60) as lease:
        client.put("leased", "", lease=lease)
        assert client.txn(when=[lease_of("leased") == lease]).succeeded
        assert not client.txn(when=[lease_of("leased") != lease]).succeeded


def test_ranges(client: Client) -> None:
    for number in range(7):
        client.put(f"range/{number}", str(number % 3))
    every = client.range(prefix("range/"))
    assert [kv.name for kv in every] == [f"range/{number}" for number in range(7)]
    some = client.range(prefix("range/"), limit=2, sort_by="value", descending=True)
    assert ([kv.text for kv in some], some.more, some.total) == (["2", "2"], True, 7)
    assert client.count(span("range/2", "range/5")) == 3
    assert not client.delete(span("range/2", "\0"))
    assert client.range(span("", "range/3"))[-1].name == "range/2"
    assert b"range/2" in [kv.key for kv in client.range(from_key(""), keys_only=True)]
    assert [kv.value for kv in client.range(span("range/2", "range/3"), keys_only=True)] == [b""]
    assert client.range(from_key("range/6"))[0].name == "range/6"


def test_a_scan_shows_one_revision(client: Client) -> None:
    for number in range(10):
        client.put(f"scan/{number}", "old")
    pages = client.pages(prefix("scan/"), page_size=3)
    first = next(pages)
    client.put("scan/9", "new")
    client.delete("scan/8")
    assert [kv.text for kv in first] + [kv.text for page in pages for kv in page] == ["old"] * 10
    assert [kv.name for kv in client.scan(prefix("scan/"), page_size=4)][-2:] == ["scan/7", "scan/9"]


def test_a_transaction_runs_one_of_two_branches(client: Client) -> None:
    take = [Put("txn/owner", "me"), Get("txn/owner")]
    taken = client.txn(when=[missing("txn/owner")], then=take)
    assert taken
    owner = taken.results[1]
    assert [kv.text for kv in owner] == ["me"]  # type: ignore[union-attr]
    again = client.txn(
        when=[missing("txn/owner")], then=take, otherwise=[Get("txn/owner"), Delete("txn/owner")]
    )
    assert not again
    assert again.results[1]
    assert client.get("txn/owner") is None


def test_comparisons_and_nested_transactions(client: Client) -> None:
    client.put("compare/a", "5")
    inner = Txn(when=[value("compare/a") > "6"], otherwise=[Put("compare/b", "small")])
    done = client.txn(
        when=[value("compare/a") != "4", version("compare/a") < 2, exists("compare/a")], then=[inner]
    )
    assert done
    assert not done.results[0]
    found = client.get("compare/b")
    assert found is not None
    assert found.text == "small"
    with pytest.raises(TypeError, match="version is compared with a number"):
        version("compare/a") == "1"  # noqa: B015 - it raises


def test_a_condition_is_not_lost_in_an_expression() -> None:
    """Python would give ``txn`` only the last part of such an expression."""
    with pytest.raises(TypeError, match="when="):
        0 < version("a") < 5  # noqa: B015 - it raises
    with pytest.raises(TypeError, match="when="):
        exists("a") and missing("b")


def test_errors_have_classes(client: Client) -> None:
    revision = client.put("errors", "1").revision
    client.put("errors", "2")
    with pytest.raises(FutureRevisionError, match="required revision is a future revision"):
        client.get("errors", revision=revision + 1_000_000)
    client.compact(revision + 1)
    with pytest.raises(CompactedError) as raised:
        client.get("errors", revision=revision)
    with pytest.raises(DeadlineExceededError) as late:
        client.queue("empty").job(wait_seconds=0).__enter__()
    for error in (raised.value, late.value):
        copied = pickle.loads(pickle.dumps(error))  # as a pool of processes does
        assert type(copied) is type(error)
        assert (copied, str(copied)) == (error, str(error))


@pytest.mark.parametrize("size", [1_700_000, 3_000_000])
def test_a_large_request_is_refused_with_one_class_of_error(client: Client, size: int) -> None:
    """Members refuse to read very large ones, and use another text for them."""
    with pytest.raises(RequestTooLargeError):
        client.put("large", "x" * size)


def test_a_large_answer_is_no_large_request(member: Member) -> None:
    with Client(member.endpoint, max_message_bytes=100) as client:
        client.put("long", "x" * 1000)
        with pytest.raises(EtcdError, match="larger than max") as raised:
            client.get("long")
    assert type(raised.value) is EtcdError


@pytest.mark.long
def test_an_answer_with_the_size_of_its_request_is_no_large_request(member: Member) -> None:
    """The put was executed, so its error must not say that the member has refused it."""
    with Client(member.endpoint, max_message_bytes=100) as client:
        for size in range(1000, 1100):
            client.put("echo", "x" * 1000)
            with pytest.raises(EtcdError, match="larger than max") as raised:
                client.put("echo", "y" * size, previous=True)
            assert type(raised.value) is EtcdError


def test_a_lease_is_renewed_while_other_calls_fill_their_connection(member: Member) -> None:
    async def run() -> None:
        async with embed.Link(member.endpoint) as link, link.async_client() as client:
            lease = client.lease(4)
            await lease.grant()
            with link._relay.changing():
                link._relay.connections[0].set_fault(Fault.CUT)
            granted = lease.remaining + time.monotonic()
            await asyncio.to_thread(
                wait_until,
                lambda: lease.lost or lease.remaining + time.monotonic() > granted + 1 or None,
                "the lease is renewed or lost",
            )
            assert not lease.lost
            link.heal()

    asyncio.run(run())


def test_a_watch_returns_every_change_once(client: Client) -> None:
    with client.watch(prefix("watch/"), previous=True) as events:
        client.put("watch/a", "1")
        client.put("watch/a", "2")
        client.delete("watch/a")
        found = [next(events) for _ in range(3)]
    assert [(event.value, event.deleted) for event in found] == [(b"1", False), (b"2", False), (b"", True)]
    assert found[1].previous is not None
    assert found[1].previous.text == "1"
    assert list(events) == []


def test_a_watch_begins_in_the_past(client: Client) -> None:
    revision = client.put("past", "1").revision
    client.put("past", "2")
    with client.watch("past", start_revision=revision) as events:
        assert [next(events).value, next(events).value] == [b"1", b"2"]


def test_a_watch_reports_its_progress_on_request(client: Client) -> None:
    with client.watch("quiet") as watch:
        revision = client.put("other", "").revision
        for _ in range(2):  # the second answer has the same revision
            watch.request_progress()
            assert (watch.batch(wait_seconds=NEVER_SECONDS), watch.revision) == ((), revision)


def test_a_closed_watch_ends_for_its_reader(client: Client) -> None:
    with client.watch("nothing") as events:
        read: list[object] = []
        reader = threading.Thread(target=lambda: read.extend(events))
        reader.start()
        events.close()
        reader.join(10)
        assert not reader.is_alive()
    assert read == []


@with_clients(1)
async def test_a_watch_ends_with_its_client(client: AsyncClient) -> None:
    async with client.watch("client closed") as events:
        await client.close()
        with pytest.raises(EtcdError, match="the client was closed"):
            await anext(events)


@pytest.mark.long
def test_a_lease_lives_until_the_end_of_its_block(client: Client) -> None:
    with client.lease(2) as lease:
        client.put("leased", "1", lease=lease)
        with client.watch("leased") as events:
            threading.Timer(3, events.close).start()
            assert list(events) == [], "the lease has expired"
        assert not lease.lost
        assert lease.remaining > 0
    assert client.get("leased") is None


def test_a_lease_that_was_granted_before_its_block_ends_with_it(client: Client) -> None:
    lease = client.lease(10)
    lease.grant()
    client.put("granted", "1", lease=lease)
    with lease:
        assert client.get("granted") is not None
    assert client.get("granted") is None


def test_a_lease_must_be_granted_before_its_use(client: Client) -> None:
    """The ID 0 would make the key permanent."""
    with pytest.raises(RuntimeError, match="the lease is not granted"):
        client.put("not leased", "1", lease=client.lease(10))
    assert client.get("not leased") is None


def test_a_timeout_can_be_infinite(client: Client) -> None:
    assert client.with_timeout(math.inf).put("patient", "1").revision


def test_members_and_status(client: Client) -> None:
    (member,) = client.members.list()
    status = client.maintenance.status()
    assert status.member_id == member.id
    assert status.is_leader
    assert client.maintenance.hash() == client.maintenance.hash(endpoint=member.client_urls[0])
    assert client.maintenance.alarms() == []
    assert len(b"".join(client.maintenance.snapshot())) > 1000


@with_clients(1)
async def test_a_second_reader_of_a_watch_is_refused(client: AsyncClient) -> None:
    async with client.watch("readers") as events:
        first = asyncio.create_task(events.batch())
        await asyncio.sleep(0)
        with pytest.raises(RuntimeError, match="create another one for each thread or task"):
            await anext(events)
        await client.put("readers", "1")
        assert len(await first) == 1


def test_values_as_json(client: Client) -> None:
    client.put_json("json", {"sizes": [1, None], "name": "Zoë"})
    assert client.get_json("json") == {"sizes": [1, None], "name": "Zoë"}
    client.put_json("json", None)
    with pytest.raises(ValueError, match="JSON"):
        client.put_json("json", float("nan"))
    assert client.get_json("json", default=1) is None
    assert client.get_json("json/missing", default=1) == 1


def test_tasks_that_grant_a_lease_together_get_the_same_one(member: Member) -> None:
    async def run() -> None:
        async with AsyncClient(member.endpoint) as client:
            lease = client.lease(60)

            async def put(key: str) -> None:
                await lease.grant()
                await client.put(key, "", lease=lease)

            await asyncio.gather(put("granted/a"), put("granted/b"))
            await lease.revoke()
            assert await client.count(prefix("granted/")) == 0

    asyncio.run(run())


def test_leases_by_their_ids(client: Client) -> None:
    with client.lease(60) as lease:
        client.put("by-id", "", lease=lease)
        assert lease.id in client.leases.list()
        assert client.leases.renew(lease.id) == 60
        status = client.leases.status(lease.id, keys=True)
        assert status is not None
        assert (status.ttl, status.keys, 0 < status.remaining <= 60) == (60, (b"by-id",), True)
        client.leases.revoke(lease.id)
        assert (client.get("by-id"), client.leases.status(lease.id)) == (None, None)
        for call in (client.leases.renew, client.leases.revoke):
            with pytest.raises(LeaseNotFoundError):
                call(lease.id)


def test_keys_are_left_out_by_their_revisions(client: Client) -> None:
    a, b, _ = (client.put(f"filtered/{name}", "").revision for name in "abc")
    last = client.put("filtered/a", "").revision
    keys = prefix("filtered/")
    reads = [
        Get(keys, min_create_revision=b),
        Get(keys, max_create_revision=a),
        Get(keys, min_mod_revision=last),
        Get(keys, max_mod_revision=b),
    ]
    found: Any = client.txn(then=reads).results
    assert ["".join(kv.name[-1] for kv in kvs) for kvs in found] == ["bc", "a", "a", "b"]


def test_the_state_of_authentication_and_a_downgrade() -> None:
    with embed.Member() as etcd, etcd.client() as client:
        wait_until(lambda: b"3.7.0" in urlopen(f"{etcd.endpoint}/version").read())
        for target, is_enabled in (("3.6", True), (None, False)):
            client.maintenance.downgrade(target)
            status = client.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)
            assert status.downgradeInfo.enabled == is_enabled
        assert not client.users.is_auth_enabled()
        enable_root(etcd.endpoint)
        assert client.users.is_auth_enabled()


@with_clients(2)
async def test_a_resumed_watch_skips_no_deletion_of_the_compacted_revision(
    client: AsyncClient, other: AsyncClient
) -> None:
    """Older releases of etcd would continue without the event."""
    await other.put("resumed/a", "")
    async with client.watch(prefix("resumed/")) as watch:
        assert watch._stream.call is not None
        watch._stream.call.cancel()  # as if the connection had failed
        await other.compact((await other.delete("resumed/a")).revision, physical=True)
        await other.put("resumed/b", "")
        with pytest.raises(CompactedError):
            await anext(watch)


def _assert_alike(found: object, expected: object) -> None:
    for each in (found, pickle.loads(pickle.dumps(found)), copy.deepcopy(found)):
        assert (type(each), each, hash(each), repr(each)) == (
            type(expected), expected, hash(expected), repr(expected),
        )  # fmt: skip


def test_key_values_and_events_are_like_constructed_ones(client: Client) -> None:
    """The client builds them without their constructors."""
    created = client.put("values/a", "old").revision
    changed = client.put("values/a", "new").revision
    old = KeyValue(b"values/a", b"old", created, created, 1, 0)
    new = KeyValue(b"values/a", b"new", changed, created, 2, 0)
    _assert_alike(client.get("values/a"), new)
    _assert_alike(client.range(prefix("values/"))[0], new)

    deleted = client.delete("values/a").revision
    with client.watch("values/a", start_revision=created, previous=True) as watch:
        _assert_alike(next(watch), Event(old, False))
        _assert_alike(next(watch), Event(new, False, old))
        _assert_alike(event := next(watch), Event(KeyValue(b"values/a", b"", deleted, 0, 0, 0), True, new))
    with pytest.raises(dataclasses.FrozenInstanceError):
        event.deleted = False


def test_a_transaction_has_every_part_even_if_that_sets_no_field() -> None:
    txn = Txn(
        [value(prefix("a")) == ""],
        [Get(b""), Put(b"", b""), Delete(b""), Txn()],
        [Txn(then=[Put("a", None, 7, True, True, True), Delete(prefix("a"), previous=True)])],
    )
    put = pb.PutRequest(key=b"a", lease=7, prev_kv=True, ignore_lease=True, ignore_value=True)
    delete = pb.DeleteRangeRequest(key=b"a", range_end=b"b", prev_kv=True)
    nested = pb.TxnRequest(success=[pb.RequestOp(request_put=put), pb.RequestOp(request_delete_range=delete)])
    assert pb.TxnRequest.FromString(txn.message().SerializeToString()) == pb.TxnRequest(
        compare=[pb.Compare(key=b"a", range_end=b"b", target=pb.Compare.VALUE, value=b"")],
        success=[
            pb.RequestOp(request_range=pb.RangeRequest()),
            pb.RequestOp(request_put=pb.PutRequest()),
            pb.RequestOp(request_delete_range=pb.DeleteRangeRequest()),
            pb.RequestOp(request_txn=pb.TxnRequest()),
        ],
        failure=[pb.RequestOp(request_txn=nested)],
    )


def test_a_public_name_is_looked_up_only_once() -> None:
    """The lookup asks the file system, and a program may write ``kvorum.client.Put`` in a loop."""
    assert vars(kvorum.client)["Put"] is Put
    assert dir(kvorum.client).count("Put") == 1


def test_a_batch_waits_for_a_timedelta(client: Client) -> None:
    with client.watch("values/timedelta") as watch:
        assert not watch.batch(wait_seconds=timedelta(milliseconds=1))
        client.put("values/timedelta", "1")
        assert [event.value for event in watch.batch(wait_seconds=timedelta(minutes=1))] == [b"1"]


def test_only_a_transaction_without_any_write_may_be_repeated() -> None:
    reads, put = [Get("a"), Txn(otherwise=[Get("b")])], Put("a", "1")
    assert only_reads(Txn(then=reads, otherwise=reads).message())
    for write in (put, Delete("a"), Txn(then=[put]), Txn(otherwise=[put])):
        assert not only_reads(Txn(then=[*reads, write]).message())
        assert not only_reads(Txn(then=reads, otherwise=[*reads, write]).message())
