"""Compare the time of ``kvorumctl put`` with that of etcdctl 3.7: ``python -m bench.commands``.

The two take turns against the same member, which runs with ``--unsafe-no-fsync``. The times are medians of
the whole process, with cached bytecode. The CPU time is in parentheses. The compiled build runs through its
launcher, as it does for users.
"""

import argparse
import resource
import statistics
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.support import peers, process
from tests.support.cluster import forming

from bench.harness import report, results, servers

_ROUNDS: Final = 21
_KVORUMCTL: Final = "from kvorum.tools.ctl.main import main; raise SystemExit(main())"


def _milliseconds(command: Sequence[str | Path], env: Mapping[str, str]) -> tuple[float, float]:
    """Return the time and the CPU time of a command."""
    started, used = time.perf_counter(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.run(command, env=env, stdout=subprocess.DEVNULL, check=True)
    ended, all_used = time.perf_counter(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    return (ended - started) * 1e3, (all_used - used) * 1e3


def main() -> None:
    """Print the row, and record it."""
    parser = argparse.ArgumentParser(prog="python -m bench.commands", description=__doc__)
    parser.add_argument("--no-record", action="store_true", help="leave RESULTS.md as it is")
    arguments, build = parser.parse_args(), servers.best_build()
    package, etcd = servers.FOLDERS[build], process.etcd37()
    python = Path(servers.python_of(package))
    kvorumctl = (
        [python.with_name("kvorumctl")] if build == servers.COMPILED else [python, "-P", "-c", _KVORUMCTL]
    )
    tools = {"etcdctl": [peers.ETCDCTL_3_7], "kvorumctl": kvorumctl}
    about = report.about("bench.commands", "etcd 3.7 as the server", build=build)
    with TemporaryDirectory() as folder, forming(Path(folder), [etcd], ["--unsafe-no-fsync"]) as cluster:
        words = [f"--endpoints={cluster.wait_leader().endpoint}", "put", "key", "value"]
        env = {"PYTHONPATH": str(package), "PYTHONPYCACHEPREFIX": f"{folder}/bytecode"}
        rounds = [[_milliseconds([*tool, *words], env) for tool in tools.values()] for _ in range(_ROUNDS)]
    medians = (map(statistics.median, zip(*turns, strict=True)) for turns in zip(*rounds, strict=True))
    cells = ["{:.0f} ms ({:.0f} ms)".format(*times) for times in medians]
    print(*(f"{name} put: {cell}" for name, cell in zip(tools, cells, strict=True)), sep="\n")
    if not arguments.no_record:
        results.record("The command line", ("", *tools), [["`put`", *cells]], about)


if __name__ == "__main__":
    main()
