"""Counts cheaply where events happen, and formats metrics only when they are scraped.

Packages on the hot path keep plain integers and `Histogram` objects, without locks. `Metrics` knows where to
read each value (`bind`) and writes the Prometheus text format 0.0.4 itself. The Prometheus client library
would append ``_total`` to names that etcd has without it, and takes ten times as long. Only bound metrics
are exposed.
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Final, final

from kvorum.telemetry.metrics.buckets import Histogram
from kvorum.telemetry.metrics.catalogue import CATALOGUE, HISTOGRAM, Metric

type Labels = tuple[str, ...]
"""Label values, in the alphabetical order of the label names."""


type MetricValue = float | Histogram
type Source = Histogram | Callable[[], MetricValue | Mapping[Labels, MetricValue]]


def histogram(name: str) -> Histogram:
    """Return an empty histogram with the buckets of a metric in the catalogue."""
    metric = CATALOGUE[name]
    assert metric.type == HISTOGRAM, name
    return Histogram(metric.buckets)


@final
class Metrics:
    """All exposed metrics, with the functions that return their values."""

    def __init__(self) -> None:
        self._sources: dict[str, tuple[Source, _MetricText]] = {}

    def bind(self, metric: Metric | str, source: Source) -> None:
        """Expose a metric. Each can be bound once.

        Args:
            metric: A feature's declaration, or a name in the catalogue.
            source: The histogram, or a function called at each scrape. It returns the value or, for a metric
                with labels, the values by label values.
        """
        if isinstance(metric, str):
            metric = CATALOGUE[metric]
        assert metric.name not in self._sources, f"{metric.name} is bound already"
        self._sources[metric.name] = source, _MetricText(metric)

    def bound(self) -> frozenset[str]:
        return frozenset(self._sources)

    def render(self) -> bytes:
        """Return all metrics, sorted by name, in the text exposition format 0.0.4."""
        lines: list[str] = []
        for name in sorted(self._sources):
            source, text = self._sources[name]
            values = source if isinstance(source, Histogram) else source()
            text.add_to(lines, values if isinstance(values, Mapping) else {(): values})
        return "".join(lines).encode()


@final
class _MetricText:
    """The lines of one metric. Most series do not change between two scrapes, and keep their text."""

    __slots__ = ("_metric", "_series")

    def __init__(self, metric: Metric) -> None:
        self._metric: Final = metric
        self._series: dict[Labels, tuple[object, str]] = {}
        """The last value of each series and its text, in the order of the labels."""

    def add_to(self, lines: list[str], values: Mapping[Labels, MetricValue]) -> None:
        metric, series = self._metric, self._series
        lines.append(f"# HELP {metric.name} {metric.help}\n# TYPE {metric.name} {metric.type}\n")
        if series.keys() != values.keys():
            series = self._series = {labels: series.get(labels, (None, "")) for labels in sorted(values)}
        for labels, (last, text) in series.items():
            value = values[labels]
            current = (value.total, *value.counts) if isinstance(value, Histogram) else value
            if current != last:
                pairs = (f'{name}="{escape(one)}"' for name, one in zip(metric.labels, labels, strict=True))
                text = _series_text(metric.name, ",".join(pairs), value)
                series[labels] = current, text
            lines.append(text)


def _series_text(name: str, labels: str, value: MetricValue) -> str:
    braces = f"{{{labels}}}" if labels else ""
    if not isinstance(value, Histogram):
        return f"{name}{braces} {number(value) if value else 0}\n"
    lead = labels + "," if labels else ""
    lines = []
    seen = 0
    for bound, count in zip(_bound_texts(*value.bounds), value.counts, strict=True):
        seen += count
        lines.append(f'{name}_bucket{{{lead}le="{bound}"}} {seen}\n')
    lines.append(f"{name}_sum{braces} {number(value.total)}\n{name}_count{braces} {seen}\n")
    return "".join(lines)


@cache  # the catalogue has few lists of bounds, and formatting them would take a fifth of a scrape
def _bound_texts(*bounds: float) -> tuple[str, ...]:
    return (*map(number, bounds), "+Inf")


def escape(value: str) -> str:
    return value.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')


def number(value: float) -> str:
    """Format a number like Go's ``strconv`` with format g: shortest digits, and 1e+06 from a million on.

    Dashboards compare bucket bounds as text, because they are label values.
    """
    if isinstance(value, int) and -1_000_000 < value < 1_000_000:
        return str(value)
    text = repr(float(value))
    if text in ("inf", "-inf", "nan"):
        return {"inf": "+Inf", "-inf": "-Inf", "nan": "NaN"}[text]
    if abs(value) < 1e6 or "e" in text:  # Python uses an exponent below 1e-04, as Go does, and from 1e+16 on
        return text.removesuffix(".0")
    digits = text.lstrip("-").replace(".", "").rstrip("0")
    return f"{value:.{len(digits) - 1}e}"
