"""Periodic jobs share their wake-ups and their threads."""

import asyncio
import subprocess
import sys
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


FORK_WITHOUT_HANDLERS = """
import asyncio, os, signal, sys

os.register_at_fork = lambda **handlers: None
from kvorum.runtime.system.own_thread import in_own_thread

async def process_of_a_thread():
    return await in_own_thread(os.getpid, "reused", daemon=True)

asyncio.run(process_of_a_thread())
if child := os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
signal.alarm(30)
os._exit(asyncio.run(process_of_a_thread()) != os.getpid())
"""


def test_a_child_gives_no_work_to_an_idle_thread_of_its_parent():
    """uWSGI forks without Python's handlers."""
    assert subprocess.run([sys.executable, "-c", FORK_WITHOUT_HANDLERS], check=False).returncode == 0
