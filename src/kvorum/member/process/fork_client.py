"""Processes of members, started by a process that forks (``fork_server.py``)."""

import atexit
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, final

from kvorum.member.process.fork_server import LENGTH_BYTES, NUMBER_BYTES, readable
from kvorum.runtime.system import interpreter

_BEGIN: Final = """
import sys
sys.path[:] = {path!r}
from kvorum.member.process.fork_server import serve
if serve({fd}, {data!r}):
    from kvorum.main import main
    sys.exit(main())
"""
FAILPOINTS_FROM_INPUT: Final = "KVORUM_FAILPOINTS_FROM_INPUT"
"""A variable that makes an ephemeral member read failpoints from its input."""
FOLLOWS_PEERS: Final = "KVORUM_FOLLOWS_PEERS"
"""A variable that makes an ephemeral member publish its new peer address (``start/listed_peers.py``)."""
_OWN_PREFIXES: Final = ("ETCD", "KVORUM", "GOFAIL")
_MEMORY: Final = "/dev/shm"  # noqa: S108 - only as the parent of private directories


def temporary_directory(*, in_memory: bool) -> str:
    """Create a directory for temporary data. ``in_memory`` has no effect on a system without /dev/shm."""
    return tempfile.mkdtemp(
        prefix="kvorum-", dir=_MEMORY if in_memory and os.access(_MEMORY, os.W_OK) else None
    )


def clean_environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the environment without etcd's settings and without proxies, plus ``extra``."""
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.upper().startswith(_OWN_PREFIXES) and not name.lower().endswith("_proxy")
    }
    return kept | dict(extra or {})


@final
class MemberProcess:
    """A running ``kvorum`` command, with the methods of ``subprocess.Popen`` that are needed."""

    def __init__(self, reports: int) -> None:
        """``reports`` is a pipe that yields the process ID, and later the exit status.

        Raises:
            RuntimeError: The process that starts members has ended.
        """
        self._reports: Final = reports
        self._program: Final = os.getpid()
        self._lock: Final = threading.Lock()
        self._status: int | None = None
        self.is_orphan = False
        """Whether the process that starts members has ended before this one, which then stops."""
        pid = self._number()
        if pid is None:
            raise RuntimeError("the process that starts members has ended")
        self.pid: Final = pid

    def __del__(self) -> None:
        os.close(self._reports)  # not earlier, because other threads may wait for it

    @property
    def is_own(self) -> bool:
        """Whether this program has started the process, and not one that has forked this program."""
        return self._program == os.getpid()

    def poll(self) -> int | None:
        """Return the exit status, or None while the process runs."""
        return self._ended(0)

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the end and return the exit status. Raises subprocess.TimeoutExpired."""
        status = self._ended(timeout)
        if status is None:
            raise subprocess.TimeoutExpired("kvorum", timeout or 0.0)
        return status

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal if the process runs."""
        if self.poll() is None:
            with suppress(ProcessLookupError):  # it has just ended
                os.kill(self.pid, number)

    def _ended(self, timeout: float | None) -> int | None:
        if self._status is None and readable(self._reports, seconds=timeout):
            if not self.is_own:
                return -signal.SIGKILL  # the real status is in the pipe only once, and the owner needs it
            with self._lock:
                if self._status is None:
                    status = self._number()
                    self.is_orphan = status is None
                    self._status = -signal.SIGKILL if status is None else status
        return self._status

    def _number(self) -> int | None:
        text = os.read(self._reports, NUMBER_BYTES)
        return int.from_bytes(text, "big", signed=True) if text else None


@final
class Starter:
    """Starts members. Its own process begins with this object, and ends with this program.

    Threads may share it.
    """

    def __init__(self, *, in_memory: bool = False) -> None:
        """Raise OSError if the process cannot start, for example because there is no interpreter."""
        command = interpreter.module_command("kvorum.member.process.frozen_fork_server")
        self._lock: Final = threading.Lock()
        self._has_started = False
        self.is_closed = False
        """Whether the program has stopped all members, as it does at its end."""
        self.directory: Final = temporary_directory(in_memory=in_memory)
        """For temporary data. It is removed when this program and all members have ended."""
        self._socket, theirs = socket.socketpair()
        for end in (self._socket, theirs):
            end.setblocking(True)  # the program may have called socket.setdefaulttimeout
        with theirs:
            self._process: Final = subprocess.Popen(
                _with_arguments(command, theirs.fileno(), self.directory),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                env=clean_environment(),
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # after Ctrl-C, the program may still need its members
            )
        self._program: Final = os.getpid()
        atexit.register(self.close)

    @property
    def running(self) -> bool:
        return self._process.poll() is None

    def start(
        self,
        arguments: Sequence[str],
        env: Mapping[str, str],
        directory: str,
        standard: tuple[int, int, int],
    ) -> MemberProcess:
        """Start ``kvorum``. ``arguments`` begin with its name; ``standard`` are input, output and errors.

        Raises:
            RuntimeError, OSError: The process that starts members has ended.
        """
        request = json.dumps([list(arguments), dict(env), directory]).encode()
        reports, reporter = os.pipe()
        try:
            with self._lock:
                self._has_started = True
                size = len(request).to_bytes(LENGTH_BYTES, "big")
                socket.send_fds(self._socket, [size], [*standard, reporter])
                self._socket.sendall(request)
        finally:
            os.close(reporter)
        return MemberProcess(reports)

    def close(self) -> None:
        """Stop all members and the process itself. In a fork of the program, do nothing."""
        if self._program != os.getpid():
            return
        self.is_closed = True
        with suppress(OSError):  # it is closed already
            self._socket.shutdown(socket.SHUT_RDWR)  # forks of the program keep the socket open
        self._socket.close()
        if not self._has_started:
            self._process.kill()  # it may still import the server
        self._process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)


def _with_arguments(command: Sequence[str], descriptor: int, directory: str) -> list[str]:
    """Complete the command of the fork server. An interpreter gets this program's search path."""
    if interpreter.is_frozen():
        return [*command, str(descriptor), directory]
    begin = _BEGIN.format(path=interpreter.search_path(), fd=descriptor, data=directory)
    return [command[0], *interpreter.options(), "-c", begin]


_starters: Final[dict[bool, Starter]] = {}
_starters_lock: Final = threading.Lock()


def starter(*, in_memory: bool = False) -> Starter:
    """Return the process that starts the members of this program. It begins with the first call.

    Members with data in memory have another one, because each process removes one directory at its end.
    """
    with _starters_lock:
        known = _starters.get(in_memory)
        if known is None or not known.running or not os.path.isdir(known.directory):
            _starters[in_memory] = Starter(in_memory=in_memory)
        return _starters[in_memory]
