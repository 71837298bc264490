"""The cost of a job of the Python client's queue, with 1 and 16 workers: ``python -m bench.queues``.

The workers are threads of one process, and do nothing with their items. The member runs with
``--unsafe-no-fsync``, so that the disk does not hide the cost. Each row has a new member, because deleted
keys slow etcd's reads until they are compacted. A cell has the jobs per second, and in parentheses the
requests, the client's CPU time and the member's CPU time for one job.
"""

import argparse
import subprocess
import sys
from pathlib import Path
from subprocess import PIPE
from tempfile import TemporaryDirectory
from typing import Final
from urllib.request import urlopen

from tests.support import process
from tests.support.process import Member

from bench.harness import report, results, servers
from kvorum.client import Client, Put
from kvorum.client.recipes.queueing.tickets import Ticket, Tickets, item_name, order_of

OTHERS: Final = ("no", "waiting", "delayed", "failed")
_METRICS: Final = ("grpc_server_started_total", "process_cpu_seconds_total")


def _fill(member: Member, state: str, count: int) -> None:
    """Add items in a state. Single puts would take minutes."""
    with Client(member.endpoint, timeout=60) as etcd:
        tickets = Tickets(etcd._inner, "q")
        etcd.queue("q").put("", delay=3600 * (state == "delayed"))
        for _ in range(count // 50):
            writes, revision = [], etcd.range("q").revision
            for ticket in (Ticket(item_name(), order_of(0, revision)) for _ in range(50)):
                ready = tickets.ready(ticket, 2**50 * (state == "delayed"))
                writes.append(tickets.failed(ticket, "KeyError") if state == "failed" else ready)
                writes.append(Put(tickets.key("data", ticket.item), "v" * 100))
            etcd.txn(then=writes)


def _metrics(member: Member) -> list[float]:
    with urlopen(f"{member.url}/metrics", timeout=60) as response:
        lines = response.read().decode().splitlines()
    return [sum(float(line.split()[-1]) for line in lines if line.startswith(name)) for name in _METRICS]


def measure(member: Member, source: Path, workers: int, jobs: int) -> tuple[str, str]:
    """Return the cells for the puts and for the jobs, with the package ``kvorum`` that is in a folder."""
    program = Path(__file__).with_name("queue_workers.py")
    command = ["/usr/bin/env", f"PYTHONPATH={source.absolute()}", sys.executable, "-P", str(program)]
    command += [member.endpoint, "q", str(workers), str(jobs)]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, text=True) as load:

        def cell() -> str:
            before = _metrics(member)
            print(file=load.stdin, flush=True)
            seconds, own = map(float, load.stdout.readline().split())
            requests, its = ((now - then) / jobs for now, then in zip(_metrics(member), before, strict=True))
            return f"{jobs / seconds:,.0f}/s ({requests:.1f}, {own / jobs * 1e6:.0f} µs, {its * 1e6:.0f} µs)"

        cells = cell(), cell()
    assert load.returncode == 0, "the workers have failed"
    return cells


def main() -> None:
    """Print the rows, and record them unless they are short, or for another tree."""
    parser = argparse.ArgumentParser(prog="python -m bench.queues", description=__doc__)
    parser.add_argument("--before", type=Path, help="measure the older package kvorum in this folder instead")
    parser.add_argument("--others", nargs="+", choices=OTHERS, help="the states of 100,000 other items")
    parser.add_argument("--jobs", type=int, default=2000, help="jobs in each row (2000)")
    parser.add_argument("--no-record", action="store_true", help="leave RESULTS.md as it is")
    arguments = parser.parse_args()
    source = arguments.before or servers.FOLDERS[servers.INTERPRETED]
    about = report.about("bench.queues", "requests, client's CPU, member's CPU", build=servers.INTERPRETED)
    rows = []
    for state in OTHERS[:1] if arguments.before else arguments.others or OTHERS:
        for workers in (1, 16):
            row = [
                f"{workers} worker{'s' * (workers > 1)}, {'100,000 ' * (state != 'no')}{state} other items"
            ]
            for program in (process.etcd37(), process.kvorum()):
                with (
                    TemporaryDirectory() as folder,
                    Member(program, Path(folder, "data"), flags=("--unsafe-no-fsync",)) as member,
                ):
                    if state != "no":
                        _fill(member, state, 100_000)
                    row += measure(member, source, workers, arguments.jobs)
            print(*row, sep=" | ", flush=True)
            rows.append(row)
    if not (arguments.no_record or arguments.before or arguments.others):
        names = ("", "puts to etcd 3.7", "jobs with etcd 3.7", "puts to Kvorum", "jobs with Kvorum")
        results.record("The queue of the Python client", names, rows, about)


if __name__ == "__main__":
    main()
