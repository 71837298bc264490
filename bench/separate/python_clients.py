"""Compare Kvorum's clients with python-etcd3 and aetcd: ``python -m bench.python_clients``.

Each library runs ``python_loads.py`` in a process of its own, against the same member. They take turns in
short rounds, so that a change of the machine's speed affects all of them alike.

The member runs with ``--unsafe-no-fsync``, so that the disk does not hide the differences between the
clients. python-etcd3 0.12 runs with the current grpcio and the current, compiled protobuf, for which the
benchmark regenerates its message classes. As released, the library needs protobuf 3.20, which is pure Python
on Python 3.15. The last row starts a new process each time, with cached bytecode, and does not
count the start of Python itself.

With ``--asyncio``, it compares ``AsyncClient`` with aetcd instead, both on asyncio's own event loop.
"""

import argparse
import os
import statistics
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE
from tempfile import TemporaryDirectory
from typing import Final

from tests.support import process
from tests.support.cluster import forming
from tests.system.ecosystem.environments import build_once, pip_install
from tests.system.ecosystem.python_etcd3 import install
from tests.system.ecosystem.tools import call

from bench.harness import report, results, servers
from bench.separate.python_loads import KEYS, TASKS, THREADS, VALUE
from kvorum.client import Client, Put

ORIGINAL: Final = "python-etcd3"
AETCD: Final = "aetcd"
_AETCD_RELEASE: Final = "aetcd==1.0.0"
BEFORE: Final = "kvorum.client before"
IMPORT: Final = "import"
LOADS: Final = {
    "get": "gets, one at a time",
    "put": "puts, one at a time",
    "transaction": "transactions, one at a time",
    "get-threads": f"gets from {THREADS} threads",
    "put-threads": f"puts from {THREADS} threads",
    "prefix": f"keys from a prefix of {KEYS:,}",
    "history": "watch events from the history",
    "event": "puts, each awaited as a watch event",
    IMPORT: "import and first get",
}
ASYNC_LOADS: Final = {load: LOADS[load] for load in ("get", "put", "transaction", "prefix")} | {
    "get-tasks": f"gets from {TASKS} tasks",
    "put-tasks": f"puts from {TASKS} tasks",
}
_TURN_SECONDS: Final = 0.15
_ROUNDS: Final = 9
_IMPORT: Final = """
import sys, time
started, used = time.perf_counter(), time.process_time()
import {0} as library
port = int(sys.argv[1])
if "{0}" == "kvorum.client":
    library.Client(f"127.0.0.1:{{port}}").get("read")
else:
    library.client("127.0.0.1", port).get("read")
print(1, time.perf_counter() - started, time.process_time() - used)
"""


@dataclass(frozen=True, slots=True)
class Library:
    """A module, and the command of a Python that can import it."""

    module: str
    python: Sequence[str]


@dataclass(frozen=True, slots=True)
class Turn:
    """The time and the client's CPU time for one operation."""

    seconds: float
    cpu_seconds: float

    @classmethod
    def read(cls, line: str) -> Turn:
        assert line, "a client has failed"
        count, seconds, cpu_seconds = map(float, line.split())
        return cls(seconds / count, cpu_seconds / count)


def ours(module: str, folder: Path = servers.FOLDERS[servers.INTERPRETED]) -> Library:
    """Return a module of the package ``kvorum`` that is in a folder."""
    return Library(module, ("/usr/bin/env", f"PYTHONPATH={folder.absolute()}", sys.executable))


def _fill(endpoint: str) -> None:
    with Client(endpoint) as client:
        client.put("read", VALUE)
        for first in range(0, KEYS, 10):
            client.txn(then=[Put(f"many/{number:05}", VALUE) for number in range(first, first + 10)])


def measure(
    libraries: Mapping[str, Library],
    port: int,
    loads: Sequence[str],
    rounds: int,
    seconds: float,
    *,
    is_async: bool = False,
) -> Iterator[tuple[str, dict[str, list[Turn]]]]:
    """Yield each load with the turns of each library. A first round warms up, and does not count."""
    _fill(f"127.0.0.1:{port}")
    program = str(Path(__file__).with_name("python_loads.py"))
    with ExitStack() as stack:
        workers = {}
        # Installed packages have bytecode, whereas a source tree may not.
        bytecode = stack.enter_context(TemporaryDirectory())
        env = os.environ | {"PYTHONPYCACHEPREFIX": bytecode, "PYTHONDONTWRITEBYTECODE": ""}
        for name, library in libraries.items():
            command = [*library.python, "-P", program, library.module, str(port), *["asyncio"] * is_async]
            worker = subprocess.Popen(command, stdin=PIPE, stdout=PIPE, text=True)
            workers[name] = stack.enter_context(worker)

        def turn(name: str, load: str) -> Turn:
            if load == IMPORT:
                command = [*libraries[name].python, "-c", _IMPORT.format(libraries[name].module), str(port)]
                return Turn.read(subprocess.check_output(command, env=env, text=True))
            print(load, seconds, file=workers[name].stdin, flush=True)
            return Turn.read(workers[name].stdout.readline())

        for load in loads:
            turns: dict[str, list[Turn]] = {name: [] for name in libraries}
            for number in range(rounds + 1):
                for name in reversed(turns) if number % 2 else turns:
                    turns[name].append(turn(name, load))
            yield load, {name: taken[1:] for name, taken in turns.items()}


def _cell(load: str, turns: Sequence[Turn]) -> str:
    seconds = statistics.median(turn.seconds for turn in turns)
    cpu_seconds = statistics.median(turn.cpu_seconds for turn in turns)
    if load == IMPORT:
        return f"{seconds * 1e3:.0f} ms ({cpu_seconds * 1e3:.0f} ms)"
    return f"{1 / seconds:,.0f}/s ({cpu_seconds * 1e6:.{2 if cpu_seconds < 1e-5 else 0}f} µs)"


def _speed(turns: Sequence[Turn], others: Sequence[Turn]) -> str:
    """Return how many times as fast as the others the turns were, and the same by CPU time."""
    pairs = list(zip(turns, others, strict=True))
    by_time = statistics.median(other.seconds / turn.seconds for turn, other in pairs)
    by_cpu = statistics.median(other.cpu_seconds / turn.cpu_seconds for turn, other in pairs)
    return f"{by_time:.2f}x ({by_cpu:.2f}x)"


def row(load: str, turns: Mapping[str, Sequence[Turn]]) -> dict[str, str]:
    """Return the cells of a load by their headings."""
    cells = {"": (LOADS | ASYNC_LOADS)[load]} | {name: _cell(load, taken) for name, taken in turns.items()}
    for new, old in (("kvorum.etcd3", ORIGINAL), ("kvorum.client", AETCD), ("kvorum.client", BEFORE)):
        if new in turns and old in turns:
            cells[f"{new} against {old.removeprefix(new).strip()}"] = _speed(turns[new], turns[old])
    return cells


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.python_clients", description=__doc__)
    parser.add_argument(
        "--before", type=Path, help="a folder with an older package kvorum, such as ../old/src"
    )
    parser.add_argument("--only", nargs="+", choices=LOADS | ASYNC_LOADS, help="these loads")
    parser.add_argument("--asyncio", action="store_true", help="compare AsyncClient with aetcd")
    parser.add_argument("--rounds", type=int, default=_ROUNDS, help=f"turns of each library ({_ROUNDS})")
    parser.add_argument("--no-record", action="store_true", help="leave RESULTS.md as it is")
    arguments = parser.parse_args()
    if arguments.before and not (arguments.before / "kvorum").is_dir():
        parser.error(f"{arguments.before} has no package kvorum")
    loads = ASYNC_LOADS if arguments.asyncio else LOADS
    arguments.only = arguments.only or list(loads)
    if not set(arguments.only) <= set(loads):
        parser.error(f"the loads of these clients are {', '.join(loads)}")
    return arguments


def _install_aetcd(directory: Path) -> Path:
    """Install aetcd into an environment in a directory, unless it is there. Returns its Python."""

    def build() -> None:
        call(sys.executable, "-m", "venv", directory)
        pip_install(directory, _AETCD_RELEASE)

    directory.mkdir(parents=True, exist_ok=True)
    build_once(directory, (_AETCD_RELEASE,), build)
    return directory / "bin/python"


def main() -> None:
    """Print the rows. If all loads ran, record them, except the comparison with an older tree."""
    arguments = _arguments()
    if arguments.asyncio:
        section = "Python clients for asyncio"
        names = ("", AETCD, "kvorum.client", f"kvorum.client against {AETCD}")
        libraries = {AETCD: Library(AETCD, [str(_install_aetcd(servers.OUT / AETCD))])}
    else:
        section = "Python clients"
        names = ("", ORIGINAL, "kvorum.etcd3", f"kvorum.etcd3 against {ORIGINAL}", "kvorum.client")
        libraries = {ORIGINAL: Library("etcd3", [str(install(servers.OUT / ORIGINAL))])}
        libraries["kvorum.etcd3"] = ours("kvorum.etcd3")
    libraries["kvorum.client"] = ours("kvorum.client")
    if arguments.before:
        libraries[BEFORE] = ours("kvorum.client", arguments.before)
    about = report.about("bench.python_clients", "etcd 3.7 as the server", build=servers.INTERPRETED)
    rows = []
    with (
        TemporaryDirectory(dir=servers.OUT) as folder,
        forming(Path(folder), [process.etcd37()], ["--unsafe-no-fsync"]) as cluster,
    ):
        port = cluster.wait_leader().client_port
        for load, turns in measure(
            libraries, port, arguments.only, arguments.rounds, _TURN_SECONDS, is_async=arguments.asyncio
        ):
            title, *_ = (cells := row(load, turns)).values()
            print(title, *(f"  {name:36}{cell:>26}" for name, cell in cells.items() if name), sep="\n")
            rows.append(cells)
    if arguments.no_record or len(rows) < len(ASYNC_LOADS if arguments.asyncio else LOADS):
        return
    results.record(section, names, ([row[name] for name in names] for row in rows), about)


if __name__ == "__main__":
    main()
