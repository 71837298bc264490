"""An application of three processes that share a replicated store, without any other service.

Each process takes orders with consecutive numbers, and one of them also reports the total:

    export PEERS=a=127.0.0.1:7001,b=127.0.0.1:7002,c=127.0.0.1:7003
    python orders.py a & python orders.py b & python orders.py c &
"""

import asyncio
import logging
import os
import sys

from kvorum.client import AsyncClient, AsyncTransaction, ConflictError, UnavailableError, prefix
from kvorum.embed import Member


async def take_orders(etcd: AsyncClient, name: str) -> None:
    async def add_order(txn: AsyncTransaction) -> int:
        last = await txn.get("last-order")
        number = int(last.text) + 1 if last else 1
        txn.put("last-order", str(number))
        txn.put(f"orders/{number}", name)
        return number

    while True:
        try:
            print("order", await etcd.transact(add_order), flush=True)  # a majority has it on disk
        except (UnavailableError, TimeoutError, ConflictError) as error:
            logging.warning("the order is not confirmed: %s", error)
        await asyncio.sleep(0.5)


async def report(etcd: AsyncClient) -> None:
    while True:
        print("total", await etcd.count(prefix("orders/")), flush=True)
        await asyncio.sleep(2)


async def main(name: str) -> None:
    peers = os.environ["PEERS"]
    member = Member(
        name=name,
        peers=peers,
        data_dir=f"{name}.etcd",
        auto_compaction_retention="1h",
        auto_compaction_near_quota=True,
    )
    async with member, member.async_client() as etcd, asyncio.TaskGroup() as tasks:
        tasks.create_task(take_orders(etcd, name))
        tasks.create_task(etcd.election("reporter", ttl=5).run_as_leader(lambda: report(etcd), name))
        while True:
            await member.failure()  # the cause is in the log
            await asyncio.sleep(1)
            member.start(wait=False)


if __name__ == "__main__":
    logging.basicConfig()
    asyncio.run(main(sys.argv[1]))
