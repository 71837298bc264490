"""Finds out what became of a write whose response was lost.

A write compares the key's revision, so it can only be the first change after that revision. The same change
by another client is indistinguishable from it, but leaves the same key.
"""

from kvorum.client import AsyncClient, CompactedError, KeyValue
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall


async def find(call: PageCall) -> Answer:
    """Return the ``outcome`` of the call ``put`` with these fields, or of ``delete`` if they lack ``value``.

    It is ``open`` while the key is unchanged, because the write may still be on its way. The others are
    ``written``, ``overwritten`` after a further change, ``conflict``, and ``unknown`` if the key has changed
    but its history cannot tell how.
    """
    key, seen = call.key(), call.revision("mod_revision")
    value = call.data("value") if "value" in call else None
    found = await call.client.range(key)
    now = found[0] if found else None
    if (now.mod_revision if now else 0) == seen:
        return {"outcome": "open"}
    if not seen:
        # An earlier version says nothing, because the key may be older than the write.
        is_written = now is not None and (now.version, now.value, now.lease) == (1, value, 0)
        return {"outcome": "written" if is_written else "unknown"}
    revision = await _first_change(call.client, key, seen, found.revision)
    try:
        before, after = [await call.client.get(key, revision=one) for one in (revision - 1, revision)]
    except CompactedError:
        return {"outcome": "written" if _value(now) == value else "unknown"}
    if _value(after) != value or before is None or (after is not None and after.lease != before.lease):
        return {"outcome": "conflict"}
    return {"outcome": "written" if after == now else "overwritten"}


def _value(kv: KeyValue | None) -> bytes | None:
    return None if kv is None else kv.value


async def _first_change(client: AsyncClient, key: bytes, seen: int, changed: int) -> int:
    """Bisect for the first readable revision at which the key is not that of the revision ``seen``."""
    unchanged = seen
    while changed - unchanged > 1:
        middle = (unchanged + changed) // 2
        try:
            found = await client.range(key, revision=middle, keys_only=True)
            is_changed = not found or found[0].mod_revision != seen
        except CompactedError:
            is_changed = False
        unchanged, changed = (unchanged, middle) if is_changed else (middle, changed)
    return changed
