"""Turn samples into a table with medians, ratios and targets: for the terminal, as Markdown and as JSON."""

import importlib.util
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
from bench.model import COST, RATE, SPEED, Row, Sample
from bench.rows import PARTS

_HEADINGS: Final = ("", "etcd 3.5.1", "Kvorum", "ratio", "target", "reached", "of the best rounds")

_USUAL_PYTHON: Final = "CPython 3.11, interpreted"
_BUSY_LOAD: Final = 0.7


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the table: each server's medians (None: not run) and best values (NaN: not run)."""

    row: Row
    etcd: Sample | None
    kvorum: Sample | None
    etcd_best: float = math.nan
    kvorum_best: float = math.nan

    @property
    def ratio(self) -> float:
        """The ratio of the medians: Kvorum / etcd, or etcd / Kvorum for SPEED. NaN if not comparable."""
        if self.etcd is None or self.kvorum is None:
            return math.nan
        return self._ratio(self.etcd.value, self.kvorum.value)

    @property
    def best_ratio(self) -> float:
        """The ratio of each server's best round."""
        return self._ratio(self.etcd_best, self.kvorum_best)

    def _ratio(self, etcd: float, kvorum: float) -> float:
        if not etcd or not kvorum:
            return math.nan
        return etcd / kvorum if self.row.kind == SPEED else kvorum / etcd

    @property
    def reached(self) -> bool | None:
        """Whether the target was reached, or None without a target or a ratio."""
        if self.row.target is None or math.isnan(self.ratio):
            return None
        return self.ratio <= self.row.target if self.row.kind == COST else self.ratio >= self.row.target

    def cells(self) -> tuple[str, ...]:
        """Return the texts of the line's cells."""
        return (
            self.row.title,
            cell(self.row, self.etcd),
            cell(self.row, self.kvorum),
            ratio_text(self.row, self.ratio),
            target_text(self.row),
            {None: "", True: "yes", False: "**no**"}[self.reached],
            ratio_text(self.row, self.best_ratio),
        )


def median(samples: Sequence[Sample]) -> Sample | None:
    """Return the median of each value, or None without samples."""
    if not samples:
        return None
    return Sample(*(statistics.median(values) for values in zip(*map(astuple, samples), strict=True)))


def best(row: Row, samples: Sequence[Sample]) -> float:
    """Return the value of the best round, or NaN without samples."""
    values = [sample.value for sample in samples] or [math.nan]
    return max(values) if row.kind == RATE else min(values)


def lines(rows: Sequence[Row], samples: Mapping[str, Mapping[str, Sequence[Sample]]]) -> list[Line]:
    """Return the table's lines."""
    made = []
    for row in rows:
        etcd, kvorum = samples[row.name].get("etcd", ()), samples[row.name].get("kvorum", ())
        made.append(Line(row, median(etcd), median(kvorum), best(row, etcd), best(row, kvorum)))
    return made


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


def ratio_text(row: Row, ratio: float) -> str:
    """Return ``1.23x``, or ``22x faster`` (``slower``) for SPEED."""
    if math.isnan(ratio):
        return "-"
    if row.kind != SPEED:
        return f"{ratio:.2f}x"
    return f"{_figure(ratio)}x faster" if ratio >= 1 else f"{_figure(1 / ratio)}x slower"


def target_text(row: Row) -> str:
    """Return the target of the ratio."""
    if row.target is None:
        return ""
    return f"{'≤' if row.kind == COST else '≥'} {row.target:g}x{' faster' if row.kind == SPEED else ''}"


def table(all_lines: Sequence[Line]) -> Table:
    """Return the table for a terminal."""
    made = Table(*_HEADINGS)
    for column in (*made.columns[1:4], made.columns[6]):
        column.justify = "right"
    for line in all_lines:
        cells = [text.strip("*") for text in line.cells()]
        made.add_row(*cells, style="" if line.reached is not False else "yellow")
    return made


def record(all_lines: Sequence[Line], about: Mapping[str, str], root: Path = results.ROOT) -> None:
    """Write the lines with both servers to ``bench/RESULTS.md``. Each other Python has its own section."""
    for part, rows in PARTS.items():
        section = results.SECTIONS[part] if about["Python"] == _USUAL_PYTHON else about["Python"]
        if cells := [line.cells() for line in all_lines if line.row in rows and not math.isnan(line.ratio)]:
            results.record(section, _HEADINGS, cells, about, root)


def as_json(
    all_lines: Sequence[Line],
    samples: Mapping[str, Mapping[str, Sequence[Sample]]],
    about: Mapping[str, Any],
) -> dict[str, Any]:
    """Return all measurements for JSON, with NaN as null."""

    def clean(sample: Sample) -> dict[str, float | None]:
        return {name: None if math.isnan(value) else value for name, value in asdict(sample).items()}

    return {
        "about": dict(about),
        "rows": [
            {
                "name": line.row.name,
                "title": line.row.title,
                "unit": line.row.unit,
                "ratio": None if math.isnan(line.ratio) else line.ratio,
                "best_ratio": None if math.isnan(line.best_ratio) else line.best_ratio,
                "target": line.row.target,
                "reached": line.reached,
                "samples": {
                    server: [clean(sample) for sample in each]
                    for server, each in samples[line.row.name].items()
                },
            }
            for line in all_lines
        ],
    }


def about(module: str, *conditions: str) -> dict[str, str]:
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
    changed = first_line("git", "status", "--porcelain", "src")
    return {
        "date": datetime.now(UTC).strftime("%Y-%m-%d"),
        "commit": (first_line("git", "rev-parse", "--short=8", "HEAD") or "unknown")
        + (" with changes" if changed else ""),
        "command": " ".join(["python -m", module, *sys.argv[1:]]),
        "machine": ", ".join(machine),
        "Python": f"{platform.python_implementation()} {sysconfig.get_python_version()}, {_form()}",
        "conditions": ", ".join(conditions),
    }


def _form() -> str:
    """Return whether the hot modules are compiled or interpreted."""
    spec = importlib.util.find_spec("kvorum.net.http2.engine")
    return "interpreted" if spec is None or str(spec.origin).endswith(".py") else "compiled"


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
