"""The long run: ``python -m tests.system.api.differential.auth``."""

import argparse
import sys
import tempfile
import time
from pathlib import Path

from tests.system.api.differential.auth import permissions, programs
from tests.system.api.differential.auth.runner import Runner


def main() -> int:
    """Run the programs of the selected seeds. Returns 1 if the servers differed, else 0."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.api.differential.auth")
    parser.add_argument("--seeds", default="0-299", help="A-B or one (0-299)")
    parser.add_argument("--steps", type=int, default=60)
    parser.add_argument("--permissions", action="store_true", help="requests near the limits of the roles")
    options = parser.parse_args()
    make = permissions.make if options.permissions else programs.make
    first, _, last = options.seeds.partition("-")
    failed = []
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="kvorum-differential-auth-") as folder:
        runner = Runner(Path(folder))
        try:
            for seed in range(int(first), int(last or first) + 1):
                difference = runner.run(make(seed, options.steps))
                if difference is not None:
                    failed.append(seed)
                    sys.stdout.write(f"\nseed {seed}: {difference}\n")
        finally:
            runner.close()
    seconds = time.monotonic() - began
    sys.stdout.write(
        f"{runner.compared} calls compared, {len(failed)} programs differ {failed}, {seconds:.0f} s\n"
    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
