"""Time and heap of a start, a scrub and two repairs, at two sizes of the store: ``python -m bench.scale``.

The database is written directly, with values of 1,950 bytes, so ten times the data also means ten times the
keys and ten times the index. Before each step, the file is dropped from the page cache as far as the member
has not mapped it. The heap is the highest sum of the anonymous memory of the member, the tool and their
helper processes, sampled every 50 ms.

The blank member joins a single voter with ``--auto-join``, and the voter's heap does not count. Unlike the
two copies of the smaller store, those of the larger one do not fit into the machine's memory. ``--only
repair`` also times ``kvorumutl repair`` of a flipped bit in a value that the log still has.
"""

import argparse
import mmap
import os
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import psutil
from tests.support.cluster import LOOSE
from tests.support.process import Member

from bench.harness import servers
from bench.harness.load.h2load import LoadError
from bench.harness.model import Bench
from bench.harness.parts import large
from bench.harness.servers import Server
from bench.separate import stores

GIGABYTES: Final = (2.0, 20.0)
VALUE: Final = large.VALUE[:1950]
"""Two such records fill a page. A value of 2 kB would take a whole page, and double the size of the file."""
_FILE_BYTES_PER_KEY: Final = 2050
_COPIES: Final = 2.2
"""The member's database and that of a repair, and a reserve for logs and free pages."""
_SAMPLE_SECONDS: Final = 0.05
_FLIPPED: Final = b"the value in which a bit is flipped".ljust(1_000_000)
"""LMDB finds no free run of pages for so large a value, and so puts it at the end of the file."""


@dataclass(frozen=True, slots=True)
class Cost:
    """The duration of a step, and the highest sum of the heaps of its processes."""

    seconds: float
    heap_bytes: int


def _heap_bytes(without: Member | None) -> int:
    """Return the anonymous memory of all descendants of this process, except for a member and its helpers."""
    processes, total = set(psutil.Process().children(recursive=True)), 0
    if without is not None:
        member = psutil.Process(without.pid)
        processes -= {member, *member.children(recursive=True)}
    for process in processes:
        with suppress(OSError, IndexError, psutil.Error):  # it has exited
            # Until its exec, a child shows the memory of its parent.
            if process.cmdline() != psutil.Process(process.ppid()).cmdline():
                total += large.anonymous_bytes(process)
    return total


def _database(member: Member) -> Path:
    return member.data_dir / "member" / "snap" / "db"


def _measure(bench: Bench, step: Callable[[], object], without: Member | None = None) -> Cost:
    """Run a step with a cold page cache. Otherwise only the smaller store would be read from memory."""

    def sample() -> int:
        peak = _heap_bytes(without)
        while not ended.wait(_SAMPLE_SECONDS):
            peak = max(peak, _heap_bytes(without))
        return peak

    os.sync()
    with _database(bench.member).open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    ended, began = threading.Event(), time.perf_counter()
    with ThreadPoolExecutor(1) as thread:
        peak = thread.submit(sample)
        try:
            step()
            seconds = time.perf_counter() - began
        finally:
            ended.set()
    return Cost(seconds, peak.result())


def _start(bench: Bench) -> Cost:
    cost = _measure(bench, lambda: bench.member.start(wait=False).wait_ready(stores.WAIT_SECONDS))
    large.check_keys(bench, bench.member)
    return cost


def _scrub(bench: Bench) -> Cost:
    return _measure(bench, lambda: stores.scrub(bench))


def _join(bench: Bench) -> Cost:
    """Let a blank member join, and then remove it, which frees its disk space."""
    member = stores.add_blank(bench)
    cost = _measure(bench, lambda: stores.join(bench, member), without=bench.member)
    large.check_keys(bench, member)
    bench.cluster.remove(member)
    member.kill()
    shutil.rmtree(member.data_dir)
    return cost


def _repair(bench: Bench) -> Cost:
    """Flip a bit of a value that the log has. Without a confirmation, only a complete repair succeeds."""
    bench.client.put(b"flipped", _FLIPPED)
    bench.member.stop(stores.WAIT_SECONDS)
    with _database(bench.member).open("r+b") as file, mmap.mmap(file.fileno(), 0) as contents:
        if (at := contents.rfind(_FLIPPED.rstrip())) < 0:
            raise LoadError("the database lacks the value that should be damaged")
        contents[at] ^= 1
    command = (
        *bench.server.utl,
        "repair",
        str(bench.member.data_dir),
        f"--out={bench.scratch / 'repaired'}",
    )
    return _measure(bench, lambda: stores.run_tool(*command))


STEPS: Final = {
    "start": ("start", _start),
    "scrub": ("`kvorumctl scrub`", _scrub),
    "join": ("a blank member becomes a voter", _join),
    "repair": ("`kvorumutl repair` of a flipped bit", _repair),
}


def costs(server: Server, work: Path, gigabytes: float, names: Sequence[str]) -> Iterator[tuple[str, Cost]]:
    """Write a store, and yield the title and the cost of each step. The start is always among them."""
    keys, quota = int(gigabytes * 1e9 / _FILE_BYTES_PER_KEY), int(gigabytes * 2e9) + 2**30
    flags = f"--quota-backend-bytes={quota}", *LOOSE  # the member that has joined is removed at once
    began = time.perf_counter()
    with (
        TemporaryDirectory(dir=work) as folder,
        stores.written(server, Path(folder), keys, VALUE, flags) as bench,
    ):
        size, took = _database(bench.member).stat().st_size / 1e9, time.perf_counter() - began
        print(f"wrote {keys:,} keys, a file of {size:.2f} GB, in {took:.0f} s", flush=True)
        for name, (title, step) in STEPS.items():
            if name == "start" or name in names:
                yield title, step(bench)


def _cell(cost: Cost) -> str:
    return f"{cost.seconds:.1f} s, {cost.heap_bytes / 2**20:,.0f} MiB"


def main() -> int:
    """Run the benchmark, and print each step's cost, and its growth with the size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", choices=servers.FOLDERS, default=servers.COMPILED)
    parser.add_argument("--only", nargs="+", choices=STEPS, default=list(STEPS))
    parser.add_argument("--gigabytes", nargs=2, type=float, default=GIGABYTES, help="the two sizes (2 20)")
    parser.add_argument("--folder", type=Path, default=servers.OUT, help="for the members' files (bench/out)")
    options = parser.parse_args()
    server = stores.server_of(options.build)
    stores.require_space(options.folder, int(max(options.gigabytes) * 1e9 * _COPIES))
    earlier: dict[str, Cost] = {}
    for size in options.gigabytes:
        for title, cost in costs(server, options.folder.absolute(), size, options.only):
            print(f"{size:g} GB, {title}: {_cell(cost)}", flush=True)
            if (small := earlier.setdefault(title, cost)) is not cost:
                growth = cost.seconds / small.seconds, cost.heap_bytes / small.heap_bytes
                print("  {:.1f} times the time, and {:.1f} times the heap".format(*growth), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
