"""A simulated process can be paused and killed at any moment, with all its tasks."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum.sim.platform.loop import SimulatedLoop
from kvorum.sim.platform.process import Process

pytestmark = pytest.mark.long


class FakeEnvironment:
    async def dial(
        self, process: Process, factory: Callable[[], asyncio.Protocol], host: str
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        raise ConnectionRefusedError(host)

    def work_seconds(self) -> float:
        return 0.5

    def run_program(self, arguments: Sequence[str], given: bytes) -> tuple[int, bytes, bytes]:
        return 3, " ".join(arguments).encode(), b"no\n"


@pytest.fixture
def loop() -> Iterator[SimulatedLoop]:
    errors: list[BaseException] = []
    loop = SimulatedLoop(errors.append)
    yield loop
    loop.close()
    assert not errors


def process_on(loop: SimulatedLoop) -> Process:
    return Process(loop, 1.0, lambda: None, FakeEnvironment())


async def tick(ticks: list[float], loop: SimulatedLoop) -> None:
    while True:
        await asyncio.sleep(1.0)
        ticks.append(loop.now)


def test_a_paused_process_does_nothing_until_it_resumes(loop: SimulatedLoop) -> None:
    process = process_on(loop)
    ticks: list[float] = []
    process.run(lambda: process.create_task(tick(ticks, loop)))
    loop.run_until_complete(asyncio.sleep(2.5))
    process.paused = True
    loop.run_until_complete(asyncio.sleep(5.0))
    assert ticks == [1.0, 2.0]
    process.resume()
    loop.run_until_complete(asyncio.sleep(0.1))
    assert ticks == [1.0, 2.0, 7.5]


def test_a_pause_does_not_break_a_timeout_whose_work_was_due_first(loop: SimulatedLoop) -> None:
    """The timeout and the work that ends it are both due while the process is paused."""
    process = process_on(loop)
    done: list[str] = []

    async def work() -> None:
        async with asyncio.timeout(2.0):
            await asyncio.sleep(1.0)
        await asyncio.sleep(5.0)
        done.append("done")

    process.run(lambda: process.create_task(work()))
    process.paused = True
    loop.run_until_complete(asyncio.sleep(3.0))
    process.resume()
    loop.run_until_complete(asyncio.sleep(9.0))
    assert done == ["done"]


def test_a_killed_process_runs_no_callback(loop: SimulatedLoop) -> None:
    process, threads = process_on(loop), ThreadPoolExecutor(1)
    ticks: list[float] = []
    removed: list[str] = []

    async def write() -> None:
        try:
            await asyncio.sleep(10.0)
        finally:  # a killed process leaves its files behind
            await process.run_in_executor(threads, removed.append, "a file")

    process.run(lambda: process.create_task(tick(ticks, loop)))
    process.run(lambda: process.create_task(write()))
    loop.run_until_complete(asyncio.sleep(1.5))
    process.end()
    process.run(lambda: ticks.append(-1.0))
    loop.run_until_complete(asyncio.sleep(5.0))
    assert ticks == [1.0]
    assert not removed


def test_jobs_of_threads_run_in_order(loop: SimulatedLoop) -> None:
    process = process_on(loop)
    done: list[tuple[float, int]] = []

    def note(number: int) -> None:
        done.append((loop.now, number))

    async def work() -> None:
        await asyncio.gather(*(process.run_in_executor(None, note, number) for number in (1, 2)))
        note(3)

    process.run(lambda: process.create_task(work()))
    loop.run_until_complete(asyncio.sleep(2.0))
    assert done == [(0.5, 1), (1.0, 2), (1.0, 3)]


def test_a_program_is_run_with_its_output(loop: SimulatedLoop) -> None:
    process = process_on(loop)

    async def work() -> tuple[int | None, bytes, bytes]:
        program = await asyncio.create_subprocess_exec(
            "python", "-m", "this", stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
        )
        output, errors = await program.communicate()
        return program.returncode, output, errors

    assert loop.run_until_complete(process.result_of(work)) == (3, b"python -m this", b"no\n")
    assert loop.now == 0.5


def test_a_killed_program_does_nothing(loop: SimulatedLoop) -> None:
    ran: list[Sequence[str]] = []

    class Recording(FakeEnvironment):
        def run_program(self, arguments: Sequence[str], given: bytes) -> tuple[int, bytes, bytes]:
            ran.append(arguments)
            return super().run_program(arguments, given)

    async def scenario() -> int:
        program = await asyncio.create_subprocess_exec("python", stdout=asyncio.subprocess.PIPE)
        program.kill()
        await asyncio.sleep(1.0)
        return await program.wait()

    assert loop.run_until_complete(Process(loop, 1.0, lambda: None, Recording()).result_of(scenario)) == -9
    assert not ran
