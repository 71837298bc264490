"""Turn samples into tables with medians and ratios: for the documents, and with targets for the terminal."""

import argparse
import math
import os
import platform
import statistics
import subprocess
import sysconfig
from collections.abc import Mapping, Sequence
from dataclasses import asdict, astuple, dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import psutil
from rich.table import Table

from bench import results
from bench.model import BOUND, RATE, Row, Sample
from bench.rows import PARTS, ROWS
from bench.run import Samples
from bench.servers import COMPILED, ETCD, INTERPRETED
from kvorum.runtime.system.build import build_kind

RECORDED: Final = (ETCD, INTERPRETED, COMPILED)
_BUSY_CORES: Final = 0.2
_LOAD_SECONDS: Final = 1.0
AUTH_COST: Final = "The cost of authentication"
"""The section with the ratios of the CPU time with authentication to that without."""


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the table: the medians of each server that was measured.

    ``spread`` is the largest difference between two rounds of a server, as a share of its median.
    ``ratios`` has the ratio to etcd in each round, by server.
    """

    row: Row
    medians: Mapping[str, Sample]
    spread: float = 0.0
    ratios: Mapping[str, Sequence[float]] = field(default_factory=dict)

    def ratio(self, server: str, base: str = ETCD) -> float:
        """Return a server's value divided by that of ``base``, or NaN without both."""
        if server not in self.medians or base not in self.medians or not self.medians[base].value:
            return math.nan
        return self.medians[server].value / self.medians[base].value

    @property
    def reached(self) -> bool | None:
        """Whether the compiled build has reached the target, or None if that is not known."""
        if self.row.target is None or COMPILED not in self.medians:
            return None
        if self.medians[COMPILED].elections > 0:
            return False
        value = self.medians[COMPILED].value if self.row.kind == BOUND else self.ratio(COMPILED)
        if math.isnan(value):
            return None
        return value >= self.row.target if self.row.kind == RATE else value <= self.row.target

    def cells(self, servers: Sequence[str]) -> list[str]:
        """Return the texts of the line's cells. Latencies say nothing about a CPU time, so it has none."""
        cells = [self.row.title]
        for server in servers:
            text = cell(self.row, self.medians.get(server))
            cells.append(results.bare(text) if self.row.title.startswith("CPU time") else text)
            if server != ETCD:
                cells.append(ratio_text(self.ratio(server)) + _range_text(self.ratios.get(server, ())))
        return cells

    def verdict(self) -> list[str]:
        """Return the target, and whether it is reached."""
        return [target_text(self.row), {None: "", True: "yes", False: "no"}[self.reached]]

    def change_since(self, added: str) -> str:
        """Return the compiled build's ratio to an added server, and say so if it is more than 5% worse."""
        ratio = self.ratio(COMPILED, added)
        is_worse = ratio < 1 / 1.05 if self.row.kind == RATE else ratio > 1.05
        return f"{'worse: ' if is_worse else ''}{ratio_text(ratio)}"


def _range_text(ratios: Sequence[float]) -> str:
    if len(ratios) < 2:
        return ""
    return f" ({ratio_text(min(ratios))} to {ratio_text(max(ratios))} in {len(ratios)} rounds)"


def _ratios(ours: Sequence[Sample], etcds: Sequence[Sample]) -> list[float]:
    return [own.value / etcd.value for own, etcd in zip(ours, etcds, strict=False) if etcd.value]


def _headings(servers: Sequence[str]) -> list[str]:
    columns = (["etcd 3.7"] if server == ETCD else [server, "ratio"] for server in servers)
    return ["", *(heading for headings in columns for heading in headings)]


def _spread(samples: Sequence[Sample]) -> float:
    values = [sample.value for sample in samples]
    return (max(values) - min(values)) / (abs(statistics.median(values)) or 1)


def median(samples: Sequence[Sample]) -> Sample:
    """Return the median of each value."""
    return Sample(*(statistics.median(values) for values in zip(*map(astuple, samples), strict=True)))


def lines(samples: Samples) -> list[Line]:
    """Return the table's lines."""
    return [
        Line(
            ROWS[name],
            {server: median(rounds) for server, rounds in servers.items()},
            max(map(_spread, servers.values())),
            {server: _ratios(rounds, servers.get(ETCD, ())) for server, rounds in servers.items()},
        )
        for name, servers in samples.items()
    ]


def cell(row: Row, sample: Sample | None) -> str:
    """Return a value with its unit and its latencies."""
    if sample is None:
        return "-"
    shown = f"{_figure(sample.value)} {row.unit}".replace(" /s", "/s")
    if not math.isnan(sample.elections):
        shown += f", {_counted(sample.elections, 'election')}"
    if sample.failed_requests > 0:
        shown += f", {_counted(sample.failed_requests, 'failed request')}"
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


def _counted(count: float, noun: str) -> str:
    return f"{count:,g} {noun}{'' if count == 1 else 's'}"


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


def _auth_costs(all_lines: Sequence[Line], servers: Sequence[str]) -> list[list[str]]:
    """Return the cells of the rows with authentication: each server's time divided by its time without."""
    absent = Sample(math.nan)
    return [
        [
            line.row.title.removeprefix("CPU time: "),
            *(ratio_text(line.medians.get(server, absent).auth_ratio) for server in servers),
        ]
        for line in all_lines
        if any(not math.isnan(sample.auth_ratio) for sample in line.medians.values())
    ]


def _table(*headings: str) -> Table:
    made = Table(*headings)
    for column in made.columns[1:]:
        column.justify, column.no_wrap = "right", True
    return made


def tables(all_lines: Sequence[Line], servers: Sequence[str]) -> list[Table]:
    """Return the tables for a terminal. It is narrow, so they leave out the latencies."""
    added = [server for server in servers if server not in RECORDED and COMPILED in servers]
    main = _table(
        *_headings(servers), *(f"{COMPILED} / {name}" for name in added), "spread", "target", "reached"
    )
    for line in all_lines:
        title, *cells = line.cells(servers)
        further = *map(line.change_since, added), f"{line.spread:.0%}", *line.verdict()
        main.add_row(
            title, *map(results.bare, cells), *further, style="yellow" if line.reached is False else ""
        )
    auth = _table("CPU time with authentication / without", *servers)
    for cells in _auth_costs(all_lines, servers):
        auth.add_row(*cells)
    return [main, auth] if auth.rows else [main]


def record(all_lines: Sequence[Line], about: Mapping[str, str], root: Path = results.ROOT) -> None:
    """Write the lines that have etcd and both builds to ``bench/RESULTS.md``."""
    whole = [line for line in all_lines if {*RECORDED} <= {*line.medians}]
    for part in PARTS:
        if cells := [line.cells(RECORDED) for line in whole if line.row in part.rows]:
            results.record(part.section, _headings(RECORDED), cells, about, root)
    if cells := _auth_costs(whole, RECORDED):
        results.record(AUTH_COST, ("", "etcd 3.7", INTERPRETED, COMPILED), cells, about, root)


def as_json(samples: Samples, about: Mapping[str, str]) -> dict[str, Any]:
    """Return all samples for JSON, by row and server, without the values that were not measured."""

    def clean(sample: Sample) -> dict[str, float]:
        return {name: value for name, value in asdict(sample).items() if not math.isnan(value)}

    rows = {
        name: {server: [*map(clean, rounds)] for server, rounds in servers.items()}
        for name, servers in samples.items()
    }
    return {"about": dict(about), "rows": rows}


def _command(module: str) -> str:
    """Return the command without the options for comparisons with other builds, which are not recorded."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    for option in ("--add", "--before", "--servers"):
        parser.add_argument(option)
    return " ".join(["python -m", module, *parser.parse_known_args()[1]])


def about(module: str, *conditions: str, build: str = "") -> dict[str, str]:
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
    if "--enable-optimizations" not in (sysconfig.get_config_var("CONFIG_ARGS") or ""):
        conditions += ("unoptimized Python",)
    build = build or build_kind()
    changed = first_line("git", "status", "--porcelain", "src")
    return {
        "date": datetime.now(UTC).strftime("%Y-%m-%d"),
        "commit": (first_line("git", "rev-parse", "--short=8", "HEAD") or "unknown")
        + (" with changes" if changed else ""),
        "command": _command(module),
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
