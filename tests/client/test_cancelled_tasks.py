"""Timeouts in the cleanup of a cancelled task."""

import asyncio
from contextlib import suppress

from kvorum.client import AsyncClient


async def be_cancelled():
    asyncio.current_task().cancel()
    with suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


def test_a_wait_in_a_cancelled_task_times_out(kvorum):
    async def main():
        async with AsyncClient(kvorum.endpoint) as client, client.watch("quiet") as watch:
            await be_cancelled()
            assert not await watch.batch(wait_seconds=0.01)

    asyncio.run(main())
