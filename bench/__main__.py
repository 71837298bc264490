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

from bench.harness import report, results, servers
from bench.harness.lines import cell
from bench.harness.model import FULL, QUICK, ROUNDS, Part
from bench.harness.parts import footprint
from bench.harness.rows import DEFAULTS, HEADLINES, PARTS, ROWS
from bench.harness.run import Samples, missing, run
from bench.harness.servers import COMPILED, ETCD, FOLDERS, OUT, Server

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
    listed = (
        f"{part.name}: {' '.join(row.name + '*' * (row.name in DEFAULTS) for row in part.rows)}"
        for part in PARTS
    )
    parser = argparse.ArgumentParser(
        prog="python -m bench",
        description="Measure etcd 3.7 and Kvorum in turns.",
        epilog="The parts and their rows, with * for those of a default run:\n  " + "\n  ".join(listed),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--quick", action="store_true", help="short loads, 20,000 keys, one round")
    parser.add_argument("--only", type=_names, help="parts or rows (those with *)")
    parser.add_argument("--all", action="store_true", help="every row, which takes more than an hour")
    parser.add_argument("--again", type=_names, help="parts, of which only the rows with * are measured")
    parser.add_argument(
        "--missing", action="store_true", help="leave out the rows that have recorded results"
    )
    parser.add_argument("--rounds", type=int, help=f"turns of each server ({ROUNDS}; fewer are not recorded)")
    parser.add_argument("--keys", type=int, help="keys in the large store (1,000,000)")
    parser.add_argument("--servers", type=_names, help=f"some of {ETCD},{','.join(FOLDERS)} and added ones")
    parser.add_argument(
        "--add",
        type=_added,
        action="append",
        default=[],
        metavar="NAME=FOLDER",
        help="a further Kvorum to compare the compiled build with: the folder that contains its package",
    )
    arguments = parser.parse_args()
    arguments.folders = FOLDERS | dict(arguments.add)
    unknown = {*(arguments.only or ()), *(arguments.again or ())} - {*ROWS, *(part.name for part in PARTS)}
    unknown |= {*(arguments.servers or ())} - {ETCD, *arguments.folders}
    if unknown:
        parser.error(f"no such row or server: {', '.join(sorted(unknown))}")
    return arguments


def _servers(names: Sequence[str], folders: dict[str, Path]) -> list[Server]:
    found = []
    for name in names:
        if name == ETCD:
            found.append(servers.etcd())
        elif name == COMPILED and not any(folders[name].glob("kvorum/raft/*.so")):
            _say("bench: the compiled build is left out. `make bench` builds it.")
        else:
            found.append(servers.kvorum(name, folders[name]))
    return found


def _wanted(arguments: argparse.Namespace) -> list[str]:
    """Return the names of the rows that the options select."""
    named, done = arguments.only or arguments.again, results.saved() if arguments.missing else {}
    return [
        row.name
        for part in PARTS
        for row in part.rows
        if not named or part.name in named or row.name in named
        if (arguments.only or arguments.all or row.name in DEFAULTS) and row.name not in done
    ]


def _contenders(part: Part, available: Sequence[Server]) -> Sequence[Server]:
    """Return the servers without the build that the part does not record, unless that is the only build."""
    if all(server.name != part.build for server in available):
        return available
    return [server for server in available if server.name == part.build or server.name not in FOLDERS]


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
        target = "dist/kubernetes" if program == "kube-apiserver" else "peers"
        _say(f"bench: without {program} (see `make {target}`), these rows are left out: {' '.join(left_out)}")
    return parts


def main() -> int:
    """Run the benchmark, save each sample and print the table. Returns the exit status."""
    arguments = _arguments()
    sizes = QUICK if arguments.quick else FULL
    sizes = replace(sizes, keys=arguments.keys or sizes.keys)
    rounds = arguments.rounds or (1 if arguments.quick else ROUNDS)
    measured = _servers(arguments.servers or [ETCD, *arguments.folders], arguments.folders)
    parts = chosen(_wanted(arguments), measured)
    # A run that is interrupted should have the headlines, and then every method.
    parts.sort(key=lambda part: min((row.name not in HEADLINES, not row.methods) for row in part.rows))
    releases = (
        report.first_line(server.program.command[0], "--version")
        for server in measured
        if server.name == ETCD
    )
    go_settings = (f"{name}={os.environ[name]}" for name in ("GOGC", "GOMEMLIMIT") if name in os.environ)
    conditions = f"rounds: {rounds}", *releases, *go_settings
    if not servers.kernel_workers():
        conditions += ("CPU times without the kernel's workers (not visible), which favours Kvorum",)
    about = report.about("bench", *conditions, build=servers.best_build())
    for server in measured:
        if server.package is not None:
            _say(f"bench: {server.name} runs on {report.python_for(server.package.parent)}")
    file, began = OUT / f"{datetime.now(UTC):%Y%m%d-%H%M%S}.json", time.monotonic()
    samples: Samples = {}
    failures: list[str] = []

    def failed(text: str) -> None:
        failures.append(text)
        _say(f"bench: FAILED: {text}")

    for part in parts:
        contenders = measured if arguments.servers else _contenders(part, measured)
        for row, server, sample in run([part], contenders, rounds, sizes, OUT, failed):
            took = time.monotonic() - began
            _say(f"{took:4.0f} s  {server.name:12} {row.name:26} {cell(row, sample)}")
            samples.setdefault(row.name, {}).setdefault(server.name, []).append(sample)
        file.write_text(json.dumps(report.as_json(samples, about), indent=1))
        if sizes == FULL:  # the titles of the rows name these sizes
            lines = [line for line in report.lines(samples, rounds) if line.row in part.rows]
            results.save(lines, about | report.build_columns(part.build))
    if samples:
        console = Console(width=None if sys.stdout.isatty() else _TABLE_COLUMNS)
        console.print(*report.tables(report.lines(samples, rounds), [server.name for server in measured]))
        _say(f"{about['conditions']}\nAll samples are in bench/out/{file.name}")
    for failure in failures:
        _say(f"bench: {failure}")
    return 0 if samples and not failures else 1


if __name__ == "__main__":
    sys.exit(main())
