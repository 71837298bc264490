"""What it costs to observe requests: ``python -m bench.observing --before FOLDER``.

The folder has the compiled package ``kvorum`` of a commit without the counters, or with older ones. The
differences are smaller than a machine's noise over seconds, so the members get their loads together.
"""

import argparse
import statistics
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.support.process import Member

from bench import h2load, messages, report, results, servers

ROUNDS: Final = 15
PUTS: Final = 100_000


def _puts(member: Member) -> float:
    """Return the member's processor time for a put of one load."""
    load, used = h2load.Load(PUTS, clients=16, streams=32), servers.ProcessorTime(member.pid)
    h2load.run(load, member.url, messages.PUT_PATH, messages.put(0), member.data_dir.parent)
    return used.per_request(PUTS)


def _row(name: str, samples: Sequence[float], before: Sequence[float]) -> list[str]:
    low, middle, high = statistics.quantiles(old / new for new, old in zip(samples, before, strict=True))
    ratio = "" if samples is before else f"{middle:.1%} ({low:.0%} to {high:.0%})"
    return [name, f"{statistics.median(samples):.1f} µs", ratio]


def main() -> int:
    """Run the benchmark, and record it in RESULTS.md."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", type=Path, required=True)
    old = servers.kvorum("before", parser.parse_args().before).program
    new = servers.kvorum(servers.COMPILED, servers.FOLDERS[servers.COMPILED]).program
    about = report.about("bench.observing", build=servers.COMPILED)
    about["command"] = "python -m bench.observing --before FOLDER"
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack, ThreadPoolExecutor() as pool:
        members = []
        for program, flags in ((old, []), (old, []), (new, []), (new, ["--audit-log=audit.log"])):
            data_dir = Path(tempfile.mkdtemp(dir=name), "member")
            members.append(stack.enter_context(Member(program, data_dir, flags=flags)))
        before, same, always, audited = zip(
            *(list(pool.map(_puts, members)) for _ in range(ROUNDS)), strict=True
        )
    rows = [
        _row("before top, slow and the times of revisions", before, before),
        _row("the same again, to show the noise", same, before),
        _row("with them (target: 97%)", always, before),
        _row("also with --audit-log (target: 85%)", audited, always),
    ]
    print(*map("  ".join, rows), sep="\n")
    results.record("Observing requests", ("", "time of a put", "relative rate"), rows, about)
    return 0


if __name__ == "__main__":
    sys.exit(main())
