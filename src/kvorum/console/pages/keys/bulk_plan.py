"""Previews of changes to many keys. They only read.

A preview is a stream. Each message has further ``batches``, and ``groups`` of keys with counts and samples,
which the page adds up. A batch has the ``items`` of one transaction. The page keeps the batches, and sends
them to ``bulk_write.py`` one by one. So the console keeps no state, and a compaction does no harm.
"""

import asyncio
from base64 import b64decode
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final

from kvorum.client import AsyncClient, KeyRange, KeyValue, PermissionDeniedError
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.keys.bulk_write import new_name
from kvorum.console.pages.keys.selection import SelectedKeys
from kvorum.console.txn_limits import HEADER_BYTES, OPERATION_BYTES, txn_limits
from kvorum.diagnosis.key_files import ImportChoices, KeyFile, KeyFileError
from kvorum.diagnosis.scan import scan

_ADVICE: Final = {
    "encoding": "; choose its encoding above",
    "leased": "; choose above what to do with such keys",
    "partial": "; you can accept a partial file above",
    "empty_values": "; you can accept missing values above",
}


async def request_limits(call: PageCall) -> Answer:
    """Return the ``max_ops`` and ``max_bytes`` of a transaction."""
    max_ops, max_bytes = await txn_limits(call.client)
    return {"max_ops": max_ops, "max_bytes": max_bytes}


@final
class _Cost(NamedTuple):
    """What an item or a batch needs of a transaction."""

    operations: int = 0
    request_bytes: int = 0
    keys: int = 0
    stored_bytes: int = 0


@final
class _Plan:
    """Puts items into batches that a member accepts, and counts keys for the next message."""

    def __init__(self, call: PageCall) -> None:
        self._most: Final = _Cost(
            call.number("max_ops", 1, limits.BATCH_OPERATIONS),
            call.number("max_bytes", 1, limits.BATCH_BYTES) - HEADER_BYTES,
            limits.BATCH_KEYS,
            limits.BATCH_STORED_BYTES,
        )
        self._used = _Cost()
        self._batches: list[Answer] = []
        self._groups: dict[str, Answer] = {}

    def add(self, item: Answer, cost: _Cost, first: bytes, last: bytes) -> None:
        """Add an item that changes the keys from ``first`` to ``last``."""
        self._used = _Cost(*map(int.__add__, self._used, cost))
        if not self._batches or any(map(int.__gt__, self._used, self._most)):
            self._used = cost
            self._batches.append({"items": [], "first": first})
        if cost.request_bytes > self._most.request_bytes:
            self.count("too_large", first, cost.request_bytes)
        self._batches[-1]["items"].append(item)
        self._batches[-1] |= {"last": last, "keys": self._used.keys}

    def count(self, name: str, key: bytes, size: int) -> None:
        """Add a key to a group."""
        group = self._groups.setdefault(name, {"keys": 0, "bytes": 0, "samples": []})
        group["keys"] += 1
        group["bytes"] += size
        if len(group["samples"]) < limits.SAMPLE_KEYS:
            group["samples"].append(key)

    def message(self, *, is_last: bool = False) -> Answer:
        """Return the full batches and the counts since the previous message."""
        full = len(self._batches) if is_last else -1
        message = {"batches": self._batches[:full], "groups": self._groups}
        self._batches, self._groups = self._batches[full:], {}
        return message


async def plan_delete(call: PageCall) -> AsyncGenerator[Answer, None]:
    """Yield the preview for the deletion of the selected keys."""
    selection, plan = SelectedKeys(call), _Plan(call)
    async for (start, end), found in selection.slices():
        for kv in found:
            plan.count("deleted", kv.key, _size(kv))
            if kv.lease:
                plan.count("leased", kv.key, _size(kv))
        cost = _Cost(1, 2 * len(start + end) + OPERATION_BYTES, len(found), sum(map(_size, found)))
        plan.add({"key": start, "end": end, "revision": found.revision}, cost, found[0].key, found[-1].key)
        yield plan.message()
    yield plan.message(is_last=True)


async def plan_copy(call: PageCall) -> AsyncGenerator[Answer, None]:
    """Yield the preview for a copy of the selected keys, with the prefix ``target`` in place of ``source``.

    ``renames`` also deletes the originals. Without ``overwrites``, a key is skipped if its new name exists.
    """
    selection, plan, rename = SelectedKeys(call), _Plan(call), new_name(call)
    renames, overwrites = call.flag("renames"), call.flag("overwrites")
    async for _, found in selection.slices():
        copies = [kv._replace(key=rename(kv.key)) for kv in found]
        existing = await _find_existing(call.client, copies, found.revision)
        for kv, copy in zip(found, copies, strict=True):
            old = existing.get(copy.key)
            if old and overwrites and copy.key in selection:
                raise ConsoleError("invalid", "a selected key would be overwritten; choose another new name")
            if not _count_put(plan, copy, old, overwrites=overwrites):
                continue
            if kv.lease:
                plan.count("keeps_lease", copy.key, _size(copy))
            size = _put_bytes(copy) + (1 + renames) * len(kv.key) + OPERATION_BYTES
            item = {"key": kv.key, "revision": kv.mod_revision, "replaces": old.revision if old else 0}
            plan.add(item, _Cost(2, size, 1), kv.key, kv.key)
        yield plan.message()
    yield plan.message(is_last=True)


async def read_import(call: PageCall) -> AsyncGenerator[Answer, None]:
    """Yield the ``items`` of a ``file`` in Base64, in parts for ``plan_import``, if it has no mistake."""
    choices = ImportChoices(
        call.choice("encoding", ("", "text", "base64")),
        call.choice("leased", ("", "skip", "permanent")),
        call.flag("partial"),
        call.flag("empty_values"),
    )
    try:
        file = await asyncio.to_thread(KeyFile, b64decode(call.data("file"), validate=True), choices)
    except KeyFileError as error:
        raise ConsoleError("invalid", f"{error}{_ADVICE.get(error.choice, '')}") from None
    except ValueError:
        raise ConsoleError("invalid", "file is not in Base64") from None
    items: list[Answer] = []
    size = 0
    for key in sorted(file.values):
        added = len(key) + len(file.values[key])
        if len(items) == limits.IMPORTED_KEYS or size + added > limits.IMPORTED_BYTES:
            yield {"items": items, "skipped": file.skipped}
            items, size = [], 0
        items.append({"key": key, "value": file.values[key]})
        size += added
    yield {"items": items, "skipped": file.skipped}


async def plan_import(call: PageCall) -> AsyncGenerator[Answer, None]:
    """Yield the preview for a part of a file: ``items`` with ``key`` and ``value``. Batches lack values."""
    plan, overwrites = _Plan(call), call.flag("overwrites")
    values = {item.key(): item.data("value") for item in call.objects("items", limits.IMPORTED_KEYS)}
    wanted = [KeyValue(key, values[key], 0, 0, 0, 0) for key in sorted(values)]
    existing = await _find_existing(call.client, wanted, 0) if wanted else {}
    for kv in wanted:
        if (old := existing.get(kv.key)) and old.has_same_value:
            plan.count("unchanged", kv.key, _size(kv))
        elif _count_put(plan, kv, old, overwrites=overwrites):
            item = {"key": kv.key, "replaces": old.revision if old else 0}
            plan.add(item, _Cost(1, _put_bytes(kv), 1), kv.key, kv.key)
    yield plan.message(is_last=True)


@final
class _Existing(NamedTuple):
    """A key that a put would replace. Its value is not kept, because it may be large."""

    revision: int
    lease: int
    has_same_value: bool


async def _find_existing(
    client: AsyncClient, wanted: Sequence[KeyValue], revision: int
) -> dict[bytes, _Existing]:
    """Return the keys of a sorted list that exist.

    The list is halved until its range has few other keys, and the user may read all of it.
    """
    keys = KeyRange(wanted[0].key, wanted[-1].key + b"\0" if len(wanted) > 1 else b"")
    is_dense = len(wanted) == 1
    with suppress(PermissionDeniedError):
        is_dense = is_dense or await client.count(
            keys, revision=revision
        ) <= limits.READ_PER_WANTED_KEY * len(wanted)
    if not is_dense:
        lower = await _find_existing(client, wanted[: len(wanted) // 2], revision)
        return lower | await _find_existing(client, wanted[len(wanted) // 2 :], revision)
    values = {kv.key: kv.value for kv in wanted}
    return {
        kv.key: _Existing(kv.mod_revision, kv.lease, kv.value == values[kv.key])
        async for found in scan(client, keys, revision=revision)
        for kv in found
        if kv.key in values
    }


def _count_put(plan: _Plan, kv: KeyValue, old: _Existing | None, *, overwrites: bool) -> bool:
    """Add a put to its groups. Returns whether it shall be made."""
    plan.count("created" if not old else "overwritten" if overwrites else "skipped", kv.key, _size(kv))
    if old and overwrites and old.lease not in (0, kv.lease):
        plan.count("loses_lease", kv.key, _size(kv))
    return overwrites or not old


def _size(kv: KeyValue) -> int:
    return len(kv.key) + len(kv.value)


def _put_bytes(kv: KeyValue) -> int:
    return len(kv.key) + _size(kv) + OPERATION_BYTES
