"""Calls about keys: the branches of the tree, values, and writes.

Each write compares the key's revision, so it never replaces a value that the page has not shown.
"""

from importlib.util import find_spec

from kvorum.client import Delete, KeyValue, Operation, Put, mod_revision, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.logins import readable_ranges
from kvorum.console.revisions import current_revision, oldest_revision
from kvorum.diagnosis.listing import Level
lazy from kvorum.console.pages.keys import yaml_text


async def list_branch(call: PageCall) -> Answer:
    """Return the first rows of the branch ``prefix``, from the key ``start`` on.

    A row is a key, or a branch with the ``count`` of its keys at a ``revision``. ``next`` is the ``start`` of
    the next listing. The rows include at least all changes up to the listing's ``revision``. A call with a
    ``revision`` lists the branch as it was then. With ``looks_ahead``, a branch among few others has
    ``has_one_child`` if all its keys are in one further branch.
    """
    level = Level(call.client, call.data("prefix"), call.data("separator"), call.revision("revision", 0))
    listing = await level.page(prefix(level.branch), call.data("start", b""))
    branches = [row for row in listing.rows if row.keys]
    looks_ahead = call.flag("looks_ahead") and len(listing.rows) > 1 and len(branches) <= limits.FEW_BRANCHES
    rows: list[Answer] = []
    for row in listing.rows:
        counted: Answer = {"count": row.keys, "revision": row.revision} if row.keys else {}
        rows.append({"key": row.key, **counted})
        if looks_ahead and row.keys and await level.has_one_child(row):
            rows[-1]["has_one_child"] = True
    return {"rows": rows, "next": listing.next, "revision": listing.revision}


async def revision_span(call: PageCall) -> Answer:
    """Return the ``oldest`` and the ``newest`` revision at which ``key`` can be read."""
    key = call.key()
    return {
        "oldest": await oldest_revision(call.client, key),
        "newest": await current_revision(call.client, key),
    }


async def readable(call: PageCall) -> Answer:
    return {"ranges": await readable_ranges(call.user)}


async def get(call: PageCall) -> Answer:
    """Return ``key`` with its value as of ``revision``, or None if it did not exist. 0 is now."""
    kv = await call.client.get(call.key(), revision=call.revision("revision", 0))
    return {"kv": None if kv is None else _described(kv) | {"value": kv.value}}


def _described(kv: KeyValue) -> Answer:
    return {
        "mod_revision": kv.mod_revision,
        "create_revision": kv.create_revision,
        "version": kv.version,
        "lease": f"{kv.lease:016x}" if kv.lease else None,
        "size": len(kv.value),
    }


def previewed(kv: KeyValue) -> Answer:
    """Return a key-value for a list, with only the beginning of its value."""
    return _described(kv) | {"preview": kv.value[: limits.PREVIEW_BYTES]}


def whole_object(value: bytes) -> Answer:
    """Return the field ``object`` for a value that may be a Kubernetes object. The page decodes it."""
    is_object = value.startswith(b"k8s\0") or b'"apiVersion"' in value[: limits.PREVIEW_BYTES]
    return {"object": value} if is_object and len(value) <= limits.OBJECT_BYTES else {}


async def check_yaml(call: PageCall) -> Answer:
    """Check ``text``, and ``indent`` it on request. ``yaml_text.check`` describes the answer."""
    if find_spec("yaml") is None:
        return {"unchecked": "package"}
    return yaml_text.check(call.text("text"), indents=call.flag("indent"))


async def put(call: PageCall) -> Answer:
    """Set ``key`` to ``value`` if it still has ``mod_revision``, which is 0 for a new key. Keep its lease."""
    key, seen = call.key(), call.revision("mod_revision")
    return await _write_if_unchanged(call, key, seen, Put(key, call.data("value"), keep_lease=seen > 0))


async def delete(call: PageCall) -> Answer:
    """Delete ``key`` if it still has ``mod_revision``."""
    key = call.key()
    return await _write_if_unchanged(call, key, call.revision("mod_revision"), Delete(key))


async def _write_if_unchanged(call: PageCall, key: bytes, seen: int, write: Operation) -> Answer:
    written = await call.client.txn(when=[mod_revision(key) == seen], then=[write])
    if not written:
        raise ConsoleError("conflict", "the key has changed" if seen else "the key exists")
    return {"revision": written.revision}
