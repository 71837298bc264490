"""Runs long conversions, and the console, in separate processes beside the member (``child.py``)."""

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, NamedTuple

import kvorum
from kvorum.base import limits


class ProcessResult(NamedTuple):
    """The result of a process. A negative code is a signal."""

    code: int
    first_line: bytes
    """The first line of standard output."""
    rest: bytes
    """What follows that line. It may be very large."""
    error: str
    """The last line of standard error."""


class ChildProcess(NamedTuple):
    """A process that has started."""

    stdout: asyncio.StreamReader
    stderr: asyncio.StreamReader
    wait: Callable[[], Awaitable[int]]


async def run(module: str, arguments: Sequence[str], pass_fds: Sequence[int] = ()) -> ProcessResult:
    """Run a module of this package to its end. Cancelling the call kills the process.

    Raises:
        OSError: the process cannot be started.
    """
    async with start(module, arguments, pass_fds) as process:
        (line, rest), error = await asyncio.gather(_read_output(process.stdout), process.stderr.read())
        code = await process.wait()
    lines = error.decode("utf-8", "backslashreplace").strip().splitlines()
    return ProcessResult(code, line, rest, lines[-1] if lines else f"the process ended with {code}")


def start(
    module: str, arguments: Sequence[str], pass_fds: Sequence[int]
) -> AbstractAsyncContextManager[ChildProcess]:
    """Run a module of this package, at most until the end of the block. Raises OSError."""
    command = (sys.executable, "-P", "-m", module, *arguments)
    options: dict[str, Any] = {
        "stdin": subprocess.PIPE,
        "stdout": subprocess.PIPE,
        "stderr": subprocess.PIPE,
        "pass_fds": pass_fds,
        "start_new_session": True,  # the member handles Ctrl-C
        "env": _environment(),
    }
    is_of_asyncio = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    return (_start_by_loop if is_of_asyncio else _start_without_fork)(command, options)


@asynccontextmanager
async def _start_by_loop(command: Sequence[str], options: dict[str, Any]) -> AsyncIterator[ChildProcess]:
    """Start a process, and kill it if it still runs at the end of the block."""
    process = await asyncio.create_subprocess_exec(*command, **options)
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        yield ChildProcess(process.stdout, process.stderr, process.wait)
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        process.stdin.close()


@asynccontextmanager
async def _start_without_fork(command: Sequence[str], options: dict[str, Any]) -> AsyncIterator[ChildProcess]:
    """Do the same for uvloop, whose own ``fork`` blocks the member for 40 ms for each gigabyte of memory."""
    process = subprocess.Popen(command, **options)  # noqa: ASYNC220 - it uses vfork
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None

    async def wait() -> int:
        return await asyncio.to_thread(process.wait)

    try:
        with process.stdin, _reading(process.stdout) as output, _reading(process.stderr) as errors:
            yield ChildProcess(output, errors, wait)
    finally:
        if process.returncode is None:
            process.kill()
            await wait()


@contextmanager
def _reading(pipe: IO[bytes]) -> Iterator[asyncio.StreamReader]:
    """Read a pipe, and close it at the end of the block.

    uvloop's ``connect_read_pipe`` would close the descriptor a second time, when another file may have it.
    """
    loop, reader, descriptor = asyncio.get_running_loop(), asyncio.StreamReader(), pipe.fileno()

    def read() -> None:
        with suppress(BlockingIOError):
            if data := os.read(descriptor, limits.SNAPSHOT_PIECE_BYTES):
                reader.feed_data(data)
            else:
                loop.remove_reader(descriptor)
                reader.feed_eof()

    with pipe:
        os.set_blocking(descriptor, False)
        loop.add_reader(descriptor, read)
        try:
            yield reader
        finally:
            loop.remove_reader(descriptor)


async def _read_output(output: asyncio.StreamReader) -> tuple[bytes, bytes]:
    """Return the first line and the rest. A large rest is copied only by a thread."""
    line = await output.readline()
    pieces = []
    while piece := await output.read(limits.SNAPSHOT_PIECE_BYTES):
        pieces.append(piece)
    is_large = sum(map(len, pieces)) > limits.SNAPSHOT_COPY_BYTES
    return line, await asyncio.to_thread(b"".join, pieces) if is_large else b"".join(pieces)


def _environment() -> dict[str, str]:
    """Return the environment with this package's path, so that no file of the working directory is used."""
    paths = [str(Path(kvorum.__file__).parents[1]), os.environ.get("PYTHONPATH", "")]
    return {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
