"""The statistics of a row, and their texts."""

import math
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import asdict, astuple, dataclass, replace
from typing import Final, NamedTuple

from bench.harness.model import RATE, Row, Sample
from bench.harness.servers import COMPILED, ETCD

KVORUM: Final = "Kvorum"
LEVEL: Final = "level"


class Ratio(NamedTuple):
    """The median and the range of the rounds' ratios. Each is a ratio of costs, so less is better."""

    median: float
    low: float
    high: float

    @property
    def ahead(self) -> str:
        """The server that was better in every round, or LEVEL if the range includes 1 as it is shown."""
        if round(self.high, 2) < 1:
            return KVORUM
        return ETCD if round(self.low, 2) > 1 else LEVEL

    def __str__(self) -> str:
        return "{} ({} to {})".format(*map(ratio_text, self))


@dataclass(frozen=True, slots=True)
class Line:
    """A row with the samples of each server, in the order of the rounds."""

    row: Row
    rounds: Mapping[str, Sequence[Sample]]

    def median(self, server: str) -> Sample:
        """Return the median of each of a server's values, but the sums of its elections and failures."""
        samples = self.rounds[server]
        return replace(
            Sample(*map(statistics.median, zip(*map(astuple, samples), strict=True))),
            elections=sum(sample.elections for sample in samples),
            failed_requests=sum(sample.failed_requests for sample in samples),
        )

    def shown(self, server: str) -> str:
        """Return a server's median with its unit, without the latencies."""
        return cell(self.row, self.median(server)).partition(" (")[0] if server in self.rounds else "-"

    def ratio(self, server: str = COMPILED, base: str = ETCD) -> Ratio | None:
        """Compare the costs of two servers within each round. Returns None if a value is missing."""
        if not all(
            name in self.rounds and all(one.value > 0 for one in self.rounds[name]) for name in (server, base)
        ):
            return None
        pairs = zip(self.rounds[server], self.rounds[base], strict=True)
        ratios = [(own.value / other.value) ** (-1 if self.row.kind == RATE else 1) for own, other in pairs]
        return Ratio(statistics.median(ratios), min(ratios), max(ratios))

    def as_json(self, server: str) -> list[dict[str, float]]:
        """Return a server's samples with five digits, and without the values that were not measured."""
        return [
            {name: float(f"{value:.5g}") for name, value in asdict(sample).items() if not math.isnan(value)}
            for sample in self.rounds[server]
        ]


def cell(row: Row, sample: Sample) -> str:
    """Return a value with its unit and its latencies."""
    shown = f"{_figure(sample.value)} {row.unit}".replace(" /s", "/s").replace(" %", "%")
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
    return f"{ratio:.2f}" if ratio >= 0.1 else f"{ratio:.2g}"
