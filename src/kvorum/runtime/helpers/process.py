"""Runs long conversions, and the console, in separate processes beside the member (``child.py``)."""

import asyncio
import fcntl
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from functools import partial
from pathlib import Path
from typing import IO, Any, Final, NamedTuple, final

import kvorum
from kvorum.base import limits
from kvorum.runtime.system import kept_files
from kvorum.runtime.system.memory_limit import return_free_memory

_PIPE_BYTES: Final = 1024 * 1024
"""The buffer of a pipe, where the system lets us choose. With 64 KiB, both sides would mostly wait."""
_BUDGET_BYTES_PER_JOB: Final = 64 * 1024 * 1024
"""Each such part of the memory budget allows one job at a time. A job's process has about 20 MiB."""
_LEAST_JOBS: Final = 2


@final
class Turns:
    """Limits the child processes of one member."""

    def __init__(self, jobs: int) -> None:
        self._jobs: Final = jobs
        self._free: Final = asyncio.Semaphore(jobs)
        self._modules: Final[list[str]] = []
        """The jobs that run, and then those that wait."""
        self.waiting: Callable[[str], AbstractContextManager[object]] = nullcontext
        """Surrounds each wait, and gets its description."""

    @property
    def is_awaited(self) -> bool:
        return len(self._modules) > self._jobs

    @asynccontextmanager
    async def taken_for(self, module: str) -> AsyncIterator[None]:
        name = module.rpartition(".")[2]
        description = f"the child process {name} waits for {' or '.join(self._modules[: self._jobs])}"
        self._modules.append(name)
        try:
            with self.waiting(description) if self.is_awaited else nullcontext():
                await self._free.acquire()
            try:
                if self._jobs == _LEAST_JOBS:  # a larger member has room, and its heap would take longer
                    return_free_memory()
                yield
            finally:
                self._free.release()
        finally:
            self._modules.remove(name)


_turns: Final[dict[asyncio.AbstractEventLoop, Turns]] = {}


class ProcessResult(NamedTuple):
    """The result of a process. A negative code is a signal."""

    code: int
    first_line: bytes
    rest: bytes
    """What follows that line. It may be very large."""
    error: str
    """The last line of standard error."""


class ChildProcess(NamedTuple):
    stdout: asyncio.StreamReader
    stderr: asyncio.StreamReader
    wait: Callable[[], Awaitable[int]]
    write: Callable[[bytes], Awaitable[None]]
    """Writes to standard input, as fast as the process reads. Raises ConnectionError if it has ended."""
    end_input: Callable[[], None]


async def run(
    module: str,
    arguments: Sequence[str],
    pass_fds: Sequence[int] = (),
    pieces: AsyncIterator[bytes] | None = None,
) -> ProcessResult:
    """Run a module of this package to its end. Cancelling the call kills the process.

    ``pieces`` is its standard input. It must write little before it has read them all.

    Raises:
        OSError: the process cannot be started. An error of ``pieces`` kills the process, and is passed on.
    """
    async with start(module, arguments, pass_fds) as process:
        if pieces is not None:
            async for piece in pieces:
                try:
                    await process.write(piece)
                except ConnectionError:
                    break  # the result says why the process has ended
            process.end_input()
        return await result_of(process)


async def result_of(process: ChildProcess) -> ProcessResult:
    (line, rest), error = await asyncio.gather(_read_output(process.stdout), process.stderr.read())
    code = await process.wait()
    lines = error.decode("utf-8", "backslashreplace").strip().splitlines()
    return ProcessResult(code, line, rest, lines[-1] if lines else f"the process ended with {code}")


def limit_jobs(budget_bytes: int) -> Turns:
    """Limit the processes that the member of this loop runs at once.

    The smallest budget allows two, so that a scrub or a slow receiver does not hold up all other jobs.
    """
    for loop in list(_turns):
        if loop.is_closed():
            _turns.pop(loop, None)
    jobs = max(_LEAST_JOBS, budget_bytes // _BUDGET_BYTES_PER_JOB)
    turns = _turns[asyncio.get_running_loop()] = Turns(jobs)
    return turns


def turn_for(module: str) -> AbstractAsyncContextManager[None]:
    """Wait until ``limit_jobs`` allows another process, which the block may then start with ``start_now``."""
    turns = _turns.get(asyncio.get_running_loop())
    return nullcontext() if turns is None else turns.taken_for(module)


def is_turn_awaited() -> bool:
    """Return whether a job of this loop's member waits until a process ends."""
    turns = _turns.get(asyncio.get_running_loop())
    return turns is not None and turns.is_awaited


@asynccontextmanager
async def start(
    module: str, arguments: Sequence[str], pass_fds: Sequence[int]
) -> AsyncIterator[ChildProcess]:
    """Do the same as ``start_now`` when ``limit_jobs`` allows it. The block must not start another job."""
    async with turn_for(module), start_now(module, arguments, pass_fds) as process:
        yield process


def start_now(
    module: str, arguments: Sequence[str], pass_fds: Sequence[int]
) -> AbstractAsyncContextManager[ChildProcess]:
    """Run a module of the running release, at most until the end of the block. Raises OSError."""
    python, kept = kept_files.python_command(module)
    options: dict[str, Any] = {
        "stdin": subprocess.PIPE,
        "stdout": subprocess.PIPE,
        "stderr": subprocess.PIPE,
        "pass_fds": (*pass_fds, *kept),
        "start_new_session": True,  # the member handles Ctrl-C
        "env": _environment(),
    }
    is_of_asyncio = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    return (_start_by_loop if is_of_asyncio else _start_without_fork)((*python, *arguments), options)


@asynccontextmanager
async def _start_by_loop(command: Sequence[str], options: dict[str, Any]) -> AsyncIterator[ChildProcess]:
    process = await asyncio.create_subprocess_exec(*command, **options)
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    stdin = process.stdin

    async def write(data: bytes) -> None:
        stdin.write(data)
        await stdin.drain()

    try:
        yield ChildProcess(process.stdout, process.stderr, process.wait, write, stdin.write_eof)
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            while await process.stdout.read(limits.SNAPSHOT_PIECE_BYTES):
                pass  # asyncio waits for the end of the output, too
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
            _prepare(process.stdin)
            yield ChildProcess(output, errors, wait, partial(_write, process.stdin), process.stdin.close)
    finally:
        if process.returncode is None:
            process.kill()
            await wait()


def _prepare(pipe: IO[bytes]) -> None:
    """Make a pipe non-blocking and large."""
    os.set_blocking(pipe.fileno(), False)
    if sys.platform == "linux":
        with suppress(OSError):  # the user has too many large pipes
            fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)


async def _write(pipe: IO[bytes], data: bytes) -> None:
    loop, descriptor, rest = asyncio.get_running_loop(), pipe.fileno(), memoryview(data)
    while rest:
        try:
            rest = rest[os.write(descriptor, rest) :]
        except BlockingIOError:
            has_room = asyncio.Event()
            loop.add_writer(descriptor, has_room.set)
            try:
                await has_room.wait()
            finally:
                loop.remove_writer(descriptor)


@final
class _ReadPipe(asyncio.ReadTransport):
    """Passes the bytes of a pipe to ``reader``, which pauses it while it has enough."""

    def __init__(self, pipe: IO[bytes]) -> None:
        super().__init__()
        self._pipe: Final = pipe
        self._loop: Final = asyncio.get_running_loop()
        self.reader: Final = asyncio.StreamReader(limits.SNAPSHOT_PIECE_BYTES)
        self.reader.set_transport(self)

    def pause_reading(self) -> None:
        self._loop.remove_reader(self._pipe.fileno())

    def resume_reading(self) -> None:
        if not self._pipe.closed:
            self._loop.add_reader(self._pipe.fileno(), self._read)

    def _read(self) -> None:
        with suppress(BlockingIOError):
            if data := os.read(self._pipe.fileno(), limits.SNAPSHOT_PIECE_BYTES):
                self.reader.feed_data(data)
            else:
                self.pause_reading()
                self.reader.feed_eof()


@contextmanager
def _reading(pipe: IO[bytes]) -> Iterator[asyncio.StreamReader]:
    """Read a pipe, and close it at the end of the block.

    uvloop's ``connect_read_pipe`` would close the descriptor a second time, when another file may have it.
    """
    with pipe:
        _prepare(pipe)
        transport = _ReadPipe(pipe)
        transport.resume_reading()
        try:
            yield transport.reader
        finally:
            transport.pause_reading()


async def _read_output(output: asyncio.StreamReader) -> tuple[bytes, bytes]:
    return await output.readline(), await read_up_to(output, sys.maxsize)


async def read_up_to(output: asyncio.StreamReader, size: int) -> bytes:
    """Return the next ``size`` bytes, or fewer at the end. Many bytes are copied only by a thread."""
    pieces, left = [], size
    while piece := await output.read(min(left, limits.SNAPSHOT_PIECE_BYTES)):
        pieces.append(piece)
        left -= len(piece)
    is_large = size - left > limits.SNAPSHOT_COPY_BYTES
    return await asyncio.to_thread(b"".join, pieces) if is_large else b"".join(pieces)


def _environment() -> dict[str, str]:
    """Return the environment with this package's path, so that no file of the working directory is used."""
    paths = [str(Path(kvorum.__file__).parents[1]), os.environ.get("PYTHONPATH", "")]
    return {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
