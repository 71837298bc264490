"""``export``, ``import``, ``history`` and ``diff``, which etcdctl does not have.

``diagnosis/key_files.py`` describes the files.
"""

import os
import tempfile
from base64 import b64encode
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from itertools import batched, count
from typing import Final, final

from kvorum.base.go_json import json_text
from kvorum.base.golang import MAX_INT64, quote
from kvorum.client import CompactedError, KeyRange, prefix
from kvorum.config.flags import BOOL, INT, STRING, Flag
from kvorum.diagnosis import replay
from kvorum.diagnosis.key_files import EMPTY_EXPORT, ImportChoices, KeyFile, KeyFileError, exported_line
from kvorum.diagnosis.times import TimeRange, spans_of
from kvorum.errors import DEADLINE_EXCEEDED, UNAVAILABLE
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.system.file_sync import sync_file, sync_name
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, EXIT_INVALID_INPUT, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.commands.copying.mirror import MOST_OPERATIONS, WITHOUT_V2, Copy, refuse_v2_keys
from kvorum.tools.ctl.commands.keys import Params, Words, key_pages
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.pipes import is_pipe, names_stdout, open_pipe
from kvorum.tools.ctl.session import Session

_AT_ONCE: Final = 1000
_IMPORT_TIMEOUTS: Final = 6
"""``import`` retries a write for this multiple of ``--command-timeout``, which outlasts an election."""
_RESUMPTIONS: Final = 3
"""How often ``history`` continues after its watch has broken."""
_ADVICE: Final = {
    "encoding": "say which it is with --text or --base64",
    "base64": "add --base64 only if no text was typed in place of Base64",
    "leased": "add --leased=skip to leave out such keys, or --leased=permanent to import them",
    "partial": "add --partial to import it anyway",
    "empty_values": "add --empty-values if the values are really empty",
}

EXPORT_FLAGS: Final = [
    Flag("rev", INT, "0", "export the keys at this revision"),
    Flag("text", BOOL, "false", "print keys and values as text instead of Base64"),
    Flag("output", STRING, "", "write to this file, and replace it only with a complete export"),
    WITHOUT_V2,
]
IMPORT_FLAGS: Final = [
    Flag("text", BOOL, "false", "the keys and values are text"),
    Flag("base64", BOOL, "false", "the keys and values are in Base64"),
    Flag("leased", STRING, "", "skip the keys that had a lease, or make them permanent: skip, permanent"),
    Flag("partial", BOOL, "false", "accept input that has only a part of the exported keys"),
    Flag("empty-values", BOOL, "false", "give an empty value to keys that have none in the input"),
]
HISTORY_FLAGS: Final = [
    Flag("prefix", BOOL, "false", "print the changes of all keys with this prefix"),
    Flag("times", BOOL, "false", "print the time after each revision, as on a terminal"),
]
DIFF_FLAGS: Final = [
    Flag("rev", INT, "0", "the older revision (required)"),
    Flag("to-rev", INT, "0", "the newer revision, if not the current one"),
]


def run_export(session: Session, words: Words, params: Params) -> None:
    """Print the keys with a prefix, all at one revision."""
    lines = _exported_lines(session, _prefix(words), params)
    path = params["output"]
    if not path or names_stdout(path):
        for line in lines:
            session.printer.line(line)
    elif is_pipe(path):
        with open_pipe(path) as pipe:
            pipe.writelines(f"{line}\n".encode() for line in lines)
    else:
        _save(lines, path)


def _exported_lines(session: Session, start: bytes, params: Params) -> Iterator[str]:
    client = session.client  # it may ask for a password, which the progress would hide
    total, is_hidden = 0, not params["output"] and session.streams.columns() > 0
    with ProgressLine("Exporting keys", is_hidden=is_hidden) as progress:
        for page in key_pages(session.range, start, _revision(params, "rev")):
            if not total and not start and not params["without_v2"]:
                refuse_v2_keys(client)
            progress.total = total = total or page.count
            yield from (exported_line(pair, total, is_text=params["text"]) for pair in page.kvs)
            progress.add(len(page.kvs))
    if not total:
        yield EMPTY_EXPORT


def _save(lines: Iterator[str], name: str) -> None:
    """Write to a file of its own, because two runs may overlap. It gets the name only when it is complete."""
    path, part = os.path.realpath(name), ""
    if os.path.exists(path) and not os.path.isfile(path):
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--output {name} is not a regular file or a pipe")
    try:
        descriptor, part = tempfile.mkstemp(".part", f"{os.path.basename(path)}.", os.path.dirname(path))
        with open(descriptor, "wb") as file:
            file.writelines(f"{line}\n".encode() for line in lines)
            file.flush()
            sync_file(descriptor)
        os.replace(part, path)
        sync_name(path)
    except OSError as error:
        raise CtlError(EXIT_ERROR, f"cannot write {name}: {(error.strerror or str(error)).lower()}") from None
    finally:
        if os.path.exists(part):
            os.unlink(part)


def _read_keys(session: Session, params: Params) -> KeyFile:
    encodings = [name for name in ("text", "base64") if params[name]]
    if len(encodings) > 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--text and --base64 cannot be set at the same time")
    if params["leased"] not in ("", "skip", "permanent"):
        raise CtlError(EXIT_BAD_ARGUMENTS, "--leased takes skip or permanent")
    choices = ImportChoices("".join(encodings), params["leased"], params["partial"], params["empty_values"])
    try:
        return KeyFile(session.streams.read(), choices)
    except KeyFileError as error:
        parts = (str(error), _ADVICE.get(error.choice), "no keys were written")
        raise CtlError(EXIT_INVALID_INPUT, "; ".join(filter(None, parts))) from None


def run_import(session: Session, words: Words, params: Params) -> None:
    """Check all keys on stdin, then put them."""
    keys = _read_keys(session, params)
    patience_seconds = _IMPORT_TIMEOUTS * session.settings.command_timeout.seconds
    copy = Copy(session, session.client, b"", b"", MOST_OPERATIONS, patience_seconds)
    events = (mvccpb.Event(kv=mvccpb.KeyValue(key=key, value=value)) for key, value in keys.values.items())
    try:
        with ProgressLine("Importing keys", len(keys.values)) as progress:
            for batch in batched(events, _AT_ONCE, strict=False):
                copy.copy(batch)
                progress.add(len(batch))
    except (CtlError, KeyboardInterrupt) as error:
        is_refused = isinstance(error, CallError) and error.status not in (UNAVAILABLE, DEADLINE_EXCEEDED)
        unsure = "" if is_refused else f", and perhaps up to {MOST_OPERATIONS} more"
        session.streams.error(f"the first {copy.copied} of {len(keys.values)} keys were written{unsure}\n")
        raise
    session.printer.line(f"imported keys: {copy.copied}")
    if keys.skipped:
        session.printer.line(f"skipped keys with a lease: {keys.skipped}")


def run_history(session: Session, words: Words, params: Params) -> None:
    """Print the changes of a key that are not compacted, oldest first."""
    if len(words) != 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, "history takes one key")
    keys = prefix(words[0]) if params["prefix"] else KeyRange(words[0] or b"\0", b"")
    changes = _ChangePrinter(session, has_times=params["times"] or session.streams.columns() > 0)
    for failures in count():
        try:
            _print_changes(session, keys, changes)
            return
        except CallError as error:  # after the loss of a member, another one continues
            if error.status == UNAVAILABLE and failures < _RESUMPTIONS:
                continue
            if changes.revision:
                session.streams.error(f"the changes after revision {changes.revision} are missing\n")
            raise


def _print_changes(session: Session, keys: KeyRange, changes: _ChangePrinter) -> None:
    """Print the changes that follow the printed ones, up to the present revision of the cluster."""
    # This read is linearizable, so a member that lags or has no quorum cannot give a shorter history.
    last = session.range(pb.RangeRequest(key=keys.start, count_only=True)).header.revision
    client = session.client.for_recipes()

    async def following(answers: AsyncIterator[Sequence[mvccpb.Event]]) -> Sequence[mvccpb.Event] | int:
        """Return the next events, none at the end, or the revision at which the history begins."""
        try:
            return await anext(answers, None) or ()
        except CompactedError as error:
            if changes.revision or not 0 < error.compact_revision < MAX_INT64:  # the list would have a gap
                raise
            return error.compact_revision

    answers = replay.changes(client, keys, changes.revision + 1, last)
    while found := session.client.run(following(answers)):
        if isinstance(found, int):
            _print_compacted(session, keys, found, changes)
            answers = replay.changes(client, keys, found + 1, last)
        else:
            changes.show(found)


def _print_compacted(session: Session, keys: KeyRange, revision: int, changes: _ChangePrinter) -> None:
    """Print the versions that a compaction has kept, and say that the older ones are gone."""
    request = pb.RangeRequest(
        key=keys.start,
        range_end=keys.end,
        revision=revision,
        sort_target=pb.RangeRequest.MOD,
        sort_order=pb.RangeRequest.ASCEND,
    )
    kept = session.range(request).kvs
    session.streams.error(
        f"The history is compacted: up to revision {revision}, only the last value of each existing key"
        " is left.\n"
    )
    changes.show([mvccpb.Event(kv=pair) for pair in kept])
    changes.revision = revision


@final
class _ChangePrinter:
    """Prints a line for each change. JSON always has the times."""

    def __init__(self, session: Session, *, has_times: bool) -> None:
        self._session: Final = session
        self._is_json: Final = session.printer.format == "json"
        self._has_times: Final = has_times or self._is_json
        self.revision = 0
        """The revision up to which all changes are printed."""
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
            self.revision = event.kv.mod_revision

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
        for revision in (_revision(params, "rev"), _revision(params, "to_rev"))
    )
    for key in sorted(old.keys() | new.keys()):
        if old.get(key) != new.get(key):
            what = "created" if key not in old else "deleted" if key not in new else "changed"
            session.printer.line(f"{what}\t{quote(key)}")


def _revision(params: Params, name: str) -> int:
    """Return a revision. Members take a negative one for the present, which moves between two pages."""
    revision: int = params[name]
    if revision < 0:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--{name.replace('_', '-')} must not be negative")
    return revision


def _prefix(words: Words) -> bytes:
    return words[0] if words else b""
