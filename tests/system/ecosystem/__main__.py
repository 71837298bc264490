"""The command line of the runner."""

import argparse
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.system.ecosystem.runner import Plan, modules, report, run_all

_INSTALLED: Final = Path(__file__).parents[3] / ".ecosystem"


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the programs and print a table. Returns 1 and keeps all logs if anything failed."""
    options = _options(arguments)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that members and programs end too
    directory = options.keep or Path(tempfile.mkdtemp(prefix="kvorum-ecosystem-"))
    directory.mkdir(parents=True, exist_ok=True)
    directory.chmod(0o755)  # for programs that run as another user: PostgreSQL refuses root
    chosen = [f"tests.system.ecosystem.programs.{name}" for name in options.programs or modules()]
    results = run_all(chosen, Plan(options.members, _INSTALLED, directory.resolve(), _say))
    _say("\n" + report(results))
    failed = any(result.outcome.failed for result in results)
    if not failed and not options.keep:
        shutil.rmtree(directory)
    return 1 if failed else 0


def _options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.ecosystem",
        description="Real programs that use etcd, started against Kvorum.",
    )
    parser.add_argument(
        "--programs",
        type=lambda text: text.split(","),
        default=[],
        metavar="NAME,...",
        help=f"of {', '.join(modules())} (all)",
    )
    parser.add_argument(
        "--members",
        type=lambda text: [int(size) for size in text.split(",")],
        default=[1, 3],
        metavar="N,...",
        help="the sizes of the clusters that each program uses (1,3)",
    )
    parser.add_argument(
        "--keep",
        type=Path,
        metavar="DIR",
        help="a new directory for the logs, and the data of failed runs (a temporary one)",
    )
    options = parser.parse_args(arguments)
    if unknown := set(options.programs) - set(modules()):
        parser.error(f"no programs named {', '.join(sorted(unknown))}")
    if options.keep and options.keep.exists():
        parser.error(f"{options.keep} exists")
    return options


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
