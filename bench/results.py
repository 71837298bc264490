"""Rewrite the tables of ``bench/RESULTS.md``, and what the README, its chart and the sizing page show.

Each section has one table, and appears when its first row is recorded. A row's first cell is its name, and
its last cell names a row of the section "Runs". The methods are in ``bench/README.md``.
After adding or deleting a row, ``python -m bench.results`` updates these files without measuring.
"""

import re
import statistics
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from bench import chart
from bench.parts import kubernetes
from bench.rows import ROWS

ROOT: Final = Path(__file__).parent.parent
RUNS: Final = "Runs"
RESULTS: Final = "bench/RESULTS.md"
CHART: Final = "docs/images/ratios.svg"
SIZING: Final = "Cores, followers and proxies"
"""The section of the sizing page."""
SIZING_PAGE: Final = "docs/reference/limits.md"
NODE_LEASES: Final = "CPU time: a Lease update of 100,000 Kubernetes nodes"
_RENEWAL_SECONDS: Final = 10
"""How often a kubelet updates the Lease object of its node, by default."""
_RUN_COLUMNS: Final = ("date", "commit", "command", "machine", "Python", "conditions")


def _find(text: str, section: str) -> re.Match[str] | None:
    """Find a section's table. Group 1 is the whole table, and group 2 its rows."""
    return re.search(rf"^## {re.escape(section)}\n(?:(?![#|]).*\n)*(\|.*\n\|.*\n((?:\|.*\n)*))", text, re.M)


def read(text: str, section: str) -> dict[str, list[str]]:
    """Return the rows of a section by their names."""
    found = _find(text, section)
    lines = found[2].splitlines() if found else ()
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]
    return {row[0]: row for row in rows}


def _table(headings: Sequence[str], rows: Iterable[Sequence[str]], rule: str = "---:|") -> str:
    head, *body = (f"| {' | '.join(row)} |\n" for row in (headings, *rows))
    return f"{head}|---|{rule * (len(headings) - 1)}\n{''.join(body)}"


def _replace(text: str, section: str, headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    table = _table(headings, rows, "---|" if section == RUNS else "---:|")
    if found := _find(text, section):
        return text[: found.start(1)] + table + text[found.end(1) :]
    return text.replace(f"## {RUNS}\n", f"## {section}\n\n{table}\n## {RUNS}\n")


def updated(
    text: str, section: str, headings: Sequence[str], rows: Iterable[Sequence[str]], about: Mapping[str, str]
) -> str:
    """Return the results with these rows in place of those with their names, and without unused runs."""
    runs = read(text, RUNS)
    run = [f"`{about[name]}`" if name == "command" else about[name] for name in _RUN_COLUMNS]
    free = str(max(map(int, runs), default=0) + 1)
    number = next((number for number, row in runs.items() if row[1:] == run), free)
    runs[number] = [number, *run]
    table = read(text, section) | {row[0]: [*row, number] for row in rows}
    return _with_used_runs(_replace(text, section, (*headings, "run"), table.values()), runs)


def _with_used_runs(text: str, runs: Mapping[str, Sequence[str]]) -> str:
    used = re.findall(r"\| (\d+) \|$", text, re.M)
    return _replace(text, RUNS, ("run", *_RUN_COLUMNS), (row for row in runs.values() if row[0] in used))


def bare(cell: str) -> str:
    """Return a value without the latencies behind it."""
    return cell.partition(" (")[0]


def _compared(results: str) -> dict[str, list[str]]:
    """Return the rows that compare the servers: name, etcd, interpreted, ratio, compiled, ratio and run."""
    sections = re.findall(r"^## (.*)", results, re.M)
    return {
        name: row
        for section in sections
        for name, row in read(results, section).items()
        if len(row) == 7 and bare(row[5]).endswith("x")
    }


def _without_deleted_rows(results: str) -> str:
    """Remove the comparisons that the benchmark no longer has, and then unused sections and runs."""
    for title in _compared(results).keys() - {row.title for row in ROWS.values()}:
        results = re.sub(rf"^\| {re.escape(title)} \|.*\n", "", results, flags=re.M)
    results = re.sub(r"^## .*\n\n\|.*\n\|.*\n\n", "", results, flags=re.M)
    return _with_used_runs(results, read(results, RUNS))


def _with_line(page: str, label: str, text: str) -> str:
    """Return a page with a new end of the line that begins with ``label``."""
    return re.sub(rf"^{re.escape(label)} .*", lambda _: f"{label} {text}.", page, flags=re.M)


def _recorded(page: str, section: str, results: str) -> dict[str, list[str] | None]:
    """Return the recorded cells of each row that a page's table names, or None if it was not measured."""
    known = _compared(results)
    return {name: known.get(name) for name in read(page, section)}


def _with_conditions(page: str, rows: Iterable[list[str] | None], results: str) -> str:
    """Return a page that names the latest run of these rows, and says if others had different conditions."""
    known, numbers = read(results, RUNS), sorted({row[-1] for row in rows if row}, key=int)
    runs = [dict(zip(_RUN_COLUMNS, known[number][1:], strict=True)) for number in numbers]
    used = [
        f"{run['date']}, on {run['machine'].partition(',')[0]} with {run['Python'].partition(',')[0]}"
        for run in runs
    ] or ["not yet"]
    return _with_line(
        page, "Measured:", used[-1] + (", and partly in earlier runs" if len({*used}) > 1 else "")
    )


def costs(results: str) -> list[chart.Costs]:
    """Return the ratios of all comparisons, with throughputs inverted so that less is always better."""

    def cost(row: Sequence[str], column: int) -> float:
        ratio = float(bare(row[column]).removesuffix("x"))
        return 1 / ratio if bare(row[1]).endswith("/s") else ratio

    return [chart.Costs(cost(row, 5), cost(row, 3), title) for title, row in _compared(results).items()]


def _standing(ratios: Sequence[float]) -> str:
    unmeasured = (
        f", of which {len(ROWS) - len(ratios)} are not yet measured" if len(ratios) < len(ROWS) else ""
    )
    return (
        f"the median ratio is {statistics.median(ratios):.2f}x, "
        f"and etcd is ahead in {sum(ratio > 1 for ratio in ratios)} of all {len(ROWS)} rows{unmeasured}"
    )


def _both_builds(row: Sequence[str] | None) -> str:
    return f"compiled {row[5]}, interpreted {bare(row[3])}" if row else "not yet measured"


def with_headlines(readme: str, results: str) -> str:
    """Return the README with the current numbers. Its length does not depend on how many rows etcd wins."""
    rows, ratios = _compared(results), costs(results)
    for label, text in {
        "- **Compiled**, after `make install`:": _standing([row.compiled for row in ratios]),
        "- **Interpreted**, the default of `make run`:": _standing([row.interpreted for row in ratios]),
        "- **CPU time of a Kubernetes request**, with kubeadm's settings:": _both_builds(
            rows.get(kubernetes.KUBEADM.title)
        ),
        "  With a separate HTTP port, which makes etcd faster:": _both_builds(
            rows.get(kubernetes.DEADLINES.title)
        ),
    }.items():
        readme = _with_line(readme, label, text)
    return _with_conditions(readme, rows.values(), results)


def _microseconds(cell: str) -> float:
    return float(cell.split()[0].replace(",", ""))


def _rounded(value: float) -> str:
    """Return two significant digits."""
    return f"{float(f'{value:.2g}'):,.0f}"


def _capacity(row: Sequence[str]) -> list[str]:
    """Return the times of etcd and of the compiled build, the rate that fills a core, and etcd's cores."""
    etcd, ours = _microseconds(row[1]), _microseconds(row[4])
    return [bare(row[1]), bare(row[4]), f"{_rounded(1e6 / ours)}/s", f"{etcd / ours:.1f}"]


def _nodes(row: Sequence[str] | None) -> str:
    """Return how many nodes fill one core with the updates of their Lease objects."""
    if row is None:
        return "not yet measured"
    compiled, interpreted, etcd = (
        _rounded(_RENEWAL_SECONDS * 1e6 / _microseconds(row[at])) for at in (4, 2, 1)
    )
    return f"about {compiled} for the compiled build, {interpreted} interpreted, and {etcd} for etcd"


def with_sizing(page: str, results: str) -> str:
    """Return the sizing page with the numbers that follow from the CPU times of the rows it names."""
    rows = _recorded(page, SIZING, results)
    cells = [[name, *(_capacity(row) if row else "----")] for name, row in rows.items()]
    page = _with_line(page, "**Nodes that fill one core:**", _nodes(_compared(results).get(NODE_LEASES)))
    headings = (
        "",
        "etcd 3.7",
        "Kvorum, compiled",
        "Kvorum's maximum throughput",
        "cores that etcd needs for it",
    )
    return _replace(_with_conditions(page, rows.values(), results), SIZING, headings, cells)


def record(
    section: str,
    headings: Sequence[str],
    rows: Iterable[Sequence[str]],
    about: Mapping[str, str],
    root: Path = ROOT,
) -> None:
    """Write rows into their section, which may be new. Get ``about`` from ``report.about`` before the run."""
    _write(updated((root / RESULTS).read_text("utf-8"), section, headings, rows, about), root)


def _write(results: str, root: Path) -> None:
    text = _without_deleted_rows(results)
    (root / RESULTS).write_text(text, "utf-8")
    (root / CHART).write_text(chart.svg(costs(text)), "utf-8")
    for page, rewrite in ((root / "README.md", with_headlines), (root / SIZING_PAGE, with_sizing)):
        page.write_text(rewrite(page.read_text("utf-8"), text), "utf-8")


if __name__ == "__main__":
    _write((ROOT / RESULTS).read_text("utf-8"), ROOT)
