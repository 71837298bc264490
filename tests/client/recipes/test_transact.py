"""``transact`` commits and returns a result."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from typing import Any

import pytest

from kvorum.client import (
    AsyncClient,
    AsyncTransaction,
    Client,
    CompactedError,
    ConflictError,
    Transaction,
    UnavailableError,
    prefix,
)
from tests.client.asynchronous import with_clients
from tests.client.scripted import Served, serving


def test_threads_allocate_distinct_ids(client: Client) -> None:
    def next_id(txn: Transaction) -> int:
        assert threading.current_thread().name.startswith("caller")
        found = txn.get("transact/id")
        number = int(found.text) + 1 if found else 1
        txn.put("transact/id", str(number))
        return number

    with ThreadPoolExecutor(3, "caller") as pool:
        assert sorted(pool.map(client.transact, [next_id] * 9)) == list(range(1, 10))


@with_clients(1)
async def test_a_conflict_calls_the_function_again_with_another_transaction(client: AsyncClient) -> None:
    seen: list[AsyncTransaction] = []

    async def copy(txn: AsyncTransaction) -> str:
        seen.append(txn)
        found = await txn.get("rerun/from")
        if found is None:
            txn.put("rerun/first attempt", "")
            await client.put("rerun/from", "new")
            return "stale"
        with pytest.raises(RuntimeError, match="not running"):
            seen[0].put("rerun/late", "")
        txn.put("rerun/to", found.value)
        return found.text

    assert await client.transact(copy) == "new"
    stored = await client.range(prefix("rerun/"))
    assert [kv.name for kv in stored] == ["rerun/from", "rerun/to"]
    assert seen[1].revision == stored[1].mod_revision
    with pytest.raises(RuntimeError, match="not running"):
        seen[1].delete("rerun/to")


def test_the_attempts_are_limited(client: Client) -> None:
    def disturbed(txn: Transaction) -> None:
        txn.get("limited")
        client.put("limited", "other")
        txn.put("limited", "mine")

    with pytest.raises(ConflictError):
        client.transact(disturbed, attempts=2)
    with pytest.raises(ValueError, match="attempts"):
        client.transact(disturbed, attempts=0)
    assert [(kv.text, kv.version) for kv in client.range("limited")] == [("other", 2)]


def test_a_result_without_writes_and_an_exception_come_from_one_revision(client: Client) -> None:
    def read(txn: Transaction) -> list[object]:
        first = txn.get("snapshot/a")
        client.put("snapshot/a", "")
        client.put("snapshot/b", "")
        return [first, txn.get("snapshot/b")]

    assert client.transact(read) == [None, None]
    client.delete(prefix("snapshot/"))
    seen = []

    def fail(txn: Transaction) -> None:
        seen.append(txn)
        txn.put("snapshot/c", "")
        raise LookupError(read(txn))

    with pytest.raises(LookupError, match=r"\[None, None\]"):
        client.transact(fail)
    (txn,) = seen
    with pytest.raises(RuntimeError, match="not running"):
        txn.get("snapshot/c")
    assert client.get("snapshot/c") is None


@pytest.mark.parametrize("caught", [False, True])
def test_a_compaction_calls_the_function_again(client: Client, caught: bool) -> None:
    calls = 0

    def slow(txn: Transaction) -> int:
        nonlocal calls
        calls += 1
        txn.get("compacted/a")
        if calls < 3:
            client.compact(client.put("compacted/other", "").revision)
        with suppress(CompactedError) if caught else nullcontext():
            txn.get("compacted/b")
        txn.put(f"compacted/{caught}", str(calls))
        return calls

    with pytest.raises(CompactedError):
        client.transact(slow, attempts=1)
    assert client.transact(slow) == 3
    assert [(kv.text, kv.version) for kv in client.range(f"compacted/{caught}")] == [("3", 1)]


@with_clients(1)
async def test_a_function_that_would_run_after_the_commit_is_refused(client: AsyncClient) -> None:
    def plain(txn: Any) -> None:
        txn.put("wrong kind", "")

    async def coroutine(txn: Any) -> None:
        plain(txn)

    def generator(txn: Any) -> Any:
        yield plain(txn)

    async def async_generator(txn: Any) -> Any:
        yield plain(txn)

    async def forgets_await(txn: Any) -> Any:
        plain(txn)
        return coroutine(txn)

    function: Any
    for function in (plain, generator, async_generator, forgets_await):
        with pytest.raises(TypeError, match="nothing was written"):
            await client.transact(function)
    with Client((await client.members.list())[0].client_urls) as blocking:
        for function in (coroutine, lambda txn: coroutine(txn), generator, async_generator):
            with pytest.raises(TypeError, match="nothing was written"):
                blocking.transact(function)
    assert await client.get("wrong kind") is None


def test_a_commit_with_an_unknown_outcome_is_not_repeated() -> None:
    def timed_out(served: Served, stream_id: int, _: str) -> None:
        served.reply(stream_id, status="14", text="etcdserver: request timed out")

    async def write(txn: AsyncTransaction) -> None:
        txn.put("a", "")

    async def scenario() -> None:
        async with serving(timed_out) as (endpoint, served), AsyncClient(endpoint, timeout=60) as client:
            with pytest.raises(UnavailableError, match="may have been committed"):
                await client.transact(write)
            assert sum(len(connection.requests) for connection in served) == 1

    asyncio.run(scenario())


def test_a_transaction_reads_and_writes_json(client: Client) -> None:
    def count(txn: Transaction) -> object:
        counts = txn.get_json("json/counts", {"calls": 0})
        counts["calls"] += 1
        txn.put_json("json/counts", counts, ttl=600)
        counts.clear()
        return txn.get_json("json/counts")

    assert [client.transact(count) for _ in range(2)] == [{"calls": 1}, {"calls": 2}]
    with pytest.raises(ValueError, match="JSON"):
        client.transact(lambda txn: txn.put_json("json/counts", float("nan")))
    assert client.get_json("json/counts") == {"calls": 2}
    with pytest.raises(ValueError, match="from its lease"):
        client.transact(lambda txn: txn.put_json("json/counts", txn.get_json("json/counts")))
