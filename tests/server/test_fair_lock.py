"""The lock for which clients take turns."""

import asyncio

from kvorum.server.fair_lock import FairLock


def test_clients_take_turns_and_cancelled_tasks_leave_at_once() -> None:
    order: list[str] = []
    lock = FairLock()

    async def work(name: str) -> None:
        async with lock.held_for(name[0]):
            order.append(name)

    async def run() -> None:
        async with lock.held_for("first"):
            tasks = {name: asyncio.create_task(work(name)) for name in ("a1", "a2", "a3", "b1", "c1")}
            await asyncio.sleep(0)
            for name in ("a2", "c1"):
                tasks[name].cancel()
            await asyncio.wait((tasks["a2"], tasks["c1"]))
            assert [len(queue) for queue in lock.waiting.queues.values()] == [2, 1]
        await asyncio.wait(tasks.values())

    asyncio.run(run())
    assert order == ["a1", "b1", "a3"]
