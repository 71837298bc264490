"""``slow``: print the recent slow requests of all members (``diagnosis/slow.py``)."""

from base64 import b64encode
from typing import Final

from kvorum.base.go_json import json_text
from kvorum.base.golang import quote
from kvorum.base.utc import time_text
from kvorum.config.flags import INT, Flag
from kvorum.diagnosis.slow import STEPS, SlowRequest, SlowRequests, slow_requests
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.session import Session

SLOW_FLAGS: Final = [Flag("limit", INT, "20", "print this many of the newest requests; 0 prints all")]


def run_slow(session: Session, words: Words, params: Params) -> None:
    """Print the newest slow requests, each with the time of its steps."""
    if params["limit"] < 0:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--limit must be 0 or more")
    form = session.require_format("simple", "table", "json")
    client = session.client
    found = client.run(slow_requests(client.for_recipes(), client.locate()))
    shown = found.requests[: params["limit"] or None]
    if form == "json":
        requests = [
            one._asdict()
            | {"key": b64encode(one.key).decode(), "range_end": b64encode(one.range_end).decode()}
            for one in shown
        ]
        session.printer.line(
            json_text({"requests": requests, "members": [m._asdict() for m in found.members]})
        )
    else:
        _print_table(session, shown)
        _print_summary(session, found, len(shown))
    if all(member.problem for member in found.members):
        raise CtlError(EXIT_ERROR, "no member has responded with its slow requests")
    if any(member.problem for member in found.members):
        raise CtlError(EXIT_ERROR, "the result is incomplete, because some members are missing")


def _print_table(session: Session, shown: list[SlowRequest]) -> None:
    if shown:
        titles = ["time", "member", "method", "total", *STEPS, "cause", "result", "caller", "key"]
        rows = [[title.upper() for title in titles], *map(_row, shown)]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        for row in rows:
            session.printer.line("  ".join(map(str.ljust, row, widths, strict=False)).rstrip())


def _row(request: SlowRequest) -> list[str]:
    name = request.user or request.certificate
    keys = [quote(key) for key in (request.key, request.range_end) if key]
    return [
        time_text(request.time_ms, "seconds"),
        _text(request.member),
        _text(request.method),
        *map(_milliseconds, (request.seconds, *request.steps.values())),
        request.cause,
        _text(request.result),
        _text(f"{name}@{request.address}" if name else request.address),
        "..".join(keys) or "-",
    ]


def _print_summary(session: Session, found: SlowRequests, shown: int) -> None:
    answered = [member for member in found.members if not member.problem]
    total = sum(member.total for member in answered)
    if answered and not total:
        threshold = _milliseconds(max(member.threshold_seconds for member in answered))
        session.printer.line(f"No request took longer than {threshold} since the members started.")
    elif total > shown:
        more = f" --limit 0 prints {len(found.requests)}." if len(found.requests) > shown else ""
        session.printer.line(f"These are {shown} of {total} slow requests since the members started.{more}")
    for member in found.members:
        if member.problem:
            session.printer.line(f"Member {_text(member.name)} is missing: {_text(member.problem)}")


def _milliseconds(seconds: float) -> str:
    return f"{1000 * seconds:.0f}ms"


def _text(text: str) -> str:
    return text if text.isprintable() else quote(text.encode())
