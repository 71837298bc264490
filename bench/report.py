"""Turn samples into tables with medians, ratios and targets: for the terminal and for the documents."""

import math
import os
import platform
import statistics
import subprocess
import sys
import sysconfig
from collections.abc import Mapping, Sequence
from dataclasses import asdict, astuple, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from rich.table import Table

from bench import results
from bench.model import BOUND, RATE, Row, Sample
from bench.rows import PARTS, ROWS
from bench.run import Samples
from bench.servers import COMPILED, ETCD, INTERPRETED
from kvorum.runtime.system.build import build_kind

_RECORDED: Final = (ETCD, INTERPRETED, COMPILED)
_BUSY_LOAD: Final = 0.7


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the table: the medians of each server that was measured."""

    row: Row
    medians: Mapping[str, Sample]

    def ratio(self, server: str) -> float:
        """Return a server's value divided by etcd's, or NaN without both."""
        if server not in self.medians or ETCD not in self.medians or not self.medians[ETCD].value:
            return math.nan
        return self.medians[server].value / self.medians[ETCD].value

    @property
    def reached(self) -> bool | None:
        """Whether the compiled build has reached the target, or None if that is not known."""
        if self.row.target is None or COMPILED not in self.medians:
            return None
        value = self.medians[COMPILED].value if self.row.kind == BOUND else self.ratio(COMPILED)
        if math.isnan(value):
            return None
        return value >= self.row.target if self.row.kind == RATE else value <= self.row.target

    def cells(self, servers: Sequence[str]) -> list[str]:
        """Return the texts of the line's cells."""
        cells = [self.row.title]
        for server in servers:
            cells.append(cell(self.row, self.medians.get(server)))
            if server != ETCD:
                cells.append(ratio_text(self.ratio(server)))
        return [*cells, target_text(self.row), {None: "", True: "yes", False: "**no**"}[self.reached]]


def _headings(servers: Sequence[str]) -> list[str]:
    columns = (["etcd 3.7"] if server == ETCD else [server, "ratio"] for server in servers)
    return ["", *(heading for headings in columns for heading in headings), "target", "reached"]


def median(samples: Sequence[Sample]) -> Sample:
    """Return the median of each value."""
    return Sample(*(statistics.median(values) for values in zip(*map(astuple, samples), strict=True)))


def lines(samples: Samples) -> list[Line]:
    """Return the table's lines."""
    return [
        Line(ROWS[name], {server: median(rounds) for server, rounds in servers.items()})
        for name, servers in samples.items()
    ]


def cell(row: Row, sample: Sample | None) -> str:
    """Return a value with its unit and its latencies."""
    if sample is None:
        return "-"
    shown = f"{_figure(sample.value)} {row.unit}".replace(" /s", "/s")
    unit = "" if row.unit == "ms" else " ms"
    behind = {
        f"p50 {_figure(sample.p50_ms)}{unit}": sample.p50_ms,
        f"p99 {_figure(sample.p99_ms)}{unit}": sample.p99_ms,
        f"worst {_figure(sample.worst_ms)}{unit}": sample.worst_ms,
        f"generator {sample.generator_share:.0%} of a core": sample.generator_share,
    }
    # In a row of durations, the value is one of the latencies and is not repeated.
    latencies = [
        text for text, value in behind.items() if not math.isnan(value) and (unit or value != sample.value)
    ]
    return f"{shown} ({', '.join(latencies)})" if latencies else shown


def _figure(value: float) -> str:
    """Return three significant digits, or all digits before the point from 100 up."""
    if value >= 100:
        return f"{value:,.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def ratio_text(ratio: float) -> str:
    """Return a ratio with two decimals, or with two significant digits if it is small."""
    if math.isnan(ratio):
        return "-"
    return f"{ratio:.2f}x" if ratio >= 0.1 else f"{ratio:.2g}x"


def target_text(row: Row) -> str:
    """Return the target of a row."""
    if row.target is None:
        return ""
    return f"{'≥' if row.kind == RATE else '≤'} {row.target:g}{f' {row.unit}' if row.kind == BOUND else 'x'}"


def table(all_lines: Sequence[Line], servers: Sequence[str]) -> Table:
    """Return the table for a terminal. It is narrow, so it leaves out the latencies."""
    made = Table(*_headings(servers))
    for column in made.columns[1:]:
        column.justify, column.no_wrap = "right", True
    for line in all_lines:
        title, *cells = line.cells(servers)
        cells = [results.bare(text).strip("*") for text in cells]
        made.add_row(title, *cells, style="yellow" if line.reached is False else "")
    return made


def record(all_lines: Sequence[Line], about: Mapping[str, str], root: Path = results.ROOT) -> None:
    """Write the lines that have etcd and both builds to ``bench/RESULTS.md``."""
    whole = [line for line in all_lines if {*_RECORDED} <= {*line.medians}]
    for part in PARTS:
        if cells := [line.cells(_RECORDED) for line in whole if line.row in part.rows]:
            results.record(part.section, _headings(_RECORDED), cells, about, root)


def as_json(samples: Samples, about: Mapping[str, str]) -> dict[str, Any]:
    """Return all samples for JSON, by row and server, without the values that were not measured."""

    def clean(sample: Sample) -> dict[str, float]:
        return {name: value for name, value in asdict(sample).items() if not math.isnan(value)}

    rows = {
        name: {server: [*map(clean, rounds)] for server, rounds in servers.items()}
        for name, servers in samples.items()
    }
    return {"about": dict(about), "rows": rows}


def about(module: str, *conditions: str, build: str = "") -> dict[str, str]:
    """Return what the results of ``python -m module`` depend on. Nothing identifies the machine's owner."""
    cpu = [line for line in _read("/proc/cpuinfo").splitlines() if line.startswith("model name")]
    memory = _read("/proc/meminfo").split()
    machine = (
        f"{os.cpu_count()} cores",
        cpu[0].split(": ")[1] if cpu else platform.machine(),
        f"{int(memory[1]) / 2**20:.0f} GiB" if memory else "unknown memory",
        f"{platform.system()} {platform.release()}",
    )
    load = os.getloadavg()[0]
    conditions += (f"load {load:.1f} at the start{' (busy)' if load > _BUSY_LOAD else ''}",)
    if "--enable-optimizations" not in (sysconfig.get_config_var("CONFIG_ARGS") or ""):
        conditions += ("unoptimized Python",)
    build = build or build_kind()
    changed = first_line("git", "status", "--porcelain", "src")
    return {
        "date": datetime.now(UTC).strftime("%Y-%m-%d"),
        "commit": (first_line("git", "rev-parse", "--short=8", "HEAD") or "unknown")
        + (" with changes" if changed else ""),
        "command": " ".join(["python -m", module, *sys.argv[1:]]),
        "machine": ", ".join(machine),
        "Python": f"{platform.python_implementation()} {sysconfig.get_python_version()}, {build}",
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
    except (OSError, subprocess.CalledProcessError):
        return ""
    return output.partition("\n")[0]
