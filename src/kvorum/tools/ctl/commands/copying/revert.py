"""``revert``: show how the keys with a prefix differ from an earlier revision, and make them as they were.

The old values are written as new changes, so watches see them, and a revert can be reverted.
``revert_plan.py`` compares and writes the keys.
"""

import sys
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import aclosing, contextmanager, nullcontext, suppress
from typing import Final

from kvorum.base.go_json import json_text
from kvorum.base.golang import quote
from kvorum.client import AsyncClient, CompactedError, KeyRange, KeyValue, from_key, prefix
from kvorum.client.results import key_value
from kvorum.config.flags import BOOL, INT, LIST, STRING, Flag
from kvorum.diagnosis import replay, times
from kvorum.diagnosis.inspect import NeedsKvorumError
from kvorum.diagnosis.key_changes import CHANGED, DELETE, KINDS, LEASE_GONE, RESET, RESTORE, TOO_LARGE
from kvorum.errors import ERR_COMPACTED, ERR_FUTURE_REV
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.system.platforms import NOT_ON_WINDOWS
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.cli.typed_time import is_relative, parse_time
from kvorum.tools.ctl.commands.copying.revert_plan import (
    Differences,
    Revert,
    differences,
    temporary_differences,
)
from kvorum.tools.ctl.commands.keys import Params, Words, refuse_empty_prefix
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.response_format import lease_id
from kvorum.tools.ctl.session import Session
lazy from kvorum.features.archive.catalogue import Target
lazy from kvorum.features.archive.errors import ArchiveError
lazy from kvorum.tools.utl.archive import keys_in_archive

_SHOWN_KEY_BYTES: Final = 200
_HEADINGS: Final = {
    RESTORE: "Restore {}, deleted since then:",
    RESET: "Reset {}, changed since then:",
    DELETE: "Delete {}, created since then:",
    LEASE_GONE: "Skip {} whose lease is gone (--restore-expired writes the missing ones without a lease):",
    CHANGED: "Skipped {} that changed after the preview:",
    TOO_LARGE: "Skipped {} too large for a transaction (get --rev and put can copy such keys):",
}

type Say = Callable[[str], None]

REVERT_FLAGS: Final = [
    Flag("to-revision", INT, "0", "revert to this revision"),
    Flag("to-time", STRING, "", "revert to this time, such as '2026-12-29 10:15' or '10 minutes ago'"),
    Flag("archive-url", STRING, "", "read the old keys from this archive, also past a compaction"),
    Flag("archive-identity", LIST, "", "files with age secret keys, for an encrypted archive"),
    Flag("from-key", BOOL, "false", 'revert this key and all after it; with "", all keys'),
    Flag("yes", BOOL, "false", "write the changes without confirmation", short="y"),
    Flag("dry-run", BOOL, "false", "only show what differs"),
    Flag("restore-expired", BOOL, "false", "also restore keys whose lease is gone; they never expire"),
]


def run_revert(session: Session, words: Words, params: Params) -> None:
    """Show what differs, and write the old keys once that is confirmed."""
    _check(words, params)
    keys, kind = (from_key(words[0]), "Keys from") if params["from_key"] else (prefix(words[0]), "Prefix")
    params = {**params, "time_ms": _parsed(params["to_time"]) if params["to_time"] else 0}
    form = session.require_format("simple", "json")
    asks = not params["yes"] and not params["dry_run"] and sys.stdin.isatty()

    def say(line: str) -> None:
        if asks and (form == "json" or not sys.stdout.isatty()):  # a person must see what the question means
            session.streams.error(line + "\n")
        if form == "simple":
            session.printer.line(line)

    with temporary_differences() as planned, temporary_differences() as skipped:
        own_limit = session.settings.max_request_bytes
        revert = Revert(session.client, planned, skipped, own_limit, params["restore_expired"])
        if params["time_ms"] and not params["archive_url"]:
            params["to_revision"] = _revision_at(session, keys, params["to_time"], params["time_ms"])
        old, present = _compare(session, revert, keys, params)
        say(f"{kind} {quote(words[0])} at revision {present}, compared with revision {old}.")
        _show_preview(revert, say)
        try:
            if planned and not params["dry_run"]:
                _confirm(session, len(planned), is_confirmed=params["yes"], asks=asks)
                _write(session, revert, present, say)
        finally:
            if form == "json":
                _print_json(session, revert, old, present)
    if left := skipped.counts[CHANGED] + skipped.counts[TOO_LARGE]:
        raise CtlError(EXIT_ERROR, f"{_keys(left)} could not be reverted")


def _check(words: Words, params: Params) -> None:
    problem = ""
    if len(words) != 1:
        problem = 'revert takes one prefix; "" --from-key means all keys'
    elif params["to_revision"] < 0:
        problem = "--to-revision must be 1 or more"
    elif bool(params["to_revision"]) == bool(params["to_time"]):
        problem = "revert needs either --to-revision or --to-time"
    if problem:
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    if params["yes"] and not params["dry_run"] and not params["from_key"]:  # no user sees the preview first
        refuse_empty_prefix(words[0], "revert")


def _parsed(text: str) -> int:
    try:
        return parse_time(text, time.time_ns() // 1_000_000)
    except ValueError as error:
        raise CtlError(EXIT_BAD_ARGUMENTS, str(error)) from None


def _revision_at(session: Session, keys: KeyRange, text: str, time_ms: int) -> int:
    """Return and show the revision at a time, if the recorded times decide what these keys were then."""

    def warn(text: str) -> None:
        session.streams.error(f"warning: {text}\n")

    client, asking = session.client, session.client.for_recipes()
    endpoints = [one.endpoint for one in client.locate() if one.endpoint]

    async def candidates() -> times.Candidates:
        with suppress(NeedsKvorumError):
            return await times.candidates_at(asking, endpoints, time_ms, warn, is_relative=is_relative(text))
        return times.Candidates(0, 0)

    found = client.run(candidates())
    is_open = found.first < found.last
    if not found.first or (is_open and client.run(_may_have_changed(asking, keys, found.first, found.last))):
        advice = "use --to-revision (history --times shows the known times), or --archive-url"
        named = f"{found}; " if found.last > 1 else ""
        raise CtlError(EXIT_ERROR, f"no member knows the revision at that time; {named}{advice}")
    if is_open:
        warn(f"{found}, but no key with this prefix has changed between them")
    session.streams.error(client.run(times.choice_of(asking, endpoints, time_ms, found.first)) + "\n")
    return found.first


async def _may_have_changed(client: AsyncClient, keys: KeyRange, first: int, last: int) -> bool:
    """Return whether a key has changed between two revisions, or that history is compacted."""
    with suppress(CompactedError):
        async with aclosing(replay.changes(client, keys, first + 1, last)) as changes:
            return any(event.kv.mod_revision <= last for event in await anext(changes, None) or ())
    return True


def _compare(session: Session, revert: Revert, keys: KeyRange, params: Params) -> tuple[int, int]:
    """Plan the changes. Returns the old revision and the present one."""
    progress = ProgressLine("Comparing keys")
    old = params["to_revision"]
    from_cluster = nullcontext((old, revert.read(keys, old, progress)))
    source = _from_archive(session, keys, params) if params["archive_url"] else from_cluster
    try:
        with source as (old, old_keys), progress:
            present = _header(session, keys).revision
            revert.plan(differences(old_keys, revert.read(keys, present, progress)))
    except CallError as error:
        if error.message == ERR_COMPACTED.message and params["archive_url"]:
            error.message = "the cluster was compacted during the comparison; run the command again"
        elif error.message == ERR_COMPACTED.message:
            advice = "if the cluster has an archive, add --archive-url"
            error.message = f"revision {params['to_revision']} has been compacted; {advice}"
        elif error.message == ERR_FUTURE_REV.message:
            now = _header(session, keys).revision
            error.message = f"revision {params['to_revision']} is in the future: the cluster is at {now}"
        raise
    return old, present


def _header(session: Session, keys: KeyRange) -> pb.ResponseHeader:
    return session.range(pb.RangeRequest(key=keys.start, count_only=True)).header


@contextmanager
def _from_archive(
    session: Session, keys: KeyRange, params: Params
) -> Iterator[tuple[int, Iterator[KeyValue]]]:
    """Yield the old revision and its keys."""
    if sys.platform != "win32":
        try:
            with keys_in_archive(
                params["archive_url"],
                keys.start,
                keys.end,
                Target(params["to_revision"], params["time_ms"]),
                _header(session, keys).cluster_id,
                params["archive_identity"],
            ) as past:
                yield past.revision, map(key_value, past.keys)
        except ArchiveError as error:
            raise CtlError(EXIT_ERROR, str(error)) from None
    else:
        raise CtlError(EXIT_ERROR, f"--archive-url works on a member's files: {NOT_ON_WINDOWS}")


def _show_preview(revert: Revert, say: Say) -> None:
    _show(revert.planned, say, *KINDS)
    _show(revert.skipped, say, LEASE_GONE)
    if leased := revert.planned.leased:
        say(f"Warning: this changes {_keys(leased)} with an active lease. A client may use them as locks.")
    if permanent := revert.writer.made_permanent:
        say(f"Warning: this writes {_keys(permanent)} without the lease. They never expire.")
    if not revert.planned:
        say("Nothing to revert.")


def _show(changes: Differences, say: Say, *kinds: str) -> None:
    """Show the number and the first keys of each kind."""
    for kind in filter(changes.counts.get, kinds):
        say(_HEADINGS[kind].format(_keys(changes.counts[kind])))
        for change in changes.samples[kind]:
            rest = "..." if len(change.key) > _SHOWN_KEY_BYTES else ""
            lease = change.lease or change.seen_lease
            note = f" (lease {lease_id(lease)})" if lease else ""
            say(f"  {quote(change.key[:_SHOWN_KEY_BYTES])}{rest}{note}")
        if more := changes.counts[kind] - len(changes.samples[kind]):
            say(f"  and {more} more (-w json lists all)")


def _confirm(session: Session, count: int, *, is_confirmed: bool, asks: bool) -> None:
    """Return if the changes shall be written. Raises CtlError, so that a script notices a missing --yes."""
    session.streams.flush()
    if is_confirmed:
        return
    if not asks:
        raise CtlError(EXIT_ERROR, f"this was only a preview; add --yes to revert {_keys(count)}")
    session.streams.error(f"Revert {_keys(count)}? [y/N] ")
    sys.stderr.flush()
    if session.streams.read_line().strip().lower() not in (b"y", b"yes"):
        raise CtlError(EXIT_ERROR, "not confirmed; no key was changed")


def _write(session: Session, revert: Revert, present: int, say: Say) -> None:
    total, gone = len(revert.planned), revert.skipped.counts[LEASE_GONE]
    try:
        with ProgressLine("Reverting keys", total) as progress:
            revert.write(progress)
    except CtlError, KeyboardInterrupt:
        done = f"at least {revert.reverted} of {_keys(total)} were reverted"
        session.streams.error(f"{done}; run the command again for the rest\n")
        raise
    finally:
        _show(revert.skipped, say, CHANGED, TOO_LARGE)
    if ended := revert.skipped.counts[LEASE_GONE] - gone:
        say(f"Skipped {_keys(ended)} whose lease expired or was revoked after the preview.")
    say(f"Reverted {revert.reverted} of {_keys(total)}. To undo this, revert to revision {present}.")


def _print_json(session: Session, revert: Revert, old: int, present: int) -> None:
    """Print one object with all keys, in Base64 as in the JSON of other commands."""
    out = session.streams.out
    counts = {kind: revert.planned.counts[kind] + revert.skipped.counts[kind] for kind in KINDS}
    summary = {"revision": present, "to_revision": old, "reverted": revert.reverted, "counts": counts}
    out(json_text(summary).removesuffix("}").encode())
    for name, field, changes in (
        (b"changes", b"action", revert.planned),
        (b"skipped", b"reason", revert.skipped),
    ):
        out(b',"%s":[' % name)
        for number, change in enumerate(changes):
            comma = b"," if number else b""
            out(b'%s{"key":"%s","%s":"%s"}' % (comma, b64encode(change.key), field, change.kind.encode()))
        out(b"]")
    out(b"}\n")


def _keys(count: int) -> str:
    return "1 key" if count == 1 else f"{count} keys"
