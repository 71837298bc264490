"""Steps of many tasks do not all run in one turn of the loop."""

import asyncio

import pytest

from kvorum.runtime.tasks import checkpoint, lanes, paced
from tests.support.lanes import one_step_a_turn


def test_long_steps_that_waited_run_in_order_and_one_in_each_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    done: list[int] = []

    async def write(number: int) -> None:
        await checkpoint(lanes().requests)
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
    done: list[int] = []

    async def work(number: int, awaited: asyncio.Event) -> int:
        await awaited.wait()
        done.append(number)
        return number

    async def run() -> None:
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: len(done))
        awaited = asyncio.Event()
        results = asyncio.gather(
            *(paced(lanes().requests, None, work(number, awaited)) for number in range(30))
        )
        await asyncio.sleep(0)
        awaited.set()
        while not results.done():
            before = len(done)
            await asyncio.sleep(0)
            assert len(done) <= before + 1
        assert results.result() == done == list(range(30))

    asyncio.run(run())


@pytest.mark.parametrize("turns", range(3, 10))
def test_a_cancellation_reaches_a_coroutine_wherever_it_waits(turns: int, monkeypatch) -> None:
    one_step_a_turn(monkeypatch, "requests")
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
        tasks = [asyncio.create_task(paced(lanes().requests, None, work(number))) for number in range(3)]
        for _ in range(turns):
            await asyncio.sleep(0)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert all(task.cancelled() for task in tasks)

    asyncio.run(run())
    assert sorted(ended) == begun != []
