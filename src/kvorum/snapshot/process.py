"""Runs long conversions in separate processes beside the member (``child.py``)."""

import asyncio
import contextlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import kvorum
from kvorum import limits


class ProcessResult(NamedTuple):
    """The result of a process. A negative code is a signal."""

    code: int
    first_line: bytes
    """The first line of standard output."""
    rest: bytes
    """What follows that line. It may be very large."""
    error: str
    """The last line of standard error."""


async def run(module: str, arguments: Sequence[str], pass_fds: Sequence[int] = ()) -> ProcessResult:
    """Run a module of this package to its end. Cancelling the call kills the process.

    Raises:
        OSError: the process cannot be started.
    """
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-P",
        "-m",
        module,
        *arguments,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        pass_fds=pass_fds,
        start_new_session=True,  # the member handles Ctrl-C
        env=_environment(),
    )
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        (line, rest), error = await asyncio.gather(_read_output(process.stdout), process.stderr.read())
        code = await process.wait()
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        assert process.stdin is not None
        process.stdin.close()
    lines = error.decode("utf-8", "backslashreplace").strip().splitlines()
    return ProcessResult(code, line, rest, lines[-1] if lines else f"the process ended with {code}")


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
