"""The servers that are compared, their slow disks, and their CPU time."""

import os
import re
import sys
import sysconfig
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import psutil
from tests.support import peers, process
from tests.support.process import Program

ROOT: Final = Path(__file__).parents[2]
OUT: Final = ROOT / "bench" / "out"
ETCD: Final = "etcd"
INTERPRETED: Final = "interpreted"
COMPILED: Final = "compiled"
FOLDERS: Final = {
    INTERPRETED: ROOT / "src",
    COMPILED: ROOT / f"dist/server/lib/python{sysconfig.get_python_version()}/site-packages",
}
"""The folders with the package ``kvorum`` of each build. ``make bench`` fills the second one."""

_MAIN: Final = "from {}.main import main; raise SystemExit(main())"
_SYNCS: Final = "fdatasync,fsync,msync,pwritev2"
"""Kvorum calls ``pwritev2`` only for a write that includes its sync."""
_KERNEL_WORKER: Final = re.compile(rb"\d+ \((kworker|jbd2)/.*\) \S 2 ")
"""The start of ``/proc/PID/stat``. The parent of all kernel threads has the ID 2."""


@dataclass(frozen=True, slots=True)
class Server:
    """A server: its programs for a member with the v3 and the v2 API, and the command of its ``etcdutl``.

    ``package`` is the folder with Kvorum's modules.
    """

    name: str
    program: Program
    v2_program: Program
    utl: Sequence[str]
    package: Path | None = None


def etcd() -> Server:
    """Return etcd 3.7, and 3.4 for the v2 API."""
    return Server(ETCD, process.etcd37(), process.etcd34(), (peers.ETCDUTL_3_7,))


def python_of(folder: Path) -> str:
    """Return the Python that runs the package in a folder: that of its server's tree, or the project's."""
    own = folder.resolve() / "../../../bin/python3"
    return os.path.normpath(own) if folder.name == "site-packages" else sys.executable


def best_build() -> str:
    """Return the compiled build if it exists, and otherwise the interpreted one."""
    return COMPILED if FOLDERS[COMPILED].is_dir() else INTERPRETED


def kvorum(name: str, folder: Path) -> Server:
    """Return the Kvorum whose package is in ``folder``. Earlier releases have ``utl`` in another place."""
    python = "/usr/bin/env", f"PYTHONPATH={folder.absolute()}", python_of(folder), "-c"
    utl = "kvorum.utl" if (folder / "kvorum" / "utl" / "main.py").exists() else "kvorum.tools.utl"
    program = Program(f"kvorum-{name}", (*python, _MAIN.format("kvorum")))
    return Server(name, program, program, (*python, _MAIN.format(utl)), folder / "kvorum")


def with_slow_syncs(program: Program, sync_ms: int) -> Program:
    """Return a program whose syncs take ``sync_ms`` longer, in each of its threads, as on a cloud disk.

    strace cannot delay the kernel's asynchronous sync. So it refuses ``io_setup``, and Kvorum syncs its log
    in a thread. With ``-D`` the process ID stays that of the program.
    """
    if not sync_ms:
        return program
    strace = (
        *("strace", "-D", "-f", "-qq", "-o", "/dev/null", "--seccomp-bpf", f"--trace={_SYNCS},io_setup"),
        *("--inject=io_setup:error=ENOSYS", f"--inject={_SYNCS}:delay_exit={sync_ms * 1000}"),
    )
    return replace(program, command=(*strace, *program.command))


def _own_seconds(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)  # as Linux's clock_getcpuclockid


def _cpu_seconds(process: psutil.Process) -> float:
    """Return the time of a process, of the children that it has waited for, and of its other descendants."""
    while True:
        ended, children = process.cpu_times(), process.children()
        own = _own_seconds(process.pid)
        with suppress(psutil.NoSuchProcess, OSError):  # a child has just ended, and its parent has its time
            return own + ended.children_user + ended.children_system + sum(map(_cpu_seconds, children))


def total_seconds(pid: int) -> float:
    """Return the CPU time of a process since its start, with its helpers."""
    return _cpu_seconds(psutil.Process(pid))


def kernel_workers() -> dict[int, float]:
    """Return the CPU seconds of each worker and journal thread of the kernel. A container sees none."""
    found = {}
    for pid in psutil.pids():
        with suppress(OSError):  # it has ended
            if _KERNEL_WORKER.match(Path(f"/proc/{pid}/stat").read_bytes()):
                found[pid] = _own_seconds(pid)
    return found


class CpuTime:
    """The CPU time that processes use from now on, with their threads and helpers, and in the kernel."""

    def __init__(self, *pids: int) -> None:
        self._before: Final = {pid: _cpu_seconds(psutil.Process(pid)) for pid in pids}

    def per_request(self, requests: int, *pids: int) -> float:
        """Return the microseconds for each request: the sum of these processes, or of all."""
        used = sum(_cpu_seconds(psutil.Process(pid)) - self._before[pid] for pid in pids or self._before)
        return used / requests * 1e6


class TurnTime:
    """The CPU time of a server's turn: that of all its members, and that of the kernel's workers.

    The workers run asynchronous syncs, whereas a blocking sync counts for its caller. A worker ends only
    after minutes without work, so no time is lost with it.
    """

    def __init__(self, *pids: int) -> None:
        self._workers: Final = kernel_workers()
        self._members: Final = CpuTime(*pids)

    def per_request(self, requests: int) -> float:
        """Return the microseconds for each request."""
        members = self._members.per_request(requests)
        workers = sum(now - self._workers.get(pid, 0) for pid, now in kernel_workers().items())
        return members + workers / requests * 1e6
