"""``scrub``: have members check their files and compare their data now, one member after the other."""

import json
from typing import Any, Final

from kvorum.diagnosis.doctor.findings import printable
from kvorum.errors import UNIMPLEMENTED
from kvorum.proto.scrub_pb2 import ScrubRequest, ScrubResponse
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.cli.text_table import render
from kvorum.tools.ctl.client import Client
from kvorum.tools.ctl.commands.endpoints import cluster_endpoints
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session

_NO_SCRUBBER: Final = "it runs etcd, which has no scrubber"
_COLUMNS: Final = ("endpoint", "name", "result", "records", "log_files", "equal_members")


def run_scrub(session: Session, words: Words, params: Params) -> None:
    """Scrub each endpoint. The exit status is 1 unless all are found intact."""
    form, printer = session.require_format("simple", "table", "json"), session.printer
    results = [_scrub(session, endpoint) for endpoint in cluster_endpoints(session, params)]
    if form == "json":
        printer.line(json.dumps(results))
    else:
        rows = [
            [*(printable(str(one[name])) for name in _COLUMNS), f"{one['seconds']:.1f}s"] for one in results
        ]
        printer.line(render([*_COLUMNS, "took"], rows).rstrip("\n"))
        for one in results:
            for text in filter(None, (*one["damage"], one["difference"], *one["failures"])):
                printer.line(printable(f"{one['name'] or one['endpoint']}: {text}"))
    if any(one["damage"] or one["difference"] for one in results):
        raise CtlError(EXIT_ERROR, "the scrub has found damage; kvorumctl doctor says what to do")
    if any(one["failures"] for one in results):
        raise CtlError(EXIT_ERROR, "the scrub is incomplete")


def _scrub(session: Session, endpoint: str) -> dict[str, Any]:
    """Return the result of one member. ``--command-timeout`` limits only the wait for a connection."""
    with Client(session.settings._replace(endpoints=(endpoint,))) as client:
        try:
            with ProgressLine(f"Scrubbing {endpoint}"):
                answers = client.stream("kvorumpb.Scrub/Run", ScrubRequest(), ScrubResponse)
                found = next(iter(answers), ScrubResponse(failures=["the member has sent no result"]))
        except CallError as error:
            cause = _NO_SCRUBBER if error.status == UNIMPLEMENTED else error.message + client.unreachable()
            found = ScrubResponse(failures=[cause])
    outcomes = (("damaged", found.damage), ("differs", found.difference), ("incomplete", found.failures))
    return {
        "endpoint": endpoint,
        "name": found.name,
        "result": next((word for word, holds in outcomes if holds), "intact"),
        "damage": list(found.damage),
        "difference": found.difference,
        "failures": list(found.failures),
        "records": found.records,
        "log_files": found.log_files,
        "equal_members": found.equal_members,
        "seconds": round(found.seconds, 3),
    }
