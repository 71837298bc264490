"""Runs one seed of the simulator in a child process, and passes its recording (``sim/recording.py``) on."""

import asyncio
import json
import os
import re
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import Final

from kvorum.client import DeadlineExceededError, PermissionDeniedError, UnavailableError
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.runtime.system import kept_files
from kvorum.runtime.system.priority import lower_priority

_LARGEST_SEED: Final = 2**53 - 1
"""JavaScript has no larger exact number."""
_WRONG_ARGUMENTS: Final = 2
_ONE_AT_A_TIME: Final = asyncio.Lock()


async def simulate(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the ``events`` of a run with ``seed`` and ``bug``, which may be empty."""
    arguments = [f"--seed={call.number('seed', 0, _LARGEST_SEED)}"]
    if bug := call.text("bug"):
        if not re.fullmatch("[a-z0-9-]{1,64}", bug):
            raise _unknown_bug()
        arguments.append(f"--bug={bug}")
    if os.name == "nt":
        raise ConsoleError("simulator", "the simulator does not run on Windows; start the console in WSL")
    await _check_login(call)
    # The run is a task, so that its time limit also holds while the page does not read.
    lines: asyncio.Queue[bytes] = asyncio.Queue(1)
    running = asyncio.create_task(_run(arguments, lines))
    running.add_done_callback(lambda task: task.cancelled() or task.exception())  # it may have no caller
    running.add_done_callback(lambda _: lines.shutdown())
    try:
        with suppress(asyncio.QueueShutDown):
            while True:
                yield {"events": json.loads(await lines.get())}
        running.result()
    finally:
        running.cancel()


def _unknown_bug() -> ConsoleError:
    return ConsoleError("invalid", "the simulator has no bug with this name")


async def _check_login(call: PageCall) -> None:
    """Raise EtcdError unless the cluster admits the caller. The access key is enough while it is away."""
    unreachable = (UnavailableError, DeadlineExceededError) if call.has_access_key else ()
    with suppress(PermissionDeniedError, *unreachable):
        await call.client.with_timeout(limits.STATUS_SECONDS).count(b"\0", serializable=True)


async def _run(arguments: list[str], lines: asyncio.Queue[bytes]) -> None:
    """Wait for the end of other runs, and put the output of a new one into ``lines``."""
    problem = "other runs keep the simulator busy"
    try:
        async with asyncio.timeout(limits.SIMULATOR_SECONDS), _ONE_AT_A_TIME:
            problem = f"the run has not finished within {limits.SIMULATOR_SECONDS} s"
            python, kept = kept_files.python_command("kvorum.sim")
            child = await asyncio.create_subprocess_exec(
                *python,
                "--record",
                *arguments,
                pass_fds=kept,
                stdin=DEVNULL,
                stdout=PIPE,
                stderr=DEVNULL,
                limit=limits.SIMULATOR_LINE_BYTES,
            )
            try:
                lower_priority(limits.SIMULATOR_NICENESS, child.pid)
                await _read(child, lines)
            finally:
                await _end(child)
    except TimeoutError:
        raise ConsoleError("simulator", problem) from None
    except OSError as error:
        raise ConsoleError("simulator", f"the simulator cannot start: {error.strerror}") from None


async def _read(child: Process, lines: asyncio.Queue[bytes]) -> None:
    assert child.stdout is not None
    size = 0
    try:
        with suppress(asyncio.LimitOverrunError):
            while size <= limits.SIMULATOR_BYTES:
                line = await child.stdout.readuntil()
                size += len(line)
                await lines.put(line)
    except asyncio.IncompleteReadError:
        status = await child.wait()
    else:
        raise ConsoleError("simulator", "the recording is too long for the page")
    if status == _WRONG_ARGUMENTS:
        raise _unknown_bug()
    if status:
        raise ConsoleError("simulator", f"the simulator has exited with status {status}")


async def _end(child: Process) -> None:
    """End the child if it still runs. It removes its files at SIGTERM."""
    try:
        with suppress(ProcessLookupError):
            child.terminate()
        await asyncio.wait_for(child.communicate(), limits.SIMULATOR_EXIT_SECONDS)
    finally:
        with suppress(ProcessLookupError):
            child.kill()
