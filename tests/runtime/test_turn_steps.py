"""Steps of many tasks do not all run in one turn of the loop."""

import asyncio

import pytest

from kvorum.api.json.handlers import GATEWAY_STEPS_PER_TURN
from kvorum.runtime.turn_steps import TurnSteps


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


def test_a_coroutine_continues_only_as_a_step(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = TurnSteps(100)
    done: list[int] = []

    async def work(number: int, awaited: asyncio.Event) -> int:
        await awaited.wait()
        done.append(number)
        return number

    async def run() -> None:
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: len(done))
        awaited = asyncio.Event()
        results = asyncio.gather(*(steps.run(work(number, awaited)) for number in range(30)))
        await asyncio.sleep(0)
        awaited.set()
        while not results.done():
            before = len(done)
            await asyncio.sleep(0)
            assert len(done) <= before + 1
        assert results.result() == done == list(range(30))

    asyncio.run(run())


@pytest.mark.parametrize("turns", range(1, 8))
def test_a_cancellation_reaches_a_coroutine_wherever_it_waits(turns: int) -> None:
    steps = TurnSteps(1)
    begun, ended = [], []

    async def work(number: int) -> None:
        begun.append(number)
        try:
            for _ in range(100):
                await asyncio.sleep(0)
        finally:
            await asyncio.sleep(0)
            ended.append(number)

    async def run() -> None:
        tasks = [asyncio.create_task(steps.run(work(number))) for number in range(3)]
        for _ in range(turns):
            await asyncio.sleep(0)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert all(task.cancelled() for task in tasks)

    asyncio.run(run())
    assert sorted(ended) == begun != []
