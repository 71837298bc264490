"""What it costs to observe requests: ``python -m bench.observing --before FOLDER``.

The folder has the compiled package ``kvorum`` of a commit without the counters, or with older ones. The
differences are smaller than a machine's noise over seconds, so two members get their loads together.
"""

import argparse
import statistics
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.support.process import Member, Program

from bench import h2load, messages, report, results, servers

ROUNDS: Final = 12
PUTS: Final = 100_000


def _puts(member: Member) -> float:
    """Return the member's CPU time for a put of one load."""
    load, used = h2load.Load(PUTS, clients=16, streams=16), servers.ProcessorTime(member.pid)
    h2load.run(load, member.url, messages.PUT_PATH, messages.put(0), member.data_dir.parent)
    return used.per_request(PUTS)


def _row(name: str, *kinds: tuple[Program, list[str]]) -> list[str]:
    """Load two members together, and compare the second with the first."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack, ThreadPoolExecutor() as pool:
        members = [
            stack.enter_context(Member(program, Path(tempfile.mkdtemp(dir=folder), "member"), flags=flags))
            for program, flags in kinds
        ]
        rounds = [list(pool.map(_puts, members)) for _ in range(ROUNDS)]
    low, middle, high = statistics.quantiles(without / with_it for without, with_it in rounds)
    times = (f"{statistics.median(each):.1f} µs" for each in zip(*rounds, strict=True))
    return [name, *times, f"{middle:.1%} ({low:.0%} to {high:.0%})"]


def main() -> int:
    """Run the benchmark, and record it in RESULTS.md."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", type=Path, required=True)
    old = servers.kvorum("before", parser.parse_args().before).program
    new = servers.kvorum(servers.COMPILED, servers.FOLDERS[servers.COMPILED]).program
    about = report.about("bench.observing", build=servers.COMPILED)
    about["command"] = "python -m bench.observing --before FOLDER"
    rows = [
        _row("no change, to show the noise", (old, []), (old, [])),
        _row("top, slow and the times of revisions", (old, []), (new, [])),
        _row("--audit-log", (new, []), (new, ["--audit-log=audit.log"])),
    ]
    print(*map("  ".join, rows), sep="\n")
    results.record("Observing requests", ("", "a put without", "with", "relative rate"), rows, about)
    return 0


if __name__ == "__main__":
    sys.exit(main())
