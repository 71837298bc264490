"""Changes to many keys. Each call is one transaction, with the ``items`` of a batch from ``bulk_plan.py``.

The transaction fails if one of its keys has changed since the preview. So a call can also be repeated safely.
The answer has the number of changed ``keys``, and the ``revision``.
"""

from collections.abc import Callable, Sequence
from typing import Final

from kvorum.base.golang import MAX_INT64
from kvorum.client import (
    Comparison,
    Delete,
    DeleteResult,
    EtcdError,
    Get,
    KeyRange,
    KeyValues,
    Operation,
    Put,
    TxnResult,
    mod_revision,
)
from kvorum.client.keys import intended
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError, console_error
from kvorum.console.clusters import PageCall

_CHANGED: Final = "a key has changed since the preview"


def new_name(call: PageCall) -> Callable[[bytes], bytes]:
    """Return the function that replaces the prefix ``source`` of a key with ``target``."""
    source, target = call.data("source"), call.data("target")
    if source == target:
        raise ConsoleError("invalid", "the new name is the same as the old one")
    if len(target) > limits.NEW_PREFIX_BYTES:
        raise ConsoleError("invalid", f"the new name has more than {limits.NEW_PREFIX_BYTES} bytes")

    def rename(key: bytes) -> bytes:
        if not key.startswith(source):
            raise ConsoleError("invalid", "a key does not begin with the old prefix")
        if key == source and not target:
            raise ConsoleError("invalid", "the new name of a key would be empty")
        return target + key[len(source) :]

    return rename


async def delete_batch(call: PageCall) -> Answer:
    """Delete the ranges from ``key`` to ``end``, unless one has a key that is newer than its ``revision``."""
    ranges = [
        (KeyRange(item.key(), item.data("end")), item.number("revision", 1, MAX_INT64 - 1))
        for item in call.objects("items", limits.BATCH_OPERATIONS)
    ]
    unchanged = [mod_revision(keys) < seen + 1 for keys, seen in ranges]
    written = await _write(call, unchanged, [Delete(intended(keys)) for keys, _ in ranges])
    deleted = sum(result.deleted for result in written.results if isinstance(result, DeleteResult))
    return {"keys": deleted, "revision": written.revision}


async def copy_batch(call: PageCall) -> Answer:
    """Copy each ``key`` with its lease. With ``renames``, the same transaction deletes it.

    The key must still have its ``revision``, and the new name the revision ``replaces``.
    """
    items, rename = call.objects("items", limits.BATCH_OPERATIONS), new_name(call)
    originals = {item.key(): item.revision("revision") for item in items}
    unchanged = [mod_revision(key) == seen for key, seen in originals.items()]
    free = [mod_revision(rename(item.key())) == item.revision("replaces") for item in items]
    try:
        read = await call.client.txn(when=unchanged, then=[Get(key) for key in originals])
    except EtcdError as error:
        raise console_error(error) from None  # it is certain that nothing was written
    found = [kv for result in read.results if isinstance(result, KeyValues) for kv in result]
    if len(found) < len(items):
        raise ConsoleError("conflict", _CHANGED)
    writes: list[Operation] = [Put(rename(kv.key), kv.value, kv.lease) for kv in found]
    if call.flag("renames"):
        writes += [Delete(kv.key) for kv in found]
    return {"keys": len(found), "revision": (await _write(call, unchanged + free, writes)).revision}


async def import_batch(call: PageCall) -> Answer:
    """Set each ``key`` to its ``value``, without a lease. It must still have the revision ``replaces``."""
    items = call.objects("items", limits.BATCH_OPERATIONS)
    unchanged = [mod_revision(item.key()) == item.revision("replaces") for item in items]
    written = await _write(call, unchanged, [Put(item.key(), item.data("value")) for item in items])
    return {"keys": len(items), "revision": written.revision}


async def _write(call: PageCall, unchanged: Sequence[Comparison], writes: Sequence[Operation]) -> TxnResult:
    if not (written := await call.client.txn(when=unchanged, then=writes)):
        raise ConsoleError("conflict", _CHANGED)
    return written
