"""Compares the results of the run with the table in the recovery procedures."""

from tests.system.ecosystem.program import Outcome
from tests.system.ecosystem.tools import SOURCES

_GUIDE = SOURCES.parents[2] / "docs/operating/procedures.md"


def promises():
    """Return the cells of the table that are not empty, by program and check."""
    section = _GUIDE.read_text().partition("## Which programs need a restart")[2].partition("\n## ")[0]
    lines = [line.replace("`", "") for line in section.splitlines() if line.startswith("| ")]
    (_, *checks), *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return {
        (name, check): cell
        for name, *cells in rows
        for check, cell in zip(checks, cells, strict=True)
        if cell
    }


def judge(results, promised):
    """Count each cell as a test. A cell without a result fails, and so does a result without a cell."""
    measured = {place: _cell(recoveries) for place, recoveries in results.items()}
    places = measured | promised
    failed = [
        f"{', '.join(place)}: the guide says {promised.get(place)!r}, but the run {measured.get(place)!r}"
        for place in places
        if promised.get(place) != measured.get(place)
    ]
    return Outcome(len(places) - len(failed), failed)


def _cell(recoveries):
    fatal = [disaster for disaster, recovered in recoveries.items() if not recovered]
    if not fatal:
        return "recover"
    return "restart" if len(fatal) == len(recoveries) else f"restart after {' or '.join(fatal)}"
