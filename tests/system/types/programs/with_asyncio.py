"""Right uses and mistakes of the client for asyncio. Nothing runs this file."""
# ruff: noqa: SIM117

import asyncio
from contextlib import AsyncExitStack
from typing import assert_type

from kvorum.client import (
    AsyncCached,
    AsyncClient,
    AsyncLease,
    AsyncSubscription,
    AsyncTransaction,
    Client,
    Event,
    KeyValue,
)


async def calls(etcd: AsyncClient, blocking: Client) -> None:
    assert_type(await etcd.get("a"), KeyValue | None)
    assert_type([kv async for kv in etcd.scan("a")], list[KeyValue])
    etcd.put("a", "b")  # mistake
    etcd.lock("a").acquire()  # mistake
    await blocking.put("a", "b")  # mistake
    await etcd.put("a", "b", lease=etcd.leases.grant(1))  # mistake
    etcd.txn(then=[etcd.put("a", "b")]).close()  # mistake


async def watches(etcd: AsyncClient, changes: asyncio.Queue[Event]) -> None:
    async with etcd.watch("a") as events:
        assert_type(await anext(events), Event)
    async with await etcd.on_change("a", changes.put) as subscription:
        assert_type(subscription, AsyncSubscription)
    with await etcd.on_change("a", changes.put_nowait) as subscription:
        assert_type(await subscription.wait(), bool)
    etcd.on_change("a", print)  # mistake
    await etcd.watch("a")  # mistake
    list(etcd.watch("a"))  # mistake


async def functions(etcd: AsyncClient) -> None:
    async def read(txn: AsyncTransaction) -> KeyValue | None:
        txn.get("a")  # mistake
        return await txn.get("a")

    async def lead() -> str:
        return "done"

    assert_type(await etcd.transact(read), KeyValue | None)
    assert_type(await etcd.election("a").run_as_leader(lead), str | None)
    await etcd.transact(lambda txn: txn.revision)  # mistake
    await etcd.election("a").run_as_leader(lead())  # mistake


async def blocks(etcd: AsyncClient, stack: AsyncExitStack) -> int:
    assert_type(await stack.enter_async_context(etcd.lease(1)), AsyncLease)
    assert_type(await stack.enter_async_context(etcd.cached("a", float)), AsyncCached[float])
    with etcd.lock("a"):  # mistake
        pass
    async with Client():  # mistake
        pass
    async with AsyncClient(), etcd.lease(1), etcd.watch("a"), etcd.cached("a"), etcd.lock("a"):
        async with etcd.semaphore("a", 2), etcd.queue("a").job(), etcd.election("a") as election:
            async with election.observe(), etcd.registry("a").follow(), etcd.registry("a").register("b"):
                return 1
