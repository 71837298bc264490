"""What it costs to observe requests: ``python -m bench.observing --before FOLDER``.

The folder has the compiled package ``kvorum`` of a commit without the counters, or with older ones. The
differences are smaller than a machine's noise over seconds, so the members get many short loads in turn.
"""

import argparse
import random
import statistics
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.support.client import Client
from tests.support.process import Member

from bench import h2load, messages, report, results, servers

ROUNDS: Final = 60
PUTS: Final = 20_000


def _puts(member: Member, folder: Path) -> tuple[float, float]:
    """Return the rate of one load, and the member's processor time for a put."""
    load, used = h2load.Load(PUTS, clients=16, streams=64), servers.ProcessorTime(member.pid)
    rate = h2load.run(load, member.url, messages.PUT_PATH, messages.put(0), folder).per_second
    each = used.per_request(PUTS)
    with Client(member.endpoint) as client:  # so that all loads meet a store of the same size
        client.compact(client.status().header.revision, physical=True)
    return rate, each


def _row(name: str, samples: list[tuple[float, float]], before: list[tuple[float, float]]) -> list[str]:
    rate, each = map(statistics.median, zip(*samples, strict=True))
    low, middle, high = statistics.quantiles(
        new[0] / old[0] for new, old in zip(samples, before, strict=True)
    )
    ratio = "" if samples is before else f"{middle:.1%} ({low:.0%} to {high:.0%})"
    return [name, f"{rate:,.0f}/s", f"{each:.1f} µs", ratio]


def main() -> int:
    """Run the benchmark, and record it in RESULTS.md."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", type=Path, required=True)
    old = servers.kvorum("before", parser.parse_args().before).program
    new = servers.kvorum(servers.COMPILED, servers.FOLDERS[servers.COMPILED]).program
    about = report.about("bench.observing", build=servers.COMPILED)
    about["command"] = "python -m bench.observing --before FOLDER"
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        folder, kinds = Path(name), ((old, []), (new, []), (new, ["--audit-log=audit.log"]))
        samples: dict[Member, list[tuple[float, float]]] = {
            stack.enter_context(Member(program, folder / str(number), flags=flags)): []
            for number, (program, flags) in enumerate(kinds)
        }
        for number in range(ROUNDS):
            for member in random.Random(number).sample([*samples], len(samples)):
                samples[member].append(_puts(member, folder))
    before, always, audited = samples.values()
    rows = [
        _row("before top, slow and the times of revisions", before, before),
        _row("with them (target: 97%)", always, before),
        _row("also with --audit-log (target: 85%)", audited, always),
    ]
    print(*map("  ".join, rows), sep="\n")
    results.record("Observing requests", ("", "puts", "member's time", "rate of the row above"), rows, about)
    return 0


if __name__ == "__main__":
    sys.exit(main())
