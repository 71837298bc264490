"""``export``, ``import``, ``history`` and ``diff``, which etcdctl does not have.

Exported keys are lines of JSON, as from ``kvorumutl dump keys -w json``. So keys of a stopped member can be
imported, too.
"""

import os
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from typing import Final, final

from kvorum.base.golang import MAX_INT64, json_text, quote
from kvorum.base.key_range import prefix_end
from kvorum.config.flags import BOOL, INT, Flag
from kvorum.diagnosis.times import TimeRange, spans_of
from kvorum.errors import ERR_COMPACTED
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.exported_keys import ExportedKeys, exported_line
from kvorum.tools.ctl.keys import Params, Words, key_pages
from kvorum.tools.ctl.mirror import MOST_OPERATIONS, Copy
from kvorum.tools.ctl.session import Session
from kvorum.tools.ctl.watching import LastingWatch

_AT_ONCE: Final = 1000


def export_options() -> list[Flag]:
    """Return the flags of ``export``."""
    return [
        Flag("rev", INT, "0", "export the keys at this revision"),
        Flag("text", BOOL, "false", "print keys and values as text instead of Base64"),
    ]


def import_options() -> list[Flag]:
    """Return the flags of ``import``."""
    return [Flag("text", BOOL, "false", "read keys and values as text instead of Base64")]


def history_options() -> list[Flag]:
    """Return the flags of ``history``."""
    return [
        Flag("prefix", BOOL, "false", "print the changes of all keys with this prefix"),
        Flag("times", BOOL, "false", "print the time after each revision, as on a terminal"),
    ]


def diff_options() -> list[Flag]:
    """Return the flags of ``diff``."""
    return [
        Flag("rev", INT, "0", "the older revision (required)"),
        Flag("to-rev", INT, "0", "the newer revision, if not the current one"),
    ]


def run_export(session: Session, words: Words, params: Params) -> None:
    """Print the keys with a prefix, all at one revision."""
    for page in key_pages(session.range, _prefix(words), params["rev"]):
        for pair in page.kvs:
            session.printer.line(exported_line(pair, is_text=params["text"]))


def run_import(session: Session, words: Words, params: Params) -> None:
    """Check all exported keys on stdin, then put them. They get no lease."""
    if words:
        raise CtlError(EXIT_BAD_ARGUMENTS, "import reads stdin and takes no arguments")
    keys = ExportedKeys(session.streams.read(), is_text=params["text"])
    for warning, place in keys.warnings.items():
        session.streams.error(f"Warning: {place} {warning}\n")
    copy = Copy(session, session.client, b"", b"", MOST_OPERATIONS)
    events = (mvccpb.Event(kv=mvccpb.KeyValue(key=key, value=value)) for key, value in keys.values.items())
    try:
        with ProgressLine("Importing keys") as progress:
            progress.total = len(keys.values)
            while batch := list(islice(events, _AT_ONCE)):
                copy.copy(batch)
                progress.add(len(batch))
    except (CtlError, KeyboardInterrupt) as error:
        unsure = "" if isinstance(error, CtlError) else f", and perhaps up to {MOST_OPERATIONS} more"
        session.streams.error(f"the first {copy.copied} of {len(keys.values)} keys were written{unsure}\n")
        raise
    session.printer.line(f"imported keys: {copy.copied}")


def run_history(session: Session, words: Words, params: Params) -> None:
    """Print the changes of a key that are not compacted, oldest first."""
    if len(words) != 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, "history takes one key")
    key, end = words[0], b""
    if params["prefix"]:
        key, end = key or b"\0", prefix_end(key) or b"\0"
    changes = _ChangePrinter(session, has_times=params["times"] or session.streams.columns() > 0)
    start: int | None = 1
    while start is not None:
        request = pb.WatchCreateRequest(key=key, range_end=end, start_revision=start)
        start = _print_changes(session, request, changes)


def _print_changes(session: Session, request: pb.WatchCreateRequest, changes: "_ChangePrinter") -> int | None:
    """Print the changes up to now. If the first ones are compacted, return the revision to continue at."""
    start = request.start_revision
    watch = LastingWatch(session, request)
    for response in watch:
        if response.compact_revision:
            if not start <= response.compact_revision < MAX_INT64:  # a broken member
                raise CtlError(EXIT_ERROR, ERR_COMPACTED.message)
            compacted = pb.RangeRequest(
                key=request.key,
                range_end=request.range_end,
                revision=response.compact_revision,
                sort_target=pb.RangeRequest.MOD,
                sort_order=pb.RangeRequest.ASCEND,
            )
            changes.show([mvccpb.Event(kv=pair) for pair in session.range(compacted).kvs])
            return response.compact_revision + 1
        changes.show(response.events)
        if response.created:
            watch.ask_progress()
        elif not response.events:
            return None  # this is the progress: there are no more changes
    return None


@final
class _ChangePrinter:
    """Prints a line for each change. JSON always has the times."""

    def __init__(self, session: Session, *, has_times: bool) -> None:
        self._session: Final = session
        self._is_json: Final = session.printer.format == "json"
        self._has_times: Final = has_times or self._is_json
        self._endpoints: list[str] = []
        if self._has_times:
            with suppress(CallError):  # the times are unknown then
                self._endpoints = [one.endpoint for one in session.client.locate() if one.endpoint]

    def show(self, events: Sequence[mvccpb.Event]) -> None:
        client, spans = self._session.client, {}
        if self._endpoints and events:
            revisions = [event.kv.mod_revision for event in events]
            spans = client.run(spans_of(client.for_recipes(), self._endpoints, revisions))
        for event in events:
            self._session.printer.line(self._line(event, spans.get(event.kv.mod_revision, TimeRange())))

    def _line(self, event: mvccpb.Event, span: TimeRange) -> str:
        pair, is_put = event.kv, event.type == mvccpb.Event.PUT
        action, data = ("put", (pair.key, pair.value)) if is_put else ("delete", (pair.key,))
        if self._is_json:
            fields = {"revision": pair.mod_revision, "time": str(span), **span._asdict(), "action": action}
            encoded = (b64encode(one).decode() for one in data)
            return json_text(fields | dict(zip(("key", "value"), encoded, strict=False)))
        when = [str(span)] if self._has_times else []
        return "\t".join([str(pair.mod_revision), *when, action, *map(quote, data)])


def run_diff(session: Session, words: Words, params: Params) -> None:
    """Print which keys with a prefix differ between two revisions."""
    if not params["rev"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, 'required flag(s) "rev" not set')
    old, new = (
        {
            pair.key: pair.mod_revision
            for page in key_pages(session.range, _prefix(words), revision, keys_only=True)
            for pair in page.kvs
        }
        for revision in (params["rev"], params["to_rev"])
    )
    for key in sorted(old.keys() | new.keys()):
        if old.get(key) != new.get(key):
            what = "created" if key not in old else "deleted" if key not in new else "changed"
            session.printer.line(f"{what}\t{quote(key)}")


def _prefix(words: Words) -> bytes:
    if len(words) > 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"more than one prefix: {' '.join(map(os.fsdecode, words))}")
    return words[0] if words else b""
