"""The memory budget limits how many child processes run at once."""

import asyncio

from kvorum.runtime.helpers import process


def test_the_smallest_budget_runs_two_jobs_at_a_time():
    running, counts = set(), []

    async def job(number, has_two):
        async with process.start("kvorum.runtime.helpers.child", [], ()) as child:
            running.add(number)
            counts.append(len(running))
            await has_two.wait()
            await child.wait()
            running.remove(number)

    async def scenario():
        process.limit_jobs(32 << 20)
        has_two = asyncio.Barrier(2)
        await asyncio.gather(*(job(number, has_two) for number in range(4)))

    asyncio.run(scenario())
    assert max(counts) == 2
