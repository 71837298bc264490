"""Destinations of log lines: file descriptors, files, rotated files, the systemd journal.

Lines are written whole. An output that fails (a closed stderr, a full disk, a pipe without a reader) drops
the line and counts it in ``dropped``. It never raises and never stops the server. ``--log-outputs``
names the outputs (etcd ``embed/config_logging.go``). Rotation follows ``--log-rotation-config-json`` as the
lumberjack package does: a full file is renamed to ``name-<time>.ext`` and a new one is created.
"""

import gzip
import json
import os
import queue
import re
import select
import shutil
import socket
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final, final

from kvorum.base.golang import quote
from kvorum.base.presence import exists
from kvorum.telemetry.logging import DEBUG, ERROR, INFO, WARN, Output

JOURNAL_DATAGRAM_BYTES: Final = 128 * 1024
"""Longest line sent to the systemd journal. A datagram socket refuses more than its send buffer."""
LOG_WAIT_MILLISECONDS: Final = 20
"""How long a log line may wait for the reader of a full pipe (etcd: no bound). Clients wait meanwhile."""

DEFAULT: Final = "default"
STDERR: Final = "stderr"
STDOUT: Final = "stdout"
JOURNAL: Final = "systemd/journal"
DISCARD: Final = "/dev/null"
JOURNAL_SOCKET: Final = "/run/systemd/journal/socket"
STREAMS: Final = {
    **dict.fromkeys((STDOUT, "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"), 1),
    **dict.fromkeys((DEFAULT, STDERR, "/dev/stderr", "/dev/fd/2", "/proc/self/fd/2"), 2),
}
"""The descriptor of each standard stream. Opening its path would need ``/proc``, and fails for a socket."""

ROTATION_NEEDS_FILE: Final = (
    "--log-outputs requires a single file path when --log-rotate-config-json is defined"
)
_PRIORITIES: Final = {DEBUG: 7, INFO: 6, WARN: 4, ERROR: 3}  # syslog(3); panic and fatal are 2 (critical)
_STAMP: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}"
_APPEND: Final = os.O_WRONLY | os.O_APPEND | os.O_CREAT
_ROTATED_MODE: Final = 0o600
_GZIP_LEVEL: Final = 6
"""Go's default. Python's is 9, which takes half a second for a megabyte of some texts."""


@final
class FdOutput:
    """Writes to an open file descriptor that it never closes (stderr, stdout, a file).

    A pipe, a socket or a terminal can be full because its reader has stopped. Then a line is dropped after a
    short wait, and the next ones without a wait, until there is room again.
    """

    def __init__(self, fd: int) -> None:
        self._fd: Final = _without_blocking(fd)
        self._piece_bytes: Final = _piece_bytes(fd)
        self._lock: Final = threading.RLock()  # a destructor may log while its thread writes a line
        self._room: Final = select.poll()
        self._room.register(self._fd, select.POLLOUT)
        self._wait_ms = LOG_WAIT_MILLISECONDS
        self._torn = False
        self.dropped = 0
        self.failure = ""
        """Why the last line was dropped, or "" if it was written."""

    def write(self, level: int, line: bytes) -> None:
        """Write the whole line, or count it as dropped."""
        with self._lock:
            if self._torn:  # only a part of the last line was written: start a new line
                line = b"\n" + line
            try:
                written = 0
                end_ms = time.monotonic() * 1000 + self._wait_ms
                while written < len(line):
                    if not self._room.poll(max(0, end_ms - time.monotonic() * 1000)):
                        raise BlockingIOError
                    written += os.write(self._fd, line[written : written + self._piece_bytes])
                    self._torn = written < len(line)
                self._wait_ms, self.failure = LOG_WAIT_MILLISECONDS, ""
            except OSError as error:
                self._wait_ms, self.failure = 0, str(error) or "the reader of the pipe does not keep up"
                self.dropped += 1


def _without_blocking(fd: int) -> int:
    """Return ``fd``, or for a terminal a new descriptor, whose writes fail instead of blocking.

    Changing ``fd`` itself would also change it for the shell.
    """
    if not os.isatty(fd):
        return fd
    flags = os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC
    with suppress(OSError):
        return os.open(f"/proc/self/fd/{fd}", flags)
    with suppress(OSError):  # without /proc
        return os.open(os.ttyname(fd), flags)
    with suppress(OSError):  # the terminal belongs to another user, for example after ``su``
        os.tcgetpgrp(fd)  # this fails if /dev/tty is another terminal
        return os.open("/dev/tty", flags)
    return fd


def _piece_bytes(fd: int) -> int:
    """Return how much one ``write`` may have. A pipe with room takes only PIPE_BUF bytes without blocking."""
    with suppress(OSError):
        if stat.S_ISREG(os.fstat(fd).st_mode):
            return sys.maxsize
    return select.PIPE_BUF


@dataclass(frozen=True)
class RotationConfig:
    """``--log-rotation-config-json``. Zero means no limit, but 100 MB for ``maxsize`` (as in lumberjack)."""

    maxsize: int = 100
    """Size in megabytes at which a file is rotated."""
    maxage: int = 0
    """Days after which a rotated file is deleted."""
    maxbackups: int = 0
    """Number of rotated files to keep."""
    localtime: bool = False
    """Name rotated files by local time instead of UTC."""
    compress: bool = False
    """Compress rotated files with gzip."""

    @classmethod
    def parse(cls, text: str) -> RotationConfig:
        """Parse the flag's JSON. Raises ValueError with the reason."""
        try:
            data = json.loads(text)
        except ValueError as error:
            raise ValueError(f"improperly formatted log rotation config: {error}") from None
        if not isinstance(data, dict):
            raise ValueError("invalid log rotation config: it must be a JSON object")
        kinds = {"maxsize": int, "maxage": int, "maxbackups": int, "localtime": bool, "compress": bool}
        values: dict[str, Any] = {}
        for key, value in data.items():
            kind = kinds.get(key.lower())
            if kind is None:
                continue  # etcd's JSON reader ignores unknown keys
            if type(value) is not kind:
                wanted = "a number" if kind is int else "true or false"
                raise ValueError(f"invalid log rotation config: {quote(key)} must be {wanted}")
            values[key.lower()] = value
        return cls(**values)


@final
class RotatingFileOutput:
    """A file that is renamed and replaced before it grows beyond ``maxsize`` megabytes.

    Compressing and deleting old files is slow, so a separate thread does it. A write never waits for it.

    Invariant: ``_size`` is the length of the open file.
    """

    def __init__(self, path: str, config: RotationConfig, *, clock: Callable[[], float] = time.time) -> None:
        self._path: Final = Path(path)
        self._config: Final = config
        self._limit_bytes: Final = (config.maxsize or 100) * 1024 * 1024
        self._clock: Final = clock
        self.dropped = 0
        self.failure = ""
        """Why the last line of ``write`` was dropped, or "" if it was written."""
        self.cleanup_failure = ""
        """Why the last cleanup could not compress or delete old files, or "" if it could."""
        self._lock: Final = threading.RLock()
        self._backup_pattern: Final = re.compile(
            rf"{re.escape(self._path.stem)}-{_STAMP}{re.escape(self._path.suffix)}(\.gz)?"
        )
        self._janitor: threading.Thread | None = None
        self._cleanups: Final[queue.Queue[None]] = queue.Queue(1)
        """One waiting cleanup is enough, because each one handles all files."""
        self._fd = -1
        self._size = 0
        self._is_followed = False
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._open()

    def write(self, level: int, line: bytes) -> None:
        """Append the line, to a new file if this one is full."""
        try:
            with self._lock:
                if self._fd < 0:  # the new file could not be opened after the last rotation
                    self._open()
                if self._size + len(line) > self._limit_bytes and self._size:
                    self._rotate()
                self._size += os.write(self._fd, line)
                self.failure = ""
        except (OSError, RuntimeError) as error:  # RuntimeError: the cleanup thread could not be started
            self.failure = str(error)
            self.dropped += 1

    def write_lines(self, lines: bytes) -> tuple[int, str]:
        """Append several lines. Returns how many of them are lost, and why.

        A full disk leaves no part of a line. If another program has moved the file, a new one is created.
        """
        written = 0
        with self._lock:
            try:
                self._follow_path()
                if self._size + len(lines) > self._limit_bytes and self._size:
                    self._rotate()
                while written < len(lines):
                    written += os.write(self._fd, lines[written:])
            except (OSError, RuntimeError) as error:
                whole = lines.rfind(b"\n", 0, written) + 1
                with suppress(OSError):
                    if whole < written:
                        os.ftruncate(self._fd, self._size + whole)
                return lines.count(b"\n", whole), str(error)
            self._size += written
        return 0, ""

    def _follow_path(self) -> None:
        """Open the file that has the path now, and end a line that a crash has cut off."""
        size = -1
        with suppress(OSError):
            found = self._path.stat()
            if os.path.samestat(found, os.fstat(self._fd)):
                size = found.st_size
        if size != self._size or not self._is_followed:
            self.close()
            self._open()
            with self._path.open("rb") as file:
                if self._size and os.pread(file.fileno(), 1, self._size - 1) != b"\n":
                    self._size += os.write(self._fd, b"\n")
            self._is_followed = True

    def paths(self) -> list[Path]:
        """Return the file and the rotated ones, newest first. Raises OSError."""
        backups = self._backups()
        unpacked = {path.name + ".gz" for path in backups}  # their compression is not finished
        return [self._path, *(path for path in backups if path.name not in unpacked)]

    def close(self) -> None:
        """Close the file. A further write opens it again."""
        with self._lock, suppress(OSError):
            fd, self._fd = self._fd, -1
            os.close(fd)

    def _open(self) -> None:
        self._fd = os.open(self._path, _APPEND, _ROTATED_MODE)
        self._size = os.fstat(self._fd).st_size

    def _rotate(self) -> None:
        os.close(self._fd)
        self._fd = -1
        os.rename(self._path, self._backup_name())
        self._open()
        if self._janitor is None:
            janitor = threading.Thread(target=self._run_cleanups, name="log-rotation", daemon=True)
            janitor.start()
            self._janitor = janitor
        with suppress(queue.Full):
            self._cleanups.put_nowait(None)

    def _backup_name(self) -> Path:
        """Return a name with the time. Two rotations in one millisecond get different names."""
        now = datetime.fromtimestamp(self._clock(), UTC)
        if self._config.localtime:
            now = now.astimezone()
        while True:
            stamp = f"{now:%Y-%m-%dT%H-%M-%S}.{now.microsecond // 1000:03d}"
            name = self._path.with_name(f"{self._path.stem}-{stamp}{self._path.suffix}")
            if not exists(name):
                return name
            now += timedelta(milliseconds=1)

    def _backups(self) -> list[Path]:
        """Return rotated files, newest first. Their names sort by time."""
        found = [entry for entry in self._path.parent.iterdir() if self._backup_pattern.fullmatch(entry.name)]
        return sorted(found, key=lambda entry: entry.name, reverse=True)

    def _run_cleanups(self) -> None:
        while True:
            self._cleanups.get()
            self._clean_up()
            self._cleanups.task_done()

    def _clean_up(self) -> None:
        config = self._config
        try:
            backups = self._backups()
            keep = backups[: config.maxbackups] if config.maxbackups else backups
            if config.maxage:
                oldest = self._clock() - config.maxage * 86400
                keep = [path for path in keep if path.stat().st_mtime >= oldest]
            for path in {*backups} - {*keep}:  # first, because compressing needs space
                path.unlink(missing_ok=True)
            for path in keep:
                if config.compress and path.suffix != ".gz":
                    _compress(path)
            self.cleanup_failure = ""
        except OSError as error:
            self.cleanup_failure = str(error)
            self.dropped += 1


def blocks_from_end(path: Path, block_bytes: int, longest_line_bytes: int) -> Iterator[bytes]:
    """Yield a file in blocks of whole lines, the last block first. Raises OSError."""
    try:
        file = path.open("rb", buffering=0)
    except FileNotFoundError:  # it was rotated meanwhile
        return
    with file:
        at, rest = file.seek(0, os.SEEK_END), b""
        while at:
            size = min(at, block_bytes)
            at -= size
            block = os.pread(file.fileno(), size, at) + rest
            if at:
                rest, _, block = block.partition(b"\n")
                rest = rest[:longest_line_bytes]
            yield block


def _compress(path: Path) -> None:
    packed = path.with_name(path.name + ".gz")
    try:
        with (
            path.open("rb") as source,
            open(packed, "wb", opener=lambda name, flags: os.open(name, flags, _ROTATED_MODE)) as file,
            gzip.open(file, "wb", compresslevel=_GZIP_LEVEL) as target,
        ):
            shutil.copyfileobj(source, target)
    except OSError:
        packed.unlink(missing_ok=True)
        raise
    path.unlink()


@final
class JournalOutput:
    """Sends lines to the systemd journal in its native protocol.

    Lines that the journal refuses go to ``fallback``. Raises OSError if there is no journal.
    """

    def __init__(self, fallback: Output, *, socket_path: str = JOURNAL_SOCKET, identifier: str = "") -> None:
        self._fallback: Final = fallback
        self._identifier: Final = identifier or Path(sys.argv[0]).name or "kvorum"
        self._socket: Final = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            self._socket.connect(socket_path)
        except OSError:
            self._socket.close()
            raise
        self._socket.setblocking(False)

    def write(self, level: int, line: bytes) -> None:
        """Send the line with its priority. The protocol's length prefix allows any bytes in it."""
        text = line.rstrip(b"\n")[:JOURNAL_DATAGRAM_BYTES]
        head = f"PRIORITY={_PRIORITIES.get(level, 2)}\nSYSLOG_IDENTIFIER={self._identifier}\n"
        message = b"MESSAGE\n" + len(text).to_bytes(8, "little") + text + b"\n"
        try:
            self._socket.send(head.encode() + message)
        except OSError:
            self._fallback.write(level, line)

    def close(self) -> None:
        self._socket.close()


def open_outputs(
    names: Sequence[str], rotation: RotationConfig | None = None, *, journal_socket: str = JOURNAL_SOCKET
) -> list[Output]:
    """Open the outputs that ``--log-outputs`` names, each once. With ``rotation``, exactly one is a path.

    Raises:
        ValueError: The names cannot be combined. The text is etcd's.
        OSError: A file cannot be opened.
    """
    chosen = list(dict.fromkeys(names)) or [DEFAULT]
    check_outputs(chosen, rotated=rotation is not None)
    if DISCARD in chosen:
        return []  # with /dev/null among the outputs, etcd writes to none of them (MergeOutputPaths)
    outputs: list[Output] = []
    for name in chosen:
        if name in STREAMS:
            outputs.append(FdOutput(STREAMS[name]))
        elif name == JOURNAL:
            try:
                outputs.append(JournalOutput(FdOutput(2), socket_path=journal_socket))
            except OSError as error:
                raise ValueError(f"can't find journal ({journal_socket}: {error.strerror})") from None
        elif rotation is not None:
            outputs.append(RotatingFileOutput(name, rotation))
        else:
            outputs.append(FdOutput(os.open(name, _APPEND, 0o644)))
    return outputs


def check_outputs(names: Sequence[str], *, rotated: bool) -> None:
    """Raise ValueError with etcd's text if the outputs cannot be combined."""
    if len(names) > 1 and DEFAULT in names:
        raise ValueError(f"multi logoutput for {quote(DEFAULT)} is not supported yet")
    if len(names) > 1 and JOURNAL in names:
        listed = " ".join(quote(name) for name in names)
        raise ValueError(
            f"running with systemd/journal but other '--log-outputs' values ([{listed}]) are configured with"
            " 'default'; override 'default' value with something else"
        )
    files = [name for name in names if name not in (DEFAULT, STDERR, STDOUT, JOURNAL)]
    if rotated and (len(files) > 1 or not files):
        raise ValueError(ROTATION_NEEDS_FILE)
