"""Transactions with locks, ranges and TTLs, and across a restore."""

import asyncio
from pathlib import Path

import pytest

from kvorum.client import (
    AsyncClient,
    AsyncTransaction,
    Client,
    ConditionFailedError,
    EtcdError,
    LeaseNotFoundError,
    Put,
    Transaction,
    exists,
    prefix,
    value,
)
from tests.client.asynchronous import SECONDS, expire, with_clients
from tests.support.process import Member, kvorum

pytestmark = pytest.mark.long


@with_clients(1)
async def test_a_lock_that_is_lost_before_the_commit_ends_the_transaction(client: AsyncClient) -> None:
    leases = set(await client.leases.list())
    calls = 0

    async def write(txn: AsyncTransaction) -> None:
        nonlocal calls
        calls += 1
        txn.put("fenced/result", "", ttl=600)
        if await txn.get("fenced/read"):
            await expire(client, "fenced/lock/")
        else:
            await client.put("fenced/read", "")

    lock = client.lock("fenced/lock")
    await lock.acquire()
    with pytest.raises(ConditionFailedError):
        await client.transact(write, when=[lock.held])
    with pytest.raises(ConditionFailedError):
        await client.transact(lambda txn: txn.get("fenced/read"), when=[lock.held])
    assert (calls, await client.get("fenced/result")) == (2, None)
    assert set(await client.leases.list()) <= leases


def test_a_leader_commits_until_it_resigns(client: Client) -> None:
    client.put("led/key", "a")
    with client.election("led/election") as election:
        election.campaign("me")
        when = [election.held, value("led/key") >= "a"]
        client.transact(lambda txn: txn.put("led/key", "b"), when=when)
    with pytest.raises(ConditionFailedError):
        client.transact(lambda txn: txn.put("led/key", "c"), when=when)
    assert client.txn([value("led/key") == "b"])


@pytest.mark.parametrize("size", [0, 2, 127])
def test_a_range_has_the_own_writes_and_conflicts_with_all_others(client: Client, size: int) -> None:
    client.delete(prefix("seats/"))
    client.txn(then=[Put(f"seats/{number}", "") for number in range(size - 1)])
    others = [
        lambda: client.put("seats/new", "1"),
        lambda: client.put("seats/new", "2"),
        lambda: client.delete("seats/new"),
        lambda: client.put("seats0", "outside"),
    ]

    def book(txn: Transaction) -> list[bytes]:
        txn.put("seats/!", "")
        txn.put("seats", "outside")
        txn.delete("seats/0")
        found = txn.range(prefix("seats/"))
        others.pop(0)()
        return [kv.key for kv in found]

    assert client.transact(book) == [kv.key for kv in client.range(prefix("seats/"))]
    assert not others


def test_a_commit_that_is_refused_leaves_no_lease(client: Client) -> None:
    leases = set(client.leases.list())
    client.txn(then=[Put(f"wide/{number}", "") for number in range(128)])
    with pytest.raises(EtcdError, match="max-txn-ops"):
        client.transact(lambda txn: txn.put("wide", str(len(txn.range(prefix("wide/")))), ttl=600))
    with pytest.raises(ValueError, match="cannot be combined"):
        client.create("wide/0", "", ttl=600, lease=1)
    assert set(client.leases.list()) <= leases


def test_a_put_with_the_lease_of_an_own_write_keeps_its_ttl(client: Client) -> None:

    def change(txn: Transaction) -> None:
        txn.put("own ttl", "1", ttl=600)
        txn.put("own ttl", "2", lease=txn.range("own ttl")[0].lease)

    client.transact(change)
    client.leases.revoke(client.range("own ttl")[0].lease)
    assert not client.txn([exists("own ttl")])


@with_clients(1)
async def test_one_of_several_creates_wins_and_only_its_lease_stays(client: AsyncClient) -> None:
    leases = set(await client.leases.list())
    won = await asyncio.gather(*(client.create("created", str(number), ttl=600) for number in range(5)))
    (found,) = await client.range("created")
    assert won == [number == int(found.text) for number in range(5)]
    assert set(await client.leases.list()) - leases == {found.lease}


async def replace_history(member: Member, client: AsyncClient) -> None:
    """Start from an empty store, like a restore, and use the first revision for other contents."""
    await asyncio.to_thread(member.stop)
    member.data_dir.rename(member.data_dir.with_name("before"))
    await asyncio.to_thread(member.start)
    await client.txn(then=[Put("a", "new"), Put("r/1", ""), Put("r/2", "new"), Put("large", "new")])


@pytest.mark.slow
def test_transactions_and_jobs_notice_a_restore(tmp_path: Path) -> None:
    async def run(member: Member) -> None:
        reads, restored = asyncio.Semaphore(0), asyncio.Event()

        async def begin(start: str, writes: bool) -> asyncio.Task[str]:
            async def body(txn: AsyncTransaction) -> str:
                found = await txn.range(prefix(start))
                reads.release()
                await restored.wait()
                if writes:
                    txn.put("out", "")
                else:
                    await txn.get("other")
                return found[-1].text

            task = asyncio.create_task(client.transact(body))
            await reads.acquire()
            return task

        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint, timeout=SECONDS) as client:
            await client.txn(then=[Put("a", "old"), Put("r/1", ""), Put("large", bytes(40_000))])
            tasks = [await begin(start, writes) for start in ("a", "r/", "large") for writes in (True, False)]
            for _ in range(5):
                await client.queue("q").put("")
            tasks.append(await begin("a", False))  # its revision will be in the future
            job = await client.queue("q").job(ttl=600).__aenter__()
            waiting = asyncio.create_task(client.queue("empty").get())
            await client.get("a")
            await replace_history(member, client)
            restored.set()
            assert await asyncio.gather(*tasks) == ["new"] * 7
            with pytest.raises(LeaseNotFoundError):
                await job.__aexit__()
            await client.queue("empty").put("")
            assert await waiting

    with Member(kvorum(), tmp_path / "member") as member:
        asyncio.run(run(member))
