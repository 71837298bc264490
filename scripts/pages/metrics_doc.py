"""Write the tables in docs/reference/metrics.md from the metrics of the core and of the features.

The text between the two marks is generated. All other text is written by hand.
"""

from importlib import import_module
from pathlib import Path

from kvorum.telemetry.metrics.catalogue import CATALOGUE, Metric

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "reference" / "metrics.md"
BEGIN, END = "<!-- metrics: made by scripts/pages/metrics_doc.py -->\n", "<!-- end of metrics -->\n"

SECTIONS = {
    "Metrics that only Kvorum has": ("kvorum_",),
    "Server and consensus": ("etcd_server_", "etcd_cluster_"),
    "Keys and the database": ("etcd_mvcc_",),
    "Disk": ("etcd_disk_", "etcd_snap_"),
    "Network": ("etcd_network_",),
    "gRPC": ("grpc_",),
    "Process": ("process_", "os_", "promhttp_"),
    "Proxies": ("etcd_grpc_proxy_", "etcd_proxy_"),
    "Watches, leases and internals": ("etcd_debugging_",),
}
"""The heading of each table, and the prefixes of the names in it."""


def all_metrics() -> dict[str, Metric]:
    """Return the catalogue with the declarations of all features, sorted by name."""
    entry_points = [f"{path.parent.name}.feature" for path in ROOT.glob("src/kvorum/features/*/feature.py")]
    metrics = dict(CATALOGUE)
    for module in ("off", *entry_points):
        for value in vars(import_module(f"kvorum.features.{module}")).values():
            if isinstance(value, Metric):
                assert metrics.setdefault(value.name, value) is value, f"{value.name} is declared twice"
    return dict(sorted(metrics.items()))


def tables() -> str:
    """Return one table for each section."""
    parts, metrics = [], all_metrics()
    for heading, prefixes in SECTIONS.items():
        rows = "".join(_row(metric) for name, metric in metrics.items() if name.startswith(prefixes))
        parts.append(f"## {heading}\n\n| metric and labels | type | meaning |\n|---|---|---|\n{rows}")
    return "\n".join(parts)


def _row(metric: Metric) -> str:
    labels = f"{{{','.join(metric.labels)}}}" if metric.labels else ""
    meaning = metric.help.replace("|", "\\|")
    return f"| `{metric.name}{labels}` | {metric.type} | {meaning} |\n"


def fresh_page() -> str:
    """Return the document with new tables between the marks."""
    before, _, rest = PAGE.read_text().partition(BEGIN)
    _, _, after = rest.partition(END)
    return f"{before}{BEGIN}\n{tables()}\n{END}{after}"


if __name__ == "__main__":
    PAGE.write_text(fresh_page())
