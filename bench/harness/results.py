"""Rewrite ``bench/RESULTS.md``, the README's chart, and the table of the sizing page.

Each section has one table, and appears when its first row is recorded. A row's first cell is its name, and
its last cell names a row of the section "Runs", from which the head of the page and the line above each
table follow. The comparisons with etcd are generated from the samples in ``bench/results.json``.
``python -m bench.results`` does that again without measuring. The README's sentences are written by hand.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench.harness import chart
from bench.harness.lines import Line, Ratio
from bench.harness.model import ROUNDS, Sample
from bench.harness.rows import BUILDS, HEADLINES, PARTS, ROWS
from bench.harness.servers import COMPILED, ETCD

ROOT: Final = Path(__file__).parents[2]
RUNS: Final = "Runs"
RESULTS: Final = "bench/RESULTS.md"
SAVED: Final = "bench/results.json"
UNCOMMITTED: Final = " and uncommitted changes"
"""Follows the commit of a run if the source differed from it."""
OVERVIEW: Final = "Overview"
CHART: Final = "docs/images/ratios.svg"
SIZING: Final = "Cores, followers and proxies"
"""The section of the sizing page."""
SIZING_PAGE: Final = "docs/reference/limits.md"
_SIZING_ROWS: Final = ("kubernetes-deadlines", "node-leases", "get-2kB", "txn-swap")
_HEADINGS: Final = ("", "etcd", "Kvorum", "ratio", "ahead", "run")
_UNMEASURED: Final = "not yet measured"
_RENEWAL_SECONDS: Final = 10
"""How often a kubelet updates the Lease object of its node, by default."""
_RUN_COLUMNS: Final = ("date", "version", "commit", "command", "machine", "build", "Python", "conditions")
_CAPTION: Final = "Build:"


class Result(NamedTuple):
    """A recorded comparison, and the conditions of its run."""

    line: Line
    ratio: Ratio
    about: Mapping[str, str]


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


def _number(about: Mapping[str, str], runs: dict[str, list[str]]) -> str:
    """Return the number of a run, and add the run if it is new."""
    run = [f"`{about[name]}`" if name == "command" else about[name] for name in _RUN_COLUMNS]
    free = str(max(map(int, runs), default=0) + 1)
    number = next((number for number, row in runs.items() if row[1:] == run), free)
    runs[number] = [number, *run]
    return number


def updated(
    text: str, section: str, headings: Sequence[str], rows: Iterable[Sequence[str]], about: Mapping[str, str]
) -> str:
    """Return the results with these rows as the whole table of a section, and without unused runs."""
    runs = read(text, RUNS)
    number = _number(about, runs)
    table = ([*row, number] for row in rows)
    return _with_used_runs(_replace(text, section, (*headings, "run"), table), runs)


def _origin(runs: Sequence[Mapping[str, str]]) -> str:
    """Return the sentences of the page's head that say whether its rows belong together."""
    versions, commits, machines = (
        sorted({run[name] for run in runs}) for name in ("version", "commit", "machine")
    )
    if len(commits) == len(machines) == 1:
        return f"all rows with Kvorum {versions[0]} (commit {commits[0]}), on one machine: {machines[0]}"
    differing = [
        f"{len(values)} different {name}"
        for name, values in (("commits", commits), ("machines", machines))
        if len(values) > 1
    ]
    return (
        f"**the rows come from {' and '.join(differing)}**, with Kvorum {_listed(versions)}."
        " Compare numbers only within one run"
    )


def _caption(runs: Mapping[str, Mapping[str, str]]) -> str:
    """Return the line that names the builds and Pythons of a table, and their runs if they differ."""
    numbers: dict[str, list[str]] = {}
    for number, run in runs.items():
        numbers.setdefault(f"{run['build']}, on {run['Python']}", []).append(number)
    if len(numbers) == 1:
        return f"{_CAPTION} {next(iter(numbers))}."
    return f"{_CAPTION} {'; '.join(f'{build} (run {_listed(its)})' for build, its in numbers.items())}."


def _with_used_runs(text: str, runs: Mapping[str, Sequence[str]]) -> str:
    """Return the results with the runs that their rows name, and with the lines that describe those."""

    def named_in(part: str) -> dict[str, dict[str, str]]:
        used = re.findall(r"\| (\d+) \|$", part, re.M)
        return {number: dict(zip(_RUN_COLUMNS, runs[number][1:], strict=True)) for number in used}

    used = named_in(text)
    text = _replace(text, RUNS, ("run", *_RUN_COLUMNS), (runs[number] for number in sorted(used, key=int)))
    sections = re.split(r"^(?=## )", re.sub(rf"^{_CAPTION} .*\n\n", "", text, flags=re.M), flags=re.M)
    text = "".join(
        section.replace("\n\n", f"\n\n{_caption(its)}\n\n", 1) if (its := named_in(section)) else section
        for section in sections
    )
    return _with_line(text, "Measured:", _origin([*used.values()]))


def _stored(root: Path) -> dict[str, Any]:
    return json.loads((root / SAVED).read_text("utf-8"))


def saved(root: Path = ROOT) -> dict[str, Result]:
    """Return the recorded comparisons by the names of their rows, without rows that no longer exist."""
    found = {}
    for name, entry in _stored(root).items():
        if name in ROWS:
            rounds = {server: [Sample(**one) for one in entry[server]] for server in (ETCD, BUILDS[name])}
            line = Line(ROWS[name], rounds)
            if ratio := line.ratio(BUILDS[name]):
                found[name] = Result(line, ratio, entry["about"])
    return found


def save(lines: Iterable[Line], about: Mapping[str, str], root: Path = ROOT) -> None:
    """Record the lines that have enough rounds of etcd and of their build, and write the pages."""
    new = {
        line.row.name: {ETCD: line.as_json(ETCD), build: line.as_json(build), "about": dict(about)}
        for line in lines
        if line.ratio(build := BUILDS[line.row.name]) and len(line.rounds[ETCD]) >= ROUNDS
    }
    if new:
        stored = _stored(root) | new
        entries = ",\n".join(f'"{name}": {json.dumps(stored[name])}' for name in ROWS if name in stored)
        (root / SAVED).write_text(f"{{\n{entries}\n}}\n", "utf-8")
        write_pages(root)


def _with_comparisons(text: str, results: Mapping[str, Result]) -> str:
    """Return the results with the comparisons before all other sections. Each row appears once."""
    sections = {OVERVIEW: [*HEADLINES]}
    for part in PARTS:
        sections.setdefault(part.section, []).extend(
            row.name for row in part.rows if row.name not in HEADLINES
        )
    runs, tables = read(text, RUNS), []

    def cells(name: str) -> list[str]:
        line, ratio, about = results[name]
        values = line.shown(ETCD), line.shown(BUILDS[name])
        return [line.row.title, *values, str(ratio), ratio.ahead, _number(about, runs)]

    for section, names in sections.items():
        if rows := [cells(name) for name in names if name in results]:
            tables.append(f"## {section}\n\n{_table(_HEADINGS, rows)}\n")
    introduction, *earlier = re.split(r"^(?=## )", text, flags=re.M)
    others = (section for section in earlier if _table(_HEADINGS, ()) not in section)
    return _with_used_runs("".join((introduction, *tables, *others)), runs)


def _with_line(page: str, label: str, text: str) -> str:
    """Return a page with a new end of the line that begins with ``label``."""
    return re.sub(rf"^{re.escape(label)} .*", lambda _: f"{label} {text}.", page, flags=re.M)


def _with_conditions(page: str, results: Iterable[Result]) -> str:
    """Return a page that names the latest run of these rows, and says if others had different conditions."""
    used = {
        f"{run['date']}, on {run['machine'].partition(',')[0]} with "
        + run["Python"].removeprefix("unoptimized ")
        for _, _, run in results
    }
    others = ", and partly in earlier runs" if len(used) > 1 else ""
    return _with_line(page, "Measured:", max(used, default="not yet") + others)


def _listed(phrases: Sequence[str]) -> str:
    *others, last = phrases
    return f"{', '.join(others)} and {last}" if others else last


def _with_headlines(readme: str, results: Mapping[str, Result]) -> str:
    return _with_conditions(readme, (results[name] for name in HEADLINES if name in results))


def _rounded(value: float) -> str:
    """Return two significant digits."""
    return f"{float(f'{value:.2g}'):,.0f}"


def _capacity(result: Result) -> list[str]:
    """Return the times of etcd and of the compiled build, the rate that fills a core, and etcd's cores."""
    line, rate = result.line, _rounded(1e6 / result.line.median(COMPILED).value)
    return [
        line.row.title,
        line.shown(ETCD),
        line.shown(COMPILED),
        f"{rate}/s",
        f"{1 / result.ratio.median:.1f}",
    ]


def _nodes(result: Result | None) -> str:
    """Return how many nodes fill one core with the updates of their Lease objects."""
    if result is None:
        return _UNMEASURED
    ours, etcd = (
        _rounded(_RENEWAL_SECONDS * 1e6 / result.line.median(one).value) for one in (COMPILED, ETCD)
    )
    return f"about {ours} for the compiled build, and {etcd} for etcd"


def _with_sizing(page: str, results: Mapping[str, Result]) -> str:
    """Return the sizing page with the numbers that follow from the CPU times."""
    shown = [results[name] for name in _SIZING_ROWS if name in results]
    page = _with_line(page, "**Nodes that fill one core:**", _nodes(results.get("node-leases")))
    headings = (
        "",
        "etcd 3.7",
        "Kvorum, compiled",
        "Kvorum's maximum throughput",
        "cores that etcd needs for it",
    )
    return _replace(_with_conditions(page, shown), SIZING, headings, map(_capacity, shown))


def record(
    section: str,
    headings: Sequence[str],
    rows: Iterable[Sequence[str]],
    about: Mapping[str, str],
    root: Path = ROOT,
) -> None:
    """Replace the table of a section, or add it. Get ``about`` from ``report.about`` before the run."""
    file = root / RESULTS
    file.write_text(updated(file.read_text("utf-8"), section, headings, rows, about), "utf-8")


def write_pages(root: Path = ROOT) -> None:
    """Write everything that follows from the recorded comparisons."""
    results = saved(root)
    drawn = [(results[name].line, results[name].ratio) for name in HEADLINES if name in results]
    (root / CHART).write_text(chart.svg(drawn), "utf-8")
    for name, rewrite in {
        RESULTS: _with_comparisons,
        "README.md": _with_headlines,
        SIZING_PAGE: _with_sizing,
    }.items():
        (root / name).write_text(rewrite((root / name).read_text("utf-8"), results), "utf-8")
