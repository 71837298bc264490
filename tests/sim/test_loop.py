"""The loop with simulated time: it skips waits, keeps the order, and reports errors and deadlocks."""

import asyncio

import pytest

from kvorum.sim.platform.loop import DeadlockError, SimulatedLoop

pytestmark = pytest.mark.long


def test_time_passes_at_once_and_in_order() -> None:
    loop = SimulatedLoop(lambda error: None)
    seen: list[tuple[float, str]] = []

    async def sleeper(name: str, seconds: float) -> None:
        await asyncio.sleep(seconds)
        seen.append((loop.time(), name))

    async def sleepers() -> None:
        await asyncio.gather(sleeper("late", 3600.0), sleeper("soon", 1.0), sleeper("too", 1.0))

    loop.run_until_complete(sleepers())
    loop.close()
    assert seen == [(1.0, "soon"), (1.0, "too"), (3600.0, "late")]


def test_a_deadlock_is_an_error() -> None:
    loop = SimulatedLoop(lambda error: None)
    waiting = loop.create_future()
    with pytest.raises(DeadlockError):
        loop.run_until_complete(waiting)
    waiting.cancel()
    loop.close()


def test_work_that_takes_no_time_and_never_ends_is_an_error() -> None:
    async def spin() -> None:
        for _ in range(1_000_000):
            await asyncio.sleep(0)

    loop = SimulatedLoop(lambda error: None)
    with pytest.raises(DeadlockError, match="the clock has not advanced"):
        loop.run_until_complete(spin())
    loop.cancel_tasks()
    loop.close()


def test_an_error_in_a_callback_is_reported() -> None:
    errors: list[BaseException] = []
    loop = SimulatedLoop(errors.append)

    def fail() -> None:
        raise ValueError("of a callback")

    loop.call_later(1.0, fail)
    loop.run_until_complete(asyncio.sleep(2.0))
    loop.close()
    assert [str(error) for error in errors] == ["of a callback"]
