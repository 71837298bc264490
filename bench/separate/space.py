"""``python -m bench.space``: ``kvorumctl du`` and ``ls`` with a million keys, and gets meanwhile."""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import psutil
from tests.support import process
from tests.support.process import Member

from bench.harness.load import generator, messages
from kvorum.client import Client

_HEADINGS: Final = ("command", "time", "member's CPU time", "latency of other gets: p50", "p99", "maximum")
_IDLE_SECONDS: Final = 3


def _row(member: Member, name: str, is_running: Callable[[], bool]) -> list[str]:
    """Get one key again and again while a command runs."""
    latencies = []
    used, began = psutil.Process(member.pid).cpu_times, time.perf_counter()
    before = sum(used()[:2])
    with Client(member.endpoint) as client:
        client.get(messages.key(0))
        while is_running():
            asked = time.perf_counter()
            client.get(messages.key(0))
            latencies.append(1000 * (time.perf_counter() - asked))
            time.sleep(0.005)
    seconds = time.perf_counter() - began, sum(used()[:2]) - before
    percentiles = statistics.quantiles(latencies, n=100, method="inclusive")
    spread = percentiles[49], percentiles[98], max(latencies)
    return [name, *(f"{one:.1f} s" for one in seconds), *(f"{one:.1f} ms" for one in spread)]


def _command(member: Member, name: str) -> list[str]:
    words = [sys.executable, "-m", "kvorum.tools.ctl.main", "--endpoints", member.endpoint, name]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL) as running:
        row = _row(member, f"`kvorumctl {name}`", lambda: running.poll() is None)
    if running.returncode:
        raise subprocess.CalledProcessError(running.returncode, words)
    return row


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    keys = parser.parse_args().keys
    with tempfile.TemporaryDirectory() as folder, Member(process.kvorum(), Path(folder, "d")) as member:
        bodies = messages.txns(messages.scattered(keys), b"value")
        generator.run(member.endpoint, messages.TXN_PATH, bodies, connections=4, in_flight=4)
        end = time.monotonic() + _IDLE_SECONDS
        rows = [_row(member, "none", lambda: time.monotonic() < end)]
        rows += [_command(member, "du"), _command(member, "ls")]
    print(*map(" | ".join, (_HEADINGS, *rows)), sep="\n")


if __name__ == "__main__":
    main()
