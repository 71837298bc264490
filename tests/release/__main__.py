"""The command line of ``make test-release``."""

import argparse
import signal
import subprocess
import sys
from pathlib import Path

from tests.release.runner import ReleaseError, run
from tests.release.stages import STAGES


def main():
    targets = [stage.target for stage in STAGES]
    parser = argparse.ArgumentParser("make test-release ARGS=", epilog=f"Stages: {', '.join(targets)}.")
    parser.add_argument(
        "--only",
        nargs="+",
        action="extend",
        choices=[*targets, "sim"],
        metavar="STAGE",
        help="run only these stages; sim stands for sim-seeds and sim-model",
    )
    parser.add_argument("--fresh", action="store_true", help="repeat passed stages too, with new seeds")
    parser.add_argument("--seed", type=int, help="the first seed (a random one)")
    options = parser.parse_args()
    root = Path(__file__).parents[2]
    if not (root / ".git").exists():
        parser.error("it needs a clone with its history, because the upgrade tests run earlier releases")
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:  # nohup ignores it
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    names = options.only or targets
    if "sim" in names:
        names += ["sim-seeds", "sim-model"]
    chosen = [stage for stage in STAGES if stage.target in names]
    try:
        status = run(chosen, root, is_fresh=options.fresh, seed=options.seed)
    except (OSError, ReleaseError, subprocess.CalledProcessError) as error:
        return f"test-release: {error}"
    if len(chosen) < len(STAGES):
        sys.stdout.write(f"These are {len(chosen)} of the {len(STAGES)} stages that a release needs.\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
