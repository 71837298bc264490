"""The tables for the terminal, with the targets, and the conditions of a run."""

import argparse
import math
import os
import platform
import subprocess
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import psutil
from rich.table import Table

from bench.harness import results
from bench.harness.lines import Line, ratio_text
from bench.harness.model import BOUND, RATE
from bench.harness.rows import ROWS
from bench.harness.run import Samples
from bench.harness.servers import COMPILED, ETCD, FOLDERS, INTERPRETED, python_of
from kvorum import __version__

_BUSY_CORES: Final = 0.2
_LOAD_SECONDS: Final = 1.0
_DESCRIBE_PYTHON: Final = """
import platform, sysconfig
kind = "optimized" if "--enable-optimizations" in sysconfig.get_config_var("CONFIG_ARGS") else "unoptimized"
print(kind, platform.python_implementation(), sysconfig.get_python_version())
"""


def lines(samples: Samples, rounds: int) -> list[Line]:
    """Return the table's lines, with only the servers that have finished all rounds of the row."""
    found = (
        Line(ROWS[name], {server: taken for server, taken in servers.items() if len(taken) == rounds})
        for name, servers in samples.items()
    )
    return [line for line in found if line.rounds]


def verdict(line: Line) -> list[str]:
    """Return the target as the highest cost, and whether the compiled build has reached it."""
    row, ratio = line.row, line.ratio()
    if row.target is None:
        return ["", ""]
    most = 1 / row.target if row.kind == RATE else row.target
    target = f"≤ {most:g} {row.unit}" if row.kind == BOUND else f"≤ {ratio_text(most)}"
    if ratio is None:
        return [target, ""]
    ours = line.median(COMPILED)
    is_missed = ours.elections > 0 or (ours.value if row.kind == BOUND else ratio.median) > most
    return [target, "no" if is_missed else "yes"]


def _change_since(line: Line, added: str) -> str:
    """Return the compiled build's ratio to an added server, and say so if it is more than 5% worse."""
    ratio = line.ratio(COMPILED, added)
    return f"{'worse: ' if ratio.median > 1.05 else ''}{ratio}" if ratio else "-"


def _table(*headings: str) -> Table:
    made = Table(*headings)
    for column in made.columns[1:]:
        column.justify, column.no_wrap = "right", True
    return made


def tables(all_lines: Sequence[Line], servers: Sequence[str]) -> list[Table]:
    """Return the tables for a terminal. It is narrow, so they leave out the latencies."""
    ours = [server for server in servers if server != ETCD]
    added = [server for server in ours if server not in (INTERPRETED, COMPILED) and COMPILED in ours]
    ratios = *(f"{name} / {ETCD}" for name in ours), *(f"{COMPILED} / {name}" for name in added)
    main = _table("Ratios are of costs, so less is better", *servers, *ratios, "target", "reached")
    auth = _table("CPU time with authentication / without", *servers)
    for line in all_lines:
        main.add_row(
            line.row.title,
            *map(line.shown, servers),
            *(str(line.ratio(name) or "-") for name in ours),
            *(_change_since(line, name) for name in added),
            *verdict(line),
            style="yellow" if "no" in verdict(line) else "",
        )
        costs = [line.median(name).auth_ratio if name in line.rounds else math.nan for name in servers]
        if not all(map(math.isnan, costs)):
            auth.add_row(line.row.title, *map(ratio_text, costs))
    return [main, auth] if auth.rows else [main]


def as_json(samples: Samples, about: Mapping[str, str]) -> dict[str, Any]:
    """Return all samples for JSON, by row and server."""
    rows = {
        name: {server: Line(ROWS[name], servers).as_json(server) for server in servers}
        for name, servers in samples.items()
    }
    return {"about": dict(about), "rows": rows}


def _command(module: str) -> str:
    """Return the command without the options for comparisons with other builds, which are not recorded."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    for option in ("--add", "--before", "--servers"):
        parser.add_argument(option)
    return " ".join(["python -m", module, *parser.parse_known_args()[1]])


def python_for(folder: Path) -> str:
    """Describe the Python that runs the package in a folder, as in "optimized CPython 3.15"."""
    if not folder.is_dir():
        return "none"  # the compiled build is optional
    return subprocess.check_output([python_of(folder), "-I", "-c", _DESCRIBE_PYTHON], text=True).strip()


def build_columns(build: str) -> dict[str, str]:
    """Return the part of ``about`` that differs between the builds of one run."""
    return {"build": build, "Python": python_for(FOLDERS[build])}


def about(module: str, *conditions: str, build: str = INTERPRETED) -> dict[str, str]:
    """Return what the results of ``python -m module`` depend on. Nothing identifies the machine's owner."""
    cpu = [line for line in _read("/proc/cpuinfo").splitlines() if line.startswith("model name")]
    memory = _read("/proc/meminfo").split()
    machine = (
        f"{os.cpu_count()} cores",
        cpu[0].split(": ")[1] if cpu else platform.machine(),
        f"{int(memory[1]) / 2**20:.0f} GiB" if memory else "unknown memory",
        f"{platform.system()} {platform.release().partition('-')[0]}",
    )
    # The load average would still show the previous command.
    load = sum(psutil.cpu_percent(_LOAD_SECONDS, percpu=True)) / 100
    conditions += (f"load {load:.1f} at the start{' (busy)' if load > _BUSY_CORES else ''}",)
    changed = first_line("git", "status", "--porcelain", "src")
    return {
        "date": datetime.now(UTC).strftime("%Y-%m-%d"),
        "version": __version__,
        "commit": (first_line("git", "rev-parse", "--short=8", "HEAD") or "unknown")
        + (results.UNCOMMITTED if changed else ""),
        "command": _command(module),
        "machine": ", ".join(machine),
        **build_columns(build),
        "conditions": ", ".join(conditions),
    }


def _read(path: str) -> str:
    try:
        return Path(path).read_text()
    except OSError:
        return ""


def first_line(*command: str) -> str:
    """Return the first line that a program prints, or nothing if it fails or is missing."""
    try:
        output = subprocess.check_output(command, cwd=results.ROOT, stderr=subprocess.DEVNULL, text=True)
    except OSError, subprocess.CalledProcessError:
        return ""
    return output.partition("\n")[0]
