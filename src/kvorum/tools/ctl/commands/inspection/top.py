"""``top``: show which clients cause the load, on all members."""

import shutil
import sys
import time
from base64 import b64encode
from collections.abc import Callable, Sequence
from typing import Final

from kvorum.base.go_json import json_text
from kvorum.base.golang import human_bytes, quote
from kvorum.config.flags import BOOL, DURATION, INT, STRING, Flag
from kvorum.diagnosis.top import COLUMNS, ORDERS, GroupLoad, Reports, ask_members, grouped
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.session import Session

_CLEAR: Final = "\x1b[H\x1b[2J"
_ROWS: Final = 20
_OTHER_LINES: Final = 6
"""Lines of a screen that are not rows."""
_SHORTEST_INTERVAL_SECONDS: Final = 0.5
_RATES: Final = ("REQUESTS/S", "REFUSED/S", "IN/S", "OUT/S", "WATCHES")

TOP_FLAGS: Final = [
    Flag("once", BOOL, "false", "print once, as it does if the output is not a terminal"),
    Flag("by", STRING, ",".join(COLUMNS), "the columns to group by"),
    Flag("sort", STRING, "load", "the order: load, requests, bytes or watches"),
    Flag("limit", INT, "0", f"the number of rows (0: a screen, or {_ROWS}; all with -w json)"),
    Flag("interval", DURATION, "2s", "the refresh interval"),
]


def run_top(session: Session, words: Words, params: Params) -> None:
    """Print the load. A terminal gets it again and again, until Ctrl+C."""
    by = _checked_columns(params)
    form = session.require_format("simple", "table", "json")
    refreshes = form != "json" and not params["once"] and bool(session.streams.columns())
    client = session.client.for_recipes()

    def poll() -> Reports:
        return session.client.run(ask_members(client, session.client.locate()))

    reports = poll()
    if not reports.answers:
        raise CtlError(EXIT_ERROR, "; ".join(_problems(reports)) or "the cluster lists no member")
    if form == "json":
        rows = grouped(reports, by, params["sort"])[: params["limit"] or None]
        session.printer.line(_json(reports, rows))
    elif refreshes:
        _refresh(session, reports, poll, by, params)
    else:
        for line in _lines(reports, by, params["sort"], params["limit"] or _ROWS):
            session.printer.line(line)
    if reports.problems:
        raise CtlError(EXIT_ERROR, "the result is incomplete, because some members are not counted")


def _checked_columns(params: Params) -> list[str]:
    named = params["by"].lower().replace(",", " ").split()
    if not named or not set(named) <= set(COLUMNS):
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--by takes some of {', '.join(COLUMNS)}")
    if params["sort"] not in ORDERS:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--sort takes one of {', '.join(ORDERS)}")
    if params["limit"] < 0:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--limit must not be negative")
    if params["interval"].seconds < _SHORTEST_INTERVAL_SECONDS:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--interval must be at least {_SHORTEST_INTERVAL_SECONDS}s")
    return [column for column in COLUMNS if column in named]


def _refresh(
    session: Session, reports: Reports, poll: Callable[[], Reports], by: list[str], params: Params
) -> None:
    """Draw screens. After a failure, the last numbers stay."""
    failure: list[str] = []
    while True:
        height = shutil.get_terminal_size().lines - _OTHER_LINES - len(reports.problems)
        lines = _lines(reports, by, params["sort"], params["limit"] or max(1, height))
        sys.stdout.write(_CLEAR)
        sys.stdout.flush()
        for line in (*lines, *failure):
            session.printer.line(line)
        session.streams.flush()
        time.sleep(params["interval"].seconds)
        try:
            reports, failure = poll(), []
        except CtlError as error:
            failure = [f"These numbers are old: {_text(str(error))}"]


def _lines(reports: Reports, by: list[str], order: str, most: int) -> list[str]:
    rows = grouped(reports, by, order)
    names = ", ".join(_text(name) for name, _ in reports.answers)
    total = _number(sum(row.requests for row in rows))
    lines = [f"{total} requests/s in the last {reports.seconds:.0f} s, on {names or 'no member'}"]
    shown = [_rates(row) + _names(row, by) for row in rows[:most]]
    lines += _aligned([[*_RATES, *map(str.upper, by)], *shown])
    if len(rows) > most:
        lines.append(f"and {len(rows) - most} more (--limit)")
    if any(row.is_estimate for row in rows[:most]):
        lines.append("~ estimated from a sample")
    return lines + [f"Not counted: {problem}" for problem in _problems(reports)]


def _problems(reports: Reports) -> list[str]:
    return [f"{_text(name)}: {_text(problem)}" for name, problem in reports.problems]


def _rates(row: GroupLoad) -> list[str]:
    sizes = (human_bytes(round(size)) for size in (row.received_bytes, row.sent_bytes))
    mark = "~" if row.is_estimate else ""
    return [mark + _number(row.requests), _number(row.refused), *sizes, str(row.watches)]


def _names(row: GroupLoad, by: list[str]) -> list[str]:
    if row.is_others:
        return ["(all others)", *[""] * (len(by) - 1)]
    names = {"user": row.user, "certificate": row.certificate}
    cells = {
        "client": ", ".join(f"{kind} {_text(name)}" for kind, name in names.items() if name),
        "address": _text(row.address),
        "method": _text(row.method),
        "prefix": _text(row.prefix),
    }
    return [cells[column] or "-" for column in by]


def _aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(
            cell.rjust(width) if at < len(_RATES) else cell.ljust(width)
            for at, (cell, width) in enumerate(zip(row, widths, strict=True))
        ).rstrip()
        for row in rows
    ]


def _number(rate: float) -> str:
    return f"{rate:.1f}" if 0 < rate < 10 else f"{rate:.0f}"


def _text(name: str | bytes) -> str:
    """Return a name with escapes for everything that is not printable."""
    return quote(name)[1:-1]


def _json(reports: Reports, rows: list[GroupLoad]) -> str:
    def described(row: GroupLoad) -> dict[str, object]:
        fields = {
            name: value.decode(errors="backslashreplace") if isinstance(value, bytes) else value
            for name, value in row._asdict().items()
        }
        return fields | {"prefix_base64": b64encode(row.prefix).decode()}

    return json_text(
        {
            "seconds": round(reports.seconds, 1),
            "members": [name for name, _ in reports.answers],
            "problems": [{"member": name, "problem": problem} for name, problem in reports.problems],
            "rows": [described(row) for row in rows],
        }
    )
