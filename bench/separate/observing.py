"""What it costs to observe requests: ``python -m bench.observing [--before FOLDER]``.

The folder has the compiled package ``kvorum`` of a commit without the counters, or with older ones. The
differences are smaller than a machine's noise over seconds, so two members get their loads together.

Throughput is calculated as the inverse of the CPU time, and is shown as the median and quartiles of the
rounds.
"""

import argparse
import sys
from pathlib import Path

from bench.harness import servers
from bench.separate.pairs import puts, row, together


def main() -> int:
    """Run the benchmark, and print the cost of the audit log."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", type=Path)
    before = parser.parse_args().before
    new = servers.kvorum(servers.COMPILED, servers.FOLDERS[servers.COMPILED]).program
    if before:
        old = servers.kvorum("before", before).program
        print(*row("no change, to show the noise", together(puts, (old, []), (old, []))), sep="  ")
        print(*row("top, slow and the times of revisions", together(puts, (old, []), (new, []))), sep="  ")
    audit = row("--audit-log", together(puts, (new, []), (new, ["--audit-log=audit.log"])))
    print(*audit, sep="  ")
    return 0


if __name__ == "__main__":
    sys.exit(main())
