"""Prometheus metrics of the process and its work.

``registry.py`` has histograms and writes the exposition format. ``catalogue.py`` lists the core's metrics.
``process.py`` and ``calls.py`` provide the metrics of the process and of gRPC calls. This package imports no
other one: each metric has a function that returns its value (`Metrics.bind`). The values themselves are plain
integers, which are counted where events happen.
"""

from kvorum.telemetry.metrics.buckets import Histogram
from kvorum.telemetry.metrics.calls import bind_calls
from kvorum.telemetry.metrics.catalogue import COUNTER, GAUGE, Metric
from kvorum.telemetry.metrics.process import bind_process
from kvorum.telemetry.metrics.registry import Labels, Metrics, MetricValue, Source, histogram

__all__ = [
    "COUNTER",
    "GAUGE",
    "Histogram",
    "Labels",
    "Metric",
    "MetricValue",
    "Metrics",
    "Source",
    "bind_calls",
    "bind_process",
    "histogram",
]
