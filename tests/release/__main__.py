"""The command line of ``make test-release``."""

import argparse
import signal
import sys
from pathlib import Path

from tests.release.runner import run
from tests.release.stages import STAGES


def main():
    targets = [stage.target for stage in STAGES]
    parser = argparse.ArgumentParser("make test-release ARGS=", epilog=f"Stages: {', '.join(targets)}.")
    parser.add_argument("--only", nargs="+", choices=targets, metavar="STAGE", help="run only these stages")
    parser.add_argument("--fresh", action="store_true", help="forget all results, and draw new seeds")
    options = parser.parse_args()
    root = Path(__file__).parents[2]
    if not (root / ".git").exists():
        parser.error("it needs a clone with its history, because the upgrade tests run earlier releases")
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:  # nohup ignores it
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    chosen = [stage for stage in STAGES if stage.target in (options.only or targets)]
    return run(chosen, root, is_fresh=options.fresh)


if __name__ == "__main__":
    sys.exit(main())
