"""Rewrite the tables of ``bench/RESULTS.md``, and the README's copy of some rows.

Each section has one table. A row's first cell is its name, and its last cell names a row of the section
"Runs". The text around the tables stays as it is.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parent.parent
RUNS: Final = "Runs"
HEADLINES: Final = "Speed"
"""The section of the README."""
SECTIONS: Final = {
    "small": "Small requests",
    "standing": "Watches and leases",
    "cluster": "Three members",
    "large": "A million keys",
    "waits": "Large requests",
    "v2": "The v2 API",
    "clients": "Clients",
}
"""The section of each part of ``python -m bench``."""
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


def _replace(text: str, section: str, headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    head, *body = (f"| {' | '.join(row)} |\n" for row in (headings, *rows))
    rule = "|---|" + ("---|" if section == RUNS else "---:|") * (len(headings) - 1)
    table = f"{head}{rule}\n{''.join(body)}"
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
    text = _replace(text, section, (*headings, "run"), table.values())
    used = re.findall(r"\| (\d+) \|$", text, re.M)
    return _replace(text, RUNS, ("run", *_RUN_COLUMNS), (row for row in runs.values() if row[0] in used))


def with_headlines(readme: str, results: str) -> str:
    """Return the README with the current values of the rows that it names, and with their conditions."""
    known = {name: row for section in SECTIONS.values() for name, row in read(results, section).items()}
    rows = [known[name] for name in read(readme, HEADLINES)]
    runs = [dict(zip(_RUN_COLUMNS, read(results, RUNS)[row[-1]][1:], strict=True)) for row in rows]
    cells = [
        [row[0], *(cell.partition(" (")[0] for cell in row[1:3]), run["date"]]
        for row, run in zip(rows, runs, strict=True)
    ]
    used = sorted({f"{run['machine'].partition(',')[0]} with {run['Python']}" for run in runs})
    readme = re.sub(r"^Measured on .*", f"Measured on {'; '.join(used)}.", readme, flags=re.M)
    return _replace(readme, HEADLINES, ("", "etcd 3.5.1", "Kvorum", "date"), cells)


def record(
    section: str,
    headings: Sequence[str],
    rows: Iterable[Sequence[str]],
    about: Mapping[str, str],
    root: Path = ROOT,
) -> None:
    """Write rows into their section, which may be new. Get ``about`` from ``report.about`` before the run."""
    results, readme = root / "bench" / "RESULTS.md", root / "README.md"
    text = updated(results.read_text("utf-8"), section, headings, rows, about)
    results.write_text(text, "utf-8")
    readme.write_text(with_headlines(readme.read_text("utf-8"), text), "utf-8")
