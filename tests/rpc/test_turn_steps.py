"""Steps of many tasks do not all run in one turn of the loop."""

import asyncio

import pytest

from kvorum.limits import GATEWAY_STEPS_PER_TURN
from kvorum.rpc.turn_steps import TurnSteps


def test_long_steps_that_waited_run_in_order_and_one_in_each_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = TurnSteps(GATEWAY_STEPS_PER_TURN)
    done: list[int] = []

    async def write(number: int) -> None:
        await steps.next()
        done.append(number)

    async def run() -> None:
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: len(done))  # a second for each step
        tasks = [asyncio.create_task(write(number)) for number in range(30)]
        while len(done) < len(tasks):
            before = len(done)
            await asyncio.sleep(0)
            assert len(done) <= before + 1

    asyncio.run(run())
    assert done == list(range(30))
