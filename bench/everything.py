"""Measure every row of ``RESULTS.md``, and print how long that took: ``make bench``."""

import argparse
import subprocess
import sys
import time
from typing import Final

COMMANDS: Final = {
    "bench": "--quick",
    "bench.python_clients": "--rounds=1 --no-record",
    "bench.python_clients --asyncio": "--rounds=1 --no-record",
    "bench.commands": "--no-record",
    "bench.queues": "--others no --jobs=100",
    "bench.memory": "--seconds=3",
    "bench.lifetime": "--megabytes=10",
}
"""The modules that record rows, each with the options of a short run that records nothing."""


def main() -> int:
    """Run each command, even after another has failed. The exit status is 1 if any has."""
    parser = argparse.ArgumentParser(prog="python -m bench.everything", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="check that the loads run, and record nothing")
    is_quick = parser.parse_args().quick
    began, lines, has_failed = time.monotonic(), [], False
    for command, quick in COMMANDS.items():
        words, start = f"-m {command} {quick if is_quick else ''}".split(), time.monotonic()
        status = subprocess.call([sys.executable, *words])
        has_failed |= status != 0
        outcome = f": FAILED with status {status}" if status else ""
        lines.append(f"{(time.monotonic() - start) / 60:5.1f} min  python {' '.join(words)}{outcome}")
    print(*lines, f"{(time.monotonic() - began) / 60:5.1f} min  in total", sep="\n")
    if not is_quick:
        print('Now correct the sentences under "Speed" in README.md, which are written by hand.')
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
