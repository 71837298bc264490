"""Write the tables in docs/reference/metrics.md from the catalogue of metrics.

The text between the two marks is generated. All other text is written by hand.
"""

from pathlib import Path

from kvorum.telemetry.metrics.catalogue import CATALOGUE, Metric

PAGE = Path(__file__).resolve().parents[2] / "docs" / "reference" / "metrics.md"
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


def tables() -> str:
    """Return one table for each section."""
    parts = []
    for heading, prefixes in SECTIONS.items():
        rows = "".join(_row(CATALOGUE[name]) for name in sorted(CATALOGUE) if name.startswith(prefixes))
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
