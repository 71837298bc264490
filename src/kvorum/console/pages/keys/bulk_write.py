"""Writes one batch of a preview from ``bulk_plan.py``. A call can be repeated safely."""

from base64 import b64decode
from collections.abc import Callable

from kvorum.base.golang import MAX_INT64
from kvorum.client import Delete, DeleteResult, EtcdError, KeyRange, mod_revision
from kvorum.client.keys import intended
from kvorum.console import limits
from kvorum.console.calls import Answer, CallArguments, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.revisions import current_revision
from kvorum.diagnosis.key_changes import WRITES, ChangeWriter, Difference, is_too_large
from kvorum.diagnosis.txn_limits import txn_limits


async def request_limits(call: PageCall) -> Answer:
    """Return the ``max_ops`` and ``max_bytes`` of a transaction, for the other calls of a change."""
    max_ops, max_bytes = await txn_limits(call.client)
    return {"max_ops": max_ops, "max_bytes": max_bytes}


def writer_of(call: PageCall, skip: Callable[[Difference], None]) -> ChangeWriter:
    most = call.number("max_ops", 1, limits.BATCH_OPERATIONS), call.number("max_bytes", 1, limits.BATCH_BYTES)
    return ChangeWriter(call.client, *most, skip, call.flag("restores_expired"))


def base64_in(call: CallArguments, name: str) -> bytes:
    """Return a field in Base64. A missing one is empty."""
    try:
        return b64decode(call.data(name, b""), validate=True)
    except ValueError:
        raise ConsoleError("invalid", f"{name} is not in Base64") from None


async def write_batch(call: PageCall) -> Answer:
    """Write the ``rows`` whose keys are as in the preview.

    The answer has the numbers of keys that were ``written``, and that were ``found`` as they shall be.
    The others are ``skipped``, each with its ``key`` and the reason as its ``kind``. A deletion also has
    ``is_split`` if it took a transaction for every few keys.

    ``spans`` has the ``first`` and ``last`` revision of each transaction. If a deletion had no result, here
    or in an earlier call (``has_doubt``), its revision is unknown, and its span begins after ``revision``.
    """
    skipped: list[Difference] = []
    writer = writer_of(call, skipped.append)
    changes = [change_in(row) for row in call.objects("rows", limits.BATCH_KEYS)]
    deletion: Answer = {}
    try:
        is_deletion = "ranges" in call and bool(changes)
        if not (is_whole := is_deletion and await _delete_at_once(call, writer, len(changes))):
            for batch in writer.batches(changes):
                await writer.write(batch)
        if is_deletion:
            deletion["is_split"] = not is_whole and writer.written > writer.most_operations
        has_doubt = writer.has_doubt or call.flag("has_doubt")
        revisions = writer.revisions + (writer.found_at if has_doubt else [])
        spans = [{"first": one, "last": one} for one in sorted(revisions)]
        if 0 in revisions or (has_doubt and is_deletion):
            last = await current_revision(call.client, changes[0].key)
            spans = [{"first": call.revision("revision") + 1, "last": last}]
    except EtcdError as error:
        if writer.has_doubt or writer.written or writer.found:
            raise ConsoleError("uncertain", error.message) from None
        raise
    found = 0 if writer.has_doubt else writer.found
    return deletion | {
        "written": writer.written + writer.found - found,
        "found": found,
        "spans": spans,
        "skipped": [{"key": change.key, "kind": change.kind} for change in skipped],
    }


def change_in(row: CallArguments) -> Difference:
    """Return the change that a row of a preview describes."""
    lease = row.hex_id("lease", signed=True) if "lease" in row else 0
    wanted = row.choice("kind", WRITES), row.key(), base64_in(row, "value"), lease
    source = row.data("source", b""), row.revision("source_revision", 0)
    return Difference(*wanted, row.revision("revision", 0), 0, *source)


async def _delete_at_once(call: PageCall, writer: ChangeWriter, count: int) -> bool:
    """Delete the ``ranges`` and return True, unless they have a key that is newer than ``revision``."""
    ranges = [KeyRange(one.key(), one.data("end")) for one in call.objects("ranges", limits.BATCH_OPERATIONS)]
    seen = call.number("revision", 1, MAX_INT64 - 1)
    unchanged = [mod_revision(keys) < seen + 1 for keys in ranges]
    try:
        done = await call.client.txn(unchanged, [Delete(intended(keys)) for keys in ranges])
    except EtcdError as error:
        if not is_too_large(error):
            raise
        return False
    if done:
        writer.written = sum(one.deleted for one in done.results if isinstance(one, DeleteResult))
        writer.found = count - writer.written
        if writer.written:
            writer.revisions.append(done.revision)
    return bool(done)
