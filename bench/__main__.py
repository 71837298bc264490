"""The command line of the benchmark."""

import argparse
import json
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from rich.console import Console

from bench import report, servers
from bench.model import FULL, QUICK, Part
from bench.parts import footprint
from bench.rows import PARTS, ROWS
from bench.run import Samples, missing, run
from bench.servers import COMPILED, ETCD, FOLDERS, INTERPRETED, OUT, Server

_TABLE_COLUMNS: Final = 200


def _say(text: str) -> None:
    print(text, file=sys.stderr)


def _names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]


def _added(text: str) -> tuple[str, Path]:
    name, _, folder = text.partition("=")
    if name in ("", ETCD) or not folder or not (Path(folder) / "kvorum").is_dir():
        raise argparse.ArgumentTypeError(f"{text} is not a new name and a folder with the package kvorum")
    return name, Path(folder)


def _arguments() -> argparse.Namespace:
    listed = (f"{part.name}: {' '.join(row.name for row in part.rows)}" for part in PARTS)
    parser = argparse.ArgumentParser(
        prog="python -m bench",
        description="Measure etcd 3.7 and both builds of Kvorum in turn.",
        epilog="The parts and their rows:\n  " + "\n  ".join(listed),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--quick", action="store_true", help="short loads, 20,000 keys, one round")
    everything = [part.name for part in PARTS]
    parser.add_argument("--only", type=_names, default=everything, help="parts or rows (all)")
    parser.add_argument("--rounds", type=int, help="how often each row is measured (1 to 3, by its part)")
    parser.add_argument("--keys", type=int, help="keys in the large store (1,000,000)")
    parser.add_argument("--servers", type=_names, help=f"some of {ETCD},{','.join(FOLDERS)} and added ones")
    parser.add_argument(
        "--add",
        type=_added,
        action="append",
        default=[],
        metavar="NAME=FOLDER",
        help="a further Kvorum to compare the compiled build with, such as old=../old/dist/unpacked",
    )
    arguments = parser.parse_args()
    arguments.folders = FOLDERS | dict(arguments.add)
    arguments.servers = arguments.servers or [ETCD, *arguments.folders]
    unknown = {*arguments.only} - {*ROWS, *(part.name for part in PARTS)}
    unknown |= {*arguments.servers} - {ETCD, *arguments.folders}
    if unknown:
        parser.error(f"no such row or server: {', '.join(sorted(unknown))}")
    return arguments


def _servers(names: Sequence[str], folders: dict[str, Path]) -> list[Server]:
    found = []
    for name in names:
        if name == ETCD:
            found.append(servers.etcd())
        elif name == COMPILED and not any(folders[name].glob("kvorum/raft/*.so")):
            _say("bench: the compiled build is left out. `make bench` builds it, with a C compiler.")
        else:
            found.append(servers.kvorum(name, folders[name]))
    return found


def chosen(names: Sequence[str], measured: Sequence[Server]) -> list[Part]:
    """Return the parts with only the rows that are named, or whose part is, and that this machine can run."""
    parts, lacking = [], {}
    for part in PARTS:
        rows = []
        for row in part.rows:
            if part.name in names or row.name in names:
                if programs := missing(part, row, measured):
                    lacking.setdefault(programs[0], []).append(row.name)
                elif row in footprint.DISK_WRITES and not footprint.device_statistics(servers.ROOT).exists():
                    _say(f"bench: {row.name} is left out, because the clone is not on a block device")
                else:
                    rows.append(row)
        if part.isolates_rows:
            parts += [replace(part, rows=[row]) for row in rows]
        elif rows:
            parts.append(replace(part, rows=rows))
    for program, left_out in lacking.items():
        _say(f"bench: without {program} (see `make peers`), these rows are left out: {' '.join(left_out)}")
    return parts


def main() -> int:
    """Run the benchmark, save each sample and print the table. Returns the exit status."""
    arguments = _arguments()
    sizes = QUICK if arguments.quick else FULL
    sizes = replace(sizes, keys=arguments.keys or sizes.keys)
    rounds = arguments.rounds or (1 if arguments.quick else None)
    measured = _servers(arguments.servers, arguments.folders)
    parts = chosen(arguments.only, measured)
    releases = (
        report.first_line(server.program.command[0], "--version")
        for server in measured
        if server.name == ETCD
    )
    go_settings = (f"{name}={os.environ[name]}" for name in ("GOGC", "GOMEMLIMIT") if name in os.environ)
    conditions = f"rounds: {rounds or 'default'}", *releases, "tuned flags", *go_settings
    about = report.about("bench", *conditions, build=f"{INTERPRETED} and {COMPILED}")
    file, began = OUT / f"{datetime.now(UTC):%Y%m%d-%H%M%S}.json", time.monotonic()
    samples: Samples = {}
    failures: list[str] = []
    for part in parts:
        earlier = len(failures)
        for row, server, sample in run([part], measured, rounds, sizes, OUT, failures.append):
            took = time.monotonic() - began
            _say(f"{took:4.0f} s  {server.name:12} {row.name:26} {report.cell(row, sample)}")
            samples.setdefault(row.name, {}).setdefault(server.name, []).append(sample)
            file.write_text(json.dumps(report.as_json(samples, about), indent=1))
        # An added build is only compared, so its failure does not discard the results of the others.
        if any(f" failed with {name}," in text for text in failures[earlier:] for name in report.RECORDED):
            names = " ".join(row.name for row in part.rows)
            _say(f"bench: the part {part.name} FAILED, so these rows are not shown or recorded: {names}")
            for row in part.rows:
                samples.pop(row.name, None)
        elif sizes == FULL:  # the titles of the rows name these sizes
            report.record([line for line in report.lines(samples) if line.row in part.rows], about)
    if samples:
        console = Console(width=None if sys.stdout.isatty() else _TABLE_COLUMNS)
        console.print(*report.tables(report.lines(samples), [server.name for server in measured]))
        _say(f"{about['conditions']}\nAll samples are in bench/out/{file.name}")
    for failure in failures:
        _say(f"bench: {failure}")
    return 0 if samples and not failures else 1


if __name__ == "__main__":
    sys.exit(main())
