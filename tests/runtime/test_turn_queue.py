"""The queue of callbacks, of which a limited number runs in each turn of the loop."""

import asyncio
from functools import partial

from kvorum.runtime.turn_queue import TurnQueue


def test_owners_take_turns() -> None:
    run: list[str] = []

    async def add_all() -> None:
        queue = TurnQueue(2)
        for number in range(5):
            queue.add(partial(run.append, f"a{number}"), "a")
        for number in range(2):
            queue.add(partial(run.append, f"b{number}"), "b")
        assert run == ["a0", "a1"]
        for _ in range(3):
            await asyncio.sleep(0)

    asyncio.run(add_all())
    assert run == ["a0", "a1", "a2", "b0", "a3", "b1", "a4"]
