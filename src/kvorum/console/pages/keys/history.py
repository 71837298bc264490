"""The versions of a key, also from before its deletions, and who has changed it according to the audit logs.

The previous version is read one revision before a change. If the key is missing there, a member of Kvorum
names the revision of the deletion. With etcd, each earlier revision is tried. A watch could find the
deletions, too. But etcd would read its whole history at once, and old releases do not say when a watch has
sent all events.
"""

import time
from contextlib import suppress

from kvorum.base.limits import AUDIT_SEARCH_LINES
from kvorum.client import AsyncClient, CompactedError, EtcdError, Get, KeyValues
from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages.keys.tree import previewed, whole_object
from kvorum.console.pages.members import locate
from kvorum.diagnosis import audit
from kvorum.diagnosis.inspect import NeedsKvorumError, ask
from kvorum.errors import ERR_COMPACTED, ERR_TOO_MANY_OPS
from kvorum.proto.versions_pb2 import LastChangeRequest, LastChangeResponse


async def list_versions(call: PageCall) -> Answer:
    """Return some ``versions`` of ``key`` from ``revision`` back, newest first. 0 is now.

    ``read_at`` is a revision at which a version can be read. Its own revision may be compacted. A deletion is
    a version with ``deleted``. ``next`` is the ``revision`` for older versions. ``compacted`` says that a
    compaction has removed that revision. The answer ends early with the version of the revision ``known``.
    Without that, it ends at the key's creation, unless it has passed a deletion.
    """
    key, revision, known = call.key(), call.revision("revision"), call.revision("known", 0)
    deadline = time.monotonic() + limits.HISTORY_SECONDS
    versions: list[Answer] = []
    searches = known > 0
    try:
        for _ in range(limits.VERSIONS):
            found = await call.client.range(key, revision=revision)
            revision = revision or found.revision
            if found:
                versions.append(previewed(found[0]) | whole_object(found[0].value) | {"read_at": revision})
                revision = found[0].mod_revision - 1
            else:
                searches = True
                revision, exists = await _search(call.client, key, revision)
                if exists:
                    versions.append({"deleted": True, "mod_revision": revision + 1})
            is_complete = revision <= 1 or revision < known or (not searches and found[0].version == 1)
            if is_complete or time.monotonic() > deadline:
                break
    except CompactedError:
        return {"versions": versions, "next": None, "compacted": True}
    return {"versions": versions, "next": revision if revision > 1 else None, "compacted": False}


async def _search(client: AsyncClient, key: bytes, before: int) -> tuple[int, bool]:
    """Try some revisions. Return the newest one that has the key and True, or the oldest one and False."""
    with suppress(NeedsKvorumError):
        request = LastChangeRequest(key=key, revision=before)
        before = (await ask(client, None, "Versions/LastChange", request, LastChangeResponse)).revision
    count = max(min(limits.TRANSACTION_ROWS, limits.SEARCHED_KEY_BYTES // len(key)), 1)
    while revisions := range(before - 1, 0, -1)[:count]:
        try:
            read = await client.txn(then=[Get(key, revision=one, count_only=True) for one in revisions])
        except EtcdError as error:
            if count == 1 or error.message not in (ERR_COMPACTED.message, ERR_TOO_MANY_OPS.message):
                raise
            count //= 2
            continue
        for revision, result in zip(revisions, read.results, strict=True):
            if isinstance(result, KeyValues) and result.total:
                return revision, True
        return revisions[-1], False
    return before, False


async def search_audit(call: PageCall) -> Answer:
    """Return ``lines``, newest first, and ``members``. It needs the role root.

    All fields of the call are optional: ``key``, the flags ``prefix`` and ``deletions``, ``since_ms`` and
    ``limit``. A line has the fields of the file, and the member's name as ``logged_by``. Its keys are
    Unicode text or base64, as in the file. A member has ``name``, ``is_searched`` and ``problem``.
    """
    trail = await audit.search(
        call.client,
        await locate(call),
        call.data("key", b""),
        prefix=call.flag("prefix"),
        only_deletions=call.flag("deletions"),
        since_ms=call.revision("since_ms", 0),
        limit=call.number("limit", 1, AUDIT_SEARCH_LINES) if "limit" in call else 20,
    )
    return {"lines": trail.lines, "members": [member._asdict() for member in trail.members]}
