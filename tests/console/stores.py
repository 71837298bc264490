"""Fills a store quickly."""

import asyncio

from kvorum.client import AsyncClient, Client, Put
from tests.support.process import Member


def put_keys(client: Client, start: str, count: int) -> list[str]:
    """Create numbered keys, a hundred in each revision. Return them in their order."""
    keys = [f"{start}{number:04}" for number in range(count)]
    for at in range(0, count, 100):
        client.txn(then=[Put(key, "v") for key in keys[at : at + 100]])
    return keys


def add_revisions(member: Member, key: str, hundreds: int) -> None:
    """Change one key some hundred times."""

    async def write() -> None:
        async with AsyncClient(member.endpoint) as client:
            for _ in range(hundreds):
                await asyncio.gather(*(client.put(key, "") for _ in range(100)))

    asyncio.run(write())
