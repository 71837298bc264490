"""The process that starts members: it has imported the server, and forks for each member.

The imports take most of a member's startup time. A fork runs the ``kvorum`` command like a new process, with
its own arguments, environment, directory, input and output.

The program (``fork_client.py``) sends requests over a socket: the length of a JSON text, with the descriptors
of the member's input, output, errors, and of a pipe; then the text. The pipe gets the member's process ID at
once, and its exit status later. When the program ends, this process stops all members, then itself.
"""

import importlib
import json
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, final

from kvorum.member.process import clock_steps
from kvorum.member.process.parent_exit import remove_at_end
from kvorum.runtime import garbage
from kvorum.runtime.system import kept_files
lazy from kvorum.member.running import ON_BY_DEFAULT
lazy from kvorum.runtime import failpoint

LENGTH_BYTES: Final = 4
NUMBER_BYTES: Final = 8
DESCRIPTORS: Final = 4
_LOADED: Final = (
    "kvorum.main",
    "kvorum.member.process.ephemeral",
    "kvorum.member.process.lifecycle",
    "uvloop",
)
_PARENT_CHECK_SECONDS: Final = 1.0
_STOP_SECONDS: Final = 10.0


@final
class ForkServer:
    """Starts members until the program ends."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests: Final = requests
        self._program: Final = os.getppid()
        self._running: Final[dict[int, int]] = {}
        """The pipe for the exit status of each member, by process ID."""
        self._children, self._child_ended = os.pipe()
        for end in (self._children, self._child_ended):
            os.set_blocking(end, False)

    def serve(self) -> bool:
        """Serve requests. Returns True in each fork, which then runs the command."""
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._child_ended, warn_on_full_buffer=False)
        while os.getppid() == self._program:
            ready = readable(self._requests.fileno(), self._children)
            if self._children in ready:
                os.read(self._children, 4096)
                self._reap()
            if self._requests.fileno() in ready:
                head, descriptors, _, _ = socket.recv_fds(self._requests, LENGTH_BYTES, DESCRIPTORS)
                size = int.from_bytes(head, "big")
                text = self._requests.recv(size, socket.MSG_WAITALL)
                if not text or len(text) < size:
                    break  # the program has ended
                if self._start(text, descriptors):
                    return True
        self._requests.close()
        self._stop_all()
        return False

    def _start(self, text: bytes, descriptors: Sequence[int]) -> bool:
        *standard, pipe = descriptors
        pid = os.fork()
        if not pid:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            self._requests.close()
            for descriptor in (pipe, self._children, self._child_ended, *self._running.values()):
                os.close(descriptor)
            arguments, env, directory = json.loads(text)
            _become(arguments, env, directory, standard)
            return True
        for descriptor in standard:
            os.close(descriptor)
        self._running[pid] = pipe
        _tell(pipe, pid)
        return False

    def _reap(self) -> None:
        """Report the members that have ended."""
        for pid in list(self._running):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                pipe = self._running.pop(pid)
                _tell(pipe, os.waitstatus_to_exitcode(status))
                os.close(pipe)

    def _stop_all(self) -> None:
        """Stop the members that still run, also paused ones."""
        for number in (signal.SIGTERM, signal.SIGCONT):
            for pid in self._running:
                os.kill(pid, number)
        deadline = time.monotonic() + _STOP_SECONDS
        while self._running and time.monotonic() < deadline:
            readable(self._children)
            self._reap()
        for pid in self._running:
            os.kill(pid, signal.SIGKILL)


def readable(*descriptors: int, seconds: float | None = _PARENT_CHECK_SECONDS) -> list[int]:
    """Wait a while for descriptors to be readable. ``select`` would refuse the numbers above 1023."""
    poll = select.poll()
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    return [descriptor for descriptor, _ in poll.poll(None if seconds is None else seconds * 1000)]


def _tell(pipe: int, number: int) -> None:
    with suppress(BrokenPipeError):  # the program has ended, or does not need the number
        os.write(pipe, number.to_bytes(NUMBER_BYTES, "big", signed=True))


def _become(arguments: list[str], env: dict[str, str], directory: str, standard: Sequence[int]) -> None:
    """Set up the fork like a new process."""
    for number, descriptor in enumerate(standard):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.environ.clear()
    os.environ.update(env)
    os.chdir(directory)
    sys.argv[:] = arguments
    importlib.reload(failpoint)  # reads its variables when it is imported
    signal.signal(signal.SIGINT, signal.default_int_handler)


def serve(descriptor: int, directory: str) -> bool:
    """Serve the requests from a socket. Returns True in each fork, which then runs the command.

    ``directory`` is removed when this process and all members have ended.
    """
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # the program may have blocked signals
    sys.set_lazy_imports("normal")  # with the program's PYTHON_LAZY_IMPORTS, each fork would import again
    remove_at_end(directory)
    clock_steps.install()
    server = ForkServer(socket.socket(fileno=descriptor))
    garbage.own_process()
    with garbage.paused():  # imports leave little garbage
        kept_files.keep()  # once for all members, whose modules are those of this moment
        for name in (*_LOADED, *ON_BY_DEFAULT):
            with suppress(ImportError):  # uvloop does not exist for every platform
                importlib.import_module(name)
        garbage.freeze(None)
    return server.serve()
