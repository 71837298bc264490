"""Periodic jobs share their wake-ups and their threads."""

import asyncio
import threading

import pytest

from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.timers import until_next_period


class Clock:
    now = 100.0

    def time(self):
        return self.now


@pytest.mark.parametrize("seconds", [1, 4, 5])
@pytest.mark.parametrize("began", [100.0, 100.3, 100.99])
def test_a_job_joins_the_others_and_never_waits_longer_than_its_interval(seconds, began):
    clock = Clock()
    until_next_period(clock, 1)
    clock.now = began
    for _ in range(10):
        delay = until_next_period(clock, seconds)
        assert 0.9 * seconds <= round(delay, 6) <= seconds
        clock.now += delay
    assert clock.now == pytest.approx(round(clock.now))


def test_a_call_that_hangs_delays_no_other():
    async def calls():
        await in_own_thread(int, "first", daemon=True)
        released = threading.Event()
        hanging = in_own_thread(released.wait, "hanging", daemon=True)
        with pytest.raises(ZeroDivisionError):
            await in_own_thread(lambda: 1 / 0, "failing", daemon=True)
        assert not (await in_own_thread(threading.current_thread, "awaited")).daemon
        await in_own_thread(released.set, "releasing", daemon=True)
        assert await hanging

    asyncio.run(calls())
