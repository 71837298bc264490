"""One step of a program, its installation or a run, in a process of its own.

Linux gives this process all orphans below it (PR_SET_CHILD_SUBREAPER), so that it can end every process that
the program started, also those that went to the background.
"""

import ctypes
import importlib
import json
import os
import signal
import subprocess
import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

import psutil

from tests.system.ecosystem.program import Outcome, Program, Store

_PR_SET_CHILD_SUBREAPER: Final = 36
_GRACE_SECONDS: Final = 10.0
_ROOT: Final = Path(__file__).parents[3]


@dataclass(frozen=True)
class Step:
    """What to do with a program, which is known by its module and its place there."""

    module: str
    place: int
    installed: Path

    def install(self, log: Path) -> str:
        """Install the program. Return why that failed, or an empty text."""
        return self._start([], log)

    def run(self, store: Store, directory: Path, log: Path) -> Outcome:
        """Let the program use the store. A failure of the run itself counts as a failed test."""
        data, results = directory / "data", directory / "results.json"
        data.mkdir()
        failure = self._start([str(data), str(results), store.control, *store.addresses], log)
        if failure:
            return Outcome(0, [failure])
        return Outcome(**json.loads(results.read_text()))

    def _start(self, arguments: list[str], log: Path) -> str:
        limit = self.program.limit_seconds
        command = [
            sys.executable,
            "-m",
            __name__,
            self.module,
            str(self.place),
            str(self.installed),
            *arguments,
        ]
        with (
            log.open("ab") as output,
            subprocess.Popen(
                command,
                cwd=_ROOT,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            ) as process,
        ):
            try:
                status = process.wait(limit)
            except subprocess.TimeoutExpired:
                return f"not done in {limit:g} s"
            finally:
                _end(process)
        return f"the last line of the log: {_last_line(log)}" if status else ""

    @property
    def program(self) -> Program:
        """The program."""
        found: Program = importlib.import_module(self.module).PROGRAMS[self.place]
        return found


def _end(process: subprocess.Popen[bytes]) -> None:
    """End a step that has not ended by itself. It ends its own processes first."""
    process.terminate()
    try:
        process.wait(3 * _GRACE_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()


def _last_line(log: Path) -> str:
    return next((line for line in reversed(log.read_text(errors="replace").splitlines()) if line.strip()), "")


def _main(*arguments: str) -> None:
    """Do the step in another new process, so that this one can collect orphans."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    worker = os.fork()
    if worker == 0:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        _do(*arguments)
        return
    try:
        sys.exit(_collect_until(worker))
    finally:
        _end_descendants()


def _do(module: str, place: str, installed: str, *arguments: str) -> None:
    step = Step(module, int(place), Path(installed))
    if arguments:
        data, results, control, *addresses = arguments
        outcome = step.program.run(step.installed, Store(addresses, control), Path(data))
        Path(results).write_text(json.dumps(asdict(outcome)))
    else:
        step.program.install(step.installed)


def _collect_until(worker: int) -> int:
    """Collect ended processes, as init does, until the worker is one of them. Return its status.

    Programs wait for this: Patroni does not go on until PostgreSQL, an orphan, has disappeared.
    """
    while True:
        process, status = os.wait()
        if process == worker:
            return os.waitstatus_to_exitcode(status)


def _end_descendants() -> None:
    """End all processes below this one, politely at first."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    for stop in (
        psutil.Process.terminate,
        psutil.Process.kill,
        psutil.Process.kill,
    ):  # some start others again
        below = psutil.Process().children(recursive=True)
        for process in below:
            try:
                stop(process)
            except psutil.NoSuchProcess:
                pass
        psutil.wait_procs(below, timeout=_GRACE_SECONDS)


if __name__ == "__main__":
    _main(*sys.argv[1:])
