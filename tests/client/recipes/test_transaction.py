"""Concurrent transactions: the result is that of some order, without losses."""

import asyncio
import random
import threading

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kvorum.client import AsyncClient, AsyncTransaction, Client, ConflictError, Transaction, prefix
from tests.client.asynchronous import with_clients
from tests.support.examples import examples
from tests.support.process import Member


async def balance(client: AsyncClient, name: str) -> int:
    """Return the number in a key, or 0."""
    found = await client.get(name)
    return int(found.text) if found else 0


@pytest.mark.long
@settings(max_examples=examples(24), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(0, 2**32), st.integers(2, 4), st.integers(2, 6))
def test_concurrent_transfers_keep_the_sum(member: Member, seed: int, accounts: int, clients: int) -> None:
    draw = random.Random(seed)

    async def transfer(client: AsyncClient) -> None:
        for _ in range(5):

            async def change(t: AsyncTransaction) -> None:
                source, target = draw.sample(range(accounts), 2)
                kvs = [await t.get(f"sum/{account}") for account in (source, target)]
                left, right = (int(kv.text) if kv else 0 for kv in kvs)
                t.put(f"sum/{source}", str(left - 1))
                if right == -1:
                    t.delete(f"sum/{target}")
                else:
                    t.put(f"sum/{target}", str(right + 1))

            await client.transact(change)

    async def total(t: AsyncTransaction) -> int:
        kvs = [await t.get(f"sum/{account}") for account in range(accounts)]
        return sum(int(kv.text) for kv in kvs if kv)

    async def check(client: AsyncClient) -> None:
        """Read all accounts in a transaction without writes."""
        for _ in range(5):
            assert await client.transact(total) == 0

    async def scenario() -> None:
        async with AsyncClient(member.endpoint) as one, AsyncClient(member.endpoint) as other:
            await one.delete(prefix("sum/"))
            await asyncio.gather(
                *(transfer((one, other)[number % 2]) for number in range(clients)), check(one)
            )
            assert sum([int(kv.text) async for kv in one.scan(prefix("sum/"))]) == 0

    asyncio.run(scenario())


@with_clients(2)
async def test_the_body_runs_again_after_a_conflict(one: AsyncClient, other: AsyncClient) -> None:
    await other.put("conflict", "1")
    seen: list[str] = []

    async def change(t: AsyncTransaction) -> AsyncTransaction:
        found = await t.get("conflict")
        assert found is not None
        seen.append(found.text)
        if len(seen) == 1:
            await other.put("conflict", "2")
            await other.put("conflict/other", "too new")
        assert (await t.get("conflict/other") is None) == (len(seen) == 1), "all reads are as of one revision"
        t.put("conflict", found.text + "!")
        changed = await t.get("conflict")
        assert changed is not None
        assert changed.text == found.text + "!"
        t.delete("conflict/other")
        assert await t.get("conflict/other") is None
        return t

    transaction = await one.transact(change)
    assert seen == ["1", "2"]
    found = await one.get("conflict")
    assert found is not None
    assert (found.text, found.mod_revision) == ("2!", transaction.revision)


@with_clients(2)
async def test_a_transaction_gives_up_after_some_conflicts(one: AsyncClient, other: AsyncClient) -> None:
    attempts = 0

    async def add() -> None:

        async def change(t: AsyncTransaction) -> None:
            nonlocal attempts
            attempts += 1
            await t.get("busy")
            await other.put("busy", str(attempts))
            t.put("busy", "mine")

        await one.transact(change, attempts=3)

    with pytest.raises(ConflictError):
        await add()
    assert attempts == 3
    found = await one.get("busy")
    assert found is not None
    assert found.text == "3"


def test_threads_add_without_a_loss(client: Client) -> None:
    def work() -> None:
        for _ in range(10):

            def change(t: Transaction) -> None:
                found = t.get("added")
                t.put("added", str(int(found.text) + 1 if found else 1))

            client.transact(change)

    threads = [threading.Thread(target=work) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    found = client.get("added")
    assert found is not None
    assert found.text == "30"
