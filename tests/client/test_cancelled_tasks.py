"""Timeouts in the cleanup of a cancelled task. The Python of ``make test-debian`` gets them wrong."""

import asyncio
from contextlib import suppress

import pytest

from kvorum.client import AsyncClient
from kvorum.runtime import timeouts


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


@pytest.mark.parametrize("seconds", [0, None])
def test_a_second_cancellation_is_no_timeout(seconds):
    async def main():
        await be_cancelled()
        async with timeouts.after(seconds):
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
            await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
