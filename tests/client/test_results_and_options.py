"""Calls return the classes that the reference names, and the rarer options have their effect."""

import queue

import pytest

from kvorum import client as api
from kvorum.client import AsyncClient, Client, Delete, Get, Put, prefix, value
from kvorum.proto import rpc_pb2 as pb
from tests.client.asynchronous import SECONDS, with_clients

pytestmark = pytest.mark.long


def test_the_results_of_a_transaction(client: Client) -> None:
    client.put("results/a", "1")
    at_least = value("results/a") >= "1"
    done = client.txn(when=[at_least], then=[Put("results/b", "2"), Delete("results/a")])
    assert at_least.or_equal
    results = [api.PutResult(done.revision), api.DeleteResult(1, done.revision)]
    assert (type(done), done.succeeded, list(done.results)) == (api.TxnResult, True, results)


def test_a_read_in_a_transaction_is_sorted_and_limited(client: Client) -> None:
    for key, text in zip("abc", "231", strict=True):
        client.put(f"sorted/{key}", text)
    highest = Get(prefix("sorted/"), limit=2, sort_by="value", descending=True, keys_only=True)
    (found,) = client.txn(then=[highest]).results
    assert [(one.key, one.value) for one in found] == [(b"sorted/b", b""), (b"sorted/a", b"")]


def test_pages_and_scans_of_an_earlier_revision_without_values(client: Client) -> None:
    keys = prefix("paged/")
    _, revision, _ = (client.put(f"paged/{name}", "value").revision for name in "abc")
    pages = client.pages(keys, page_size=1, revision=revision, keys_only=True)
    assert [[(one.key, one.value) for one in page] for page in pages] == [
        [(b"paged/a", b"")],
        [(b"paged/b", b"")],
    ]
    assert [one.value for one in client.scan(keys, keys_only=True)] == [b""] * 3
    assert client.count(keys, serializable=True) == 3
    request = pb.RangeRequest(key=b"paged/a")
    assert client.call("KV/Range", request, pb.RangeResponse, repeatable=True).kvs[0].value == b"value"


def test_a_callback_may_get_only_deletions(client: Client) -> None:
    events = queue.SimpleQueue()
    with client.on_change("only-deletions", events.put, puts=False):
        client.put("only-deletions", "value")
        deleted = client.delete("only-deletions")
        assert events.get(timeout=SECONDS).revision == deleted.revision


def test_json_items_have_an_id_and_a_delay(client: Client) -> None:
    items = client.queue("json-items")
    assert items.put_json({"n": 1}, id="later", delay=3600)
    assert not items.put_json({"n": 2}, id="later")
    assert items.get(wait_seconds=0) is None


def test_the_blocking_followers(client: Client) -> None:
    election, registry = client.election("classes/election"), client.registry("classes/registry")
    with election, election.observe() as leaders:
        assert type(leaders) is api.Leaders
        election.campaign("me")
        assert next(leaders).value == b"me"
    with registry.register("127.0.0.1:80") as registration, registry.follow() as instances:
        assert (type(registration), type(instances)) == (api.Registration, api.Instances)
        assert len(next(instances)) == 1


@with_clients(1)
async def test_the_classes_for_asyncio(client: AsyncClient) -> None:
    """Programs name these classes in their annotations."""
    election, registry, items = client.election("e"), client.registry("r"), client.queue("q")
    made = {
        api.AsyncBarrier: client.barrier("b"),
        api.AsyncElection: election,
        api.AsyncInstances: registry.follow(),
        api.AsyncJob: items.job(),
        api.AsyncLeaders: election.observe(),
        api.AsyncLeases: client.leases,
        api.AsyncLock: client.lock("l"),
        api.AsyncMaintenance: client.maintenance,
        api.AsyncMembers: client.members,
        api.AsyncQueue: items,
        api.AsyncRegistration: registry.register("127.0.0.1:80"),
        api.AsyncRegistry: registry,
        api.AsyncRoles: client.roles,
        api.AsyncSemaphore: client.semaphore("s", 2),
        api.AsyncUsers: client.users,
    }
    assert [*map(type, made.values())] == [*made]
    async with client.cached("classes/cached/") as cached:
        assert type(cached.changes()) is api.AsyncChanges
