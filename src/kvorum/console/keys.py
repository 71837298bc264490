"""Calls about keys: the branches of the tree, values, and writes.

Each write compares the key's revision, so it never replaces a value that the page has not shown.
"""

import time
from os.path import commonprefix

from kvorum.base.key_range import prefix_end
from kvorum.client import (
    AsyncClient,
    Delete,
    EtcdError,
    KeyRange,
    KeyValue,
    KeyValues,
    Operation,
    Put,
    mod_revision,
    prefix,
)
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.logins import readable_ranges
from kvorum.console.revisions import current_revision, oldest_revision
from kvorum.errors import RESOURCE_EXHAUSTED


async def list_branch(call: PageCall) -> Answer:
    """Return the first rows of the branch ``prefix``, from the key ``start`` on.

    A row is a key, or a branch with the ``count`` of its keys at a ``revision``. ``next`` is the ``start`` of
    the next listing. The rows include at least all changes up to the listing's ``revision``. A call with a
    ``revision`` lists the branch as it was then.
    """
    branch, separator = call.data("prefix"), call.data("separator")
    keys, as_of = prefix(branch), call.revision("revision", 0)
    start = max(keys.start, call.data("start", b""))
    deadline = time.monotonic() + limits.PAGE_SECONDS
    rows: list[Answer] = []
    size = revision = 0
    while True:
        end, limit = _next_read(rows, start, branch)
        page = await _read_keys(call.client, KeyRange(start, end), limit, as_of)
        if (
            not revision and start != keys.start
        ):  # the page has rows, and each further call repeats this count
            deadline = time.monotonic() + limits.PAGE_SECONDS
        revision = revision or page.revision
        found = _rows(page, len(branch), separator)
        for row in found:
            if row is found[-1] and "count" in row and page.more:  # the branch may continue after the page
                counted = await _read_keys(call.client, prefix(row["key"]), 1, as_of)
                if counted.total:  # otherwise the page removes the row when it gets the deletions
                    row |= {"count": counted.total, "revision": counted.revision}
            rows.append(row)
            size += len(row["key"])
            if len(rows) == limits.ROWS or size >= limits.PAGE_BYTES:
                break
        is_complete = not found or (rows[-1] is found[-1] and not page.more)
        after = _after(rows[-1]) if not is_complete else None if end == keys.end else end
        if (
            after is None
            or len(rows) == limits.ROWS
            or size >= limits.PAGE_BYTES
            or time.monotonic() > deadline
        ):
            return {"rows": rows, "next": after, "revision": revision}
        start = after


def _next_read(rows: list[Answer], start: bytes, branch: bytes) -> tuple[bytes, int]:
    """Return the end and the limit of the read that follows some rows.

    etcd counts the whole range for each read, and each large branch needs a read. So the range after such
    a branch has only the keys that begin like the last two rows. After these keys, it widens by single bytes.
    """
    end = prefix(branch).end
    if not rows:
        return end, limits.ROWS
    if rows[-1].get("count", 1) < limits.SMALL_BRANCH_KEYS:
        return end, limits.MANY_KEYS_PER_READ
    shared: bytes = commonprefix([row["key"] for row in rows[-2:]])  # noqa: RUF071 (keys, not paths)
    wider = (shared[: max(len(shared) - cut, len(branch))] for cut in range(limits.WIDENINGS + 1))
    return prefix(next(filter(start.startswith, wider), branch)).end, limits.KEYS_AFTER_LARGE_BRANCH


async def _read_keys(client: AsyncClient, keys: KeyRange, limit: int, revision: int) -> KeyValues:
    try:
        return await client.range(keys, limit=limit, revision=revision, keys_only=True)
    except EtcdError as error:
        if error.code != RESOURCE_EXHAUSTED or limit <= limits.LONG_KEYS_PER_READ:
            raise
    return await client.range(keys, limit=limits.LONG_KEYS_PER_READ, revision=revision, keys_only=True)


def _rows(page: KeyValues, depth: int, separator: bytes) -> list[Answer]:
    """Group keys into branches. A branch ends with the first separator after ``depth`` bytes."""
    rows: list[Answer] = []
    for kv in page:
        at = kv.key.find(separator, depth) if separator else -1
        if at < 0:
            rows.append({"key": kv.key})
            continue
        branch = kv.key[: at + len(separator)]
        if not rows or rows[-1]["key"] != branch:
            rows.append({"key": branch, "count": 0, "revision": page.revision})
        rows[-1]["count"] += 1
    return rows


def _after(row: Answer) -> bytes | None:
    """Return the first key after a row, or None if no key can follow."""
    key: bytes = row["key"]
    return prefix_end(key) if "count" in row else key + b"\0"


async def revision_span(call: PageCall) -> Answer:
    """Return the ``oldest`` and the ``newest`` revision at which ``key`` can be read."""
    key = call.key()
    return {
        "oldest": await oldest_revision(call.client, key),
        "newest": await current_revision(call.client, key),
    }


async def readable(call: PageCall) -> Answer:
    """Return the ranges that the user may read."""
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


async def put(call: PageCall) -> Answer:
    """Set ``key`` to ``value`` if it still has ``mod_revision``, which is 0 for a new key. Keep its lease."""
    key, seen = call.key(), call.revision("mod_revision")
    return await _write_if_unchanged(
        call.client, key, seen, Put(key, call.data("value"), keep_lease=seen > 0)
    )


async def delete(call: PageCall) -> Answer:
    """Delete ``key`` if it still has ``mod_revision``."""
    key = call.key()
    return await _write_if_unchanged(call.client, key, call.revision("mod_revision"), Delete(key))


async def _write_if_unchanged(client: AsyncClient, key: bytes, seen: int, write: Operation) -> Answer:
    written = await client.txn(when=[mod_revision(key) == seen], then=[write])
    if not written:
        raise ConsoleError("conflict", "the key has changed" if seen else "the key exists")
    return {"revision": written.revision}
