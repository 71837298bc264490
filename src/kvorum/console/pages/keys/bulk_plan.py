"""Previews of changes to many keys. They only read.

A preview is a stream. A message with ``rows`` is a batch: either the changes of one transaction, or keys that
are left out. It was read at its ``revision``. The page keeps the batches, and sends them to ``bulk_write.py``
one by one. So the console keeps no state, and a compaction after the preview does no harm.

A row has a ``kind`` and a ``key``. If the key exists, the row has its ``revision``, the start of its value
(``before``) and the ``before_size``. The new ``value`` is complete, and in Base64. If both values
begin alike, ``excerpts`` has the part of each in which they first differ.
"""

import asyncio
from base64 import b64encode
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Container, Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from hashlib import blake2b
from itertools import takewhile
from operator import eq
from typing import Final

from kvorum.client import AsyncClient, CompactedError, KeyRange, KeyValue, PermissionDeniedError
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError, decode, encode
from kvorum.console.clusters import PageCall
from kvorum.console.pages.deleted import adjoining, deleted_keys, history
from kvorum.console.pages.keys.bulk_write import base64_in, change_in, writer_of
from kvorum.console.pages.keys.selection import SelectedKeys
from kvorum.console.revisions import current_revision, oldest_revision
from kvorum.diagnosis.key_changes import DELETE, LEASE_GONE, RESET, RESTORE, WRITES, Difference, difference
from kvorum.diagnosis.key_files import FilePosition, ImportChoices, KeyFile, KeyFileError
from kvorum.diagnosis.scan import scan

_EXISTS: Final = "exists"
"""The key has another value, and shall not be overwritten."""
_UNCHANGED: Final = "unchanged"
_CHANGED_SINCE: Final = "changed_since"
"""The key has changed after the change that is undone."""
_LEAD_BYTES: Final = 8
"""What an excerpt shows before the difference. A column has room for about three times as much."""
_SPANS: Final = 100_000
"""Enough for six million renamed keys in a busy store."""
_BAD_POSITION: Final = "position is not that of an earlier piece"
_ADVICE: Final = {
    "encoding": "; choose its encoding above",
    "base64": "; choose the encoding Base64 above only if no text was typed in place of Base64",
    "leased": "; choose above what to do with such keys",
    "partial": "; you can accept a partial file above",
    "empty_values": "; you can accept missing values above",
}

type _Planned = tuple[Difference, KeyValue | None]
"""A change, and the key as it is now."""


async def plan_delete(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the preview for the deletion of the selected keys. A batch has ``ranges`` with just its keys."""
    selection = SelectedKeys(call)
    most_ranges = call.number("max_ops", 1, limits.BATCH_OPERATIONS)
    most = (most_ranges, limits.BATCH_KEYS, limits.BATCH_STORED_BYTES, limits.PLANNED_BYTES)
    used, rows, ranges = [0] * len(most), list[Answer](), list[Answer]()
    async for (start, end), found in selection.slices():
        key_bytes = sum(len(kv.key) for kv in found)
        cost = [1, len(found), key_bytes + sum(len(kv.value) for kv in found), key_bytes]
        used = list(map(int.__add__, used, cost, strict=True))
        if rows and any(map(int.__gt__, used, most, strict=True)):
            yield {"rows": rows, "ranges": ranges, "revision": selection.revision}
            used, rows, ranges = cost, [], []
        rows += [{"kind": DELETE, "key": kv.key} | _before(kv) for kv in found]
        ranges.append({"key": start, "end": end})
    if rows:
        yield {"rows": rows, "ranges": ranges, "revision": selection.revision}


async def plan_copy(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the preview for a copy of the selected keys, with the prefix ``target`` in place of ``source``.

    ``renames`` also deletes the originals. Without ``overwrites``, a key is skipped if its new name exists.
    """
    selection, rename = SelectedKeys(call), _new_name(call)
    renames, overwrites = call.flag("renames"), call.flag("overwrites")
    selection.revision = await current_revision(call.client, selection.ranges[0].start)

    async def changes() -> AsyncIterator[_Planned]:
        async for _, found in selection.slices():
            originals = {rename(kv.key): kv for kv in found}
            copies = [kv._replace(key=key) for key, kv in originals.items()]
            async for change, now in _puts(call.client, copies, selection.revision, overwrites=overwrites):
                if now and overwrites and now.key in selection:
                    raise ConsoleError("invalid", "a selected key would be overwritten; choose another name")
                if renames and (overwrites or not now):
                    old = originals[change.key]
                    kind = RESET if now else RESTORE
                    yield change._replace(kind=kind, source=old.key, source_revision=old.mod_revision), now
                else:
                    yield change, now

    async for batch in _batches(call, changes(), selection.revision):
        yield batch


def _new_name(call: PageCall) -> Callable[[bytes], bytes]:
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


async def plan_import(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the preview for a ``piece`` of a file in Base64. The last one ``is_last``.

    The first message has the ``position`` for the next piece, and the number of ``leased`` keys that are left
    out. Each row has a ``digest`` of its value, with which the page checks keys that several pieces have.
    """
    choices = ImportChoices(
        call.choice("encoding", ("", "text", "base64")),
        call.choice("leased", ("", "skip", "permanent")),
        call.flag("partial"),
        call.flag("empty_values"),
    )
    piece, fields = base64_in(call, "piece"), decode(call.data("position", b"{}"))
    if not isinstance(fields, dict) or not str(fields.get("codec") or "utf-").startswith("utf-"):
        raise ConsoleError("invalid", _BAD_POSITION)
    try:
        position = FilePosition(**fields)
        file = await asyncio.to_thread(KeyFile, piece, choices, position, is_last=call.flag("is_last"))
    except KeyFileError as error:
        raise ConsoleError("invalid", f"{error}{_ADVICE.get(error.choice, '')}") from None
    except AttributeError, ArithmeticError, LookupError, TypeError, ValueError:
        raise ConsoleError("invalid", _BAD_POSITION) from None
    yield {"position": encode(asdict(position)), "leased": file.skipped}
    if wanted := [KeyValue(key, value, 0, 0, 0, 0) for key, value in sorted(file.values.items())]:
        revision = await current_revision(call.client, wanted[0].key)
        changes = _puts(call.client, wanted, revision, overwrites=call.flag("overwrites"))
        async for batch in _batches(call, changes, revision):
            for row in batch["rows"]:
                row["digest"] = blake2b(file.values[row["key"]], digest_size=6).hexdigest()
            yield batch


async def plan_restore(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the preview that restores the keys below ``prefix`` that revisions ``first`` to ``last`` deleted.

    ``selected`` is optional, and narrows the keys. A key gets the value that it had last. Without
    ``selected``, the first message tells of ``adjoining`` deletions.
    """
    client, branch = call.client, call.data("prefix")
    first, last = max(call.revision("first"), 1), call.revision("last")
    oldest, present = await oldest_revision(client, branch), await current_revision(client, branch)
    if first <= oldest and oldest > 1:
        raise ConsoleError("compacted", f"the values before revision {oldest} have been compacted")
    if not first <= last <= present:
        raise ConsoleError("invalid", f"the revisions must ascend, and the store's newest is {present}")
    selection = SelectedKeys(call) if "selected" in call else None
    if selection is None:
        yield {"adjoining": await adjoining(client, branch, first, last, range(oldest + 1, present + 1))}
    by_revision: defaultdict[int, list[bytes]] = defaultdict(list)
    for key, revision in sorted((await deleted_keys(client, branch, first, last)).items()):
        if selection is None or key in selection:
            by_revision[revision].append(key)

    async def changes() -> AsyncIterator[_Planned]:
        for revision, keys in by_revision.items():
            old = _find(client, keys, revision - 1)
            while deleted := await _take(old):
                async for planned in _puts(client, deleted, present, overwrites=call.flag("overwrites")):
                    yield planned

    async for batch in _batches(call, changes(), present):
        yield batch


async def _take(source: AsyncIterator[KeyValue]) -> list[KeyValue]:
    taken, size = [], 0
    async for kv in source:
        taken.append(kv)
        size += len(kv.key) + len(kv.value)
        if len(taken) == limits.PLANNED_KEYS or size > limits.PLANNED_BYTES:
            break
    return taken


async def plan_revert(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the preview that makes the selected keys and branches as they were at ``revision``."""
    ranges = SelectedKeys(call).ranges

    async def read(revision: int) -> AsyncIterator[KeyValue]:
        for keys in ranges:
            async for found in scan(call.client, keys, revision=revision):
                for kv in found:
                    yield kv

    async for batch in _reverted(call, ranges[0].start, call.revision("revision"), read):
        yield batch


async def plan_undo(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the preview that undoes a change. Without ``overwrites``, it skips keys that have changed since.

    The change is the ``rows`` of a batch, or else what the history has for the
    ``selected`` keys. Its transactions are in ``spans``, from ``bulk_write.py``. A span may also have the
    writes of others, so a change that has ``only_deletions`` says that.
    """
    spans = sorted((one.revision("first"), one.revision("last")) for one in call.objects("spans", _SPANS))
    if not spans or not spans[0][0]:
        raise ConsoleError("invalid", "the change has no revisions")

    def is_own(revision: int) -> bool:
        after = bisect_right(spans, revision, key=lambda span: span[0])
        return after > 0 and revision <= spans[after - 1][1]

    old, left, sources = spans[0][0] - 1, {}, dict[bytes, bytes]()
    if "rows" in call:
        for change in map(change_in, call.objects("rows", limits.BATCH_KEYS)):
            left[change.key] = None if change.kind == DELETE else _digest(change.value, change.lease)
            if change.source:
                left[change.source], sources[change.key] = None, change.source
    else:
        left, sources = await _left_in_history(call, spans[0][0], spans[-1][1], is_own)

    def has_changed(key: bytes, now: KeyValue | None) -> bool:
        is_as_left = left[key] == (now and _digest(now.value, now.lease))
        return not (is_as_left and (not now or is_own(now.mod_revision)))

    # Undoing half of a rename would delete the only copy of a value, or bring back one that was deleted.
    paired = sorted({*sources, *sources.values()})
    changed = {key for key in paired if left[key] is not None}
    if paired:
        async for kv in _find(call.client, paired, await current_revision(call.client, paired[0])):
            (changed.add if has_changed(kv.key, kv) else changed.discard)(kv.key)
    changed.update(*(pair for pair in sources.items() if not changed.isdisjoint(pair)))

    def is_spared(key: bytes, now: KeyValue | None) -> bool:
        return not call.flag("overwrites") and (key in changed or has_changed(key, now))

    if keys := sorted(left):
        async for batch in _reverted(call, keys[0], old, partial(_find, call.client, keys), is_spared):
            yield batch


def _digest(value: bytes, lease: int) -> bytes:
    return blake2b(b"%d %b" % (lease, value), digest_size=16).digest()


async def _left_in_history(
    call: PageCall, first: int, last: int, is_own: Callable[[int], bool]
) -> tuple[dict[bytes, bytes | None], dict[bytes, bytes]]:
    """Return the digest with which a change has left each key, or None if it has deleted it.

    The second result has the original of each key that was renamed.
    """
    left: dict[bytes, bytes | None] = {}
    by_revision: defaultdict[int, list[bytes]] = defaultdict(list)
    only_deletions = call.flag("only_deletions")
    for keys in SelectedKeys(call).ranges:
        if last > await current_revision(call.client, keys.start):
            raise ConsoleError("invalid", f"this cluster has no revision {last}")
        async with history(call.client, keys, first, last, only_deletions=only_deletions) as answers:
            async for events in answers:
                for kv in (event.kv for event in events if is_own(event.kv.mod_revision)):
                    left.setdefault(kv.key, _digest(kv.value, kv.lease) if kv.version else None)
                    by_revision[kv.mod_revision].append(kv.key)
    sources: dict[bytes, bytes] = {}
    for written in map(sorted, by_revision.values()):
        put, deleted = [key for key in written if left[key]], [key for key in written if not left[key]]
        # A rename replaces a prefix, so its keys keep their order and what follows the prefix.
        pairs = list(zip(put, deleted, strict=False))
        if len(put) == len(deleted) and len({_prefixes(*pair) for pair in pairs}) == 1:
            sources.update(pairs)
    return left, sources


def _prefixes(first: bytes, second: bytes) -> tuple[bytes, bytes]:
    """Return two keys without the end that they have in common."""
    common = sum(takewhile(bool, map(eq, reversed(first), reversed(second), strict=False)))
    return first[: len(first) - common], second[: len(second) - common]


async def _reverted(
    call: PageCall,
    key: bytes,
    old: int,
    read: Callable[[int], AsyncIterator[KeyValue]],
    is_spared: Callable[[bytes, KeyValue | None], bool] = lambda _key, _now: False,
) -> AsyncIterator[Answer]:
    present, spared = await current_revision(call.client, key), set[bytes]()

    async def changes() -> AsyncIterator[_Planned]:
        async for was, now in _paired(read(old or present), read(present)):
            if change := difference(was, now):
                if is_spared(change.key, now):
                    spared.add(change.key)
                yield change, now

    try:
        async for batch in _batches(call, changes(), present, spared):
            yield batch
    except CompactedError:
        raise ConsoleError("compacted", f"revision {old} has been compacted") from None


async def _paired(
    old: AsyncIterator[KeyValue], present: AsyncIterator[KeyValue]
) -> AsyncIterator[tuple[KeyValue | None, KeyValue | None]]:
    """Yield each key of two sorted streams, as it is in both."""
    was, now = await anext(old, None), await anext(present, None)
    while was or now:
        left = was if was and (not now or was.key <= now.key) else None
        right = now if now and (not was or now.key <= was.key) else None
        yield left, right
        was, now = await anext(old, None) if left else was, await anext(present, None) if right else now


async def _puts(
    client: AsyncClient, wanted: Sequence[KeyValue], revision: int, *, overwrites: bool
) -> AsyncIterator[_Planned]:
    """Yield a change, or the reason for none, for each key of a sorted list."""
    existing = _find(client, [kv.key for kv in wanted], revision)
    following = await anext(existing, None)
    for kv in wanted:
        if now := following if following and following.key == kv.key else None:
            following = await anext(existing, None)
        kind = (
            RESTORE if not now else _UNCHANGED if now.value == kv.value else RESET if overwrites else _EXISTS
        )
        yield Difference(kind, kv.key, kv.value, kv.lease, now.mod_revision if now else 0), now


async def _find(client: AsyncClient, wanted: Sequence[bytes], revision: int) -> AsyncIterator[KeyValue]:
    """Yield the keys of a sorted list that exist.

    The list is halved until its range has few other keys, and the user may read all of it.
    """
    if not wanted:
        return
    keys = KeyRange(wanted[0], wanted[-1] + b"\0" if len(wanted) > 1 else b"")
    count = 1 if len(wanted) == 1 else None
    with suppress(PermissionDeniedError):
        count = count or await client.count(keys, revision=revision)
    if count is None or count > limits.READ_PER_WANTED_KEY * len(wanted):
        for half in (wanted[: len(wanted) // 2], wanted[len(wanted) // 2 :]):
            async for kv in _find(client, half, revision):
                yield kv
    elif count:
        names = set(wanted)
        async for found in scan(client, keys, revision=revision):
            for kv in found:
                if kv.key in names:
                    yield kv


async def _batches(
    call: PageCall, changes: AsyncIterator[_Planned], revision: int, spared: Container[bytes] = ()
) -> AsyncIterator[Answer]:
    """Yield the batches of a preview. As in ``kvorumctl revert``, a key keeps its lease or is left out."""
    writer = writer_of(call, lambda _: None)

    def rows_of(chosen: Iterable[Difference]) -> Answer:
        rows = []
        for change in chosen:
            first, before = gathered[change.key]
            row: Answer = {"kind": change.kind, "key": change.key} | before
            if first.kind != DELETE:
                row["value"] = b64encode(change.value)
            if change.lease:
                row["lease"] = f"{change.lease:x}"
            if change.source:
                row |= {"source": change.source, "source_revision": change.source_revision}
            if change.kind in WRITES and first.lease != change.lease:
                row["is_permanent"] = True
            if change.kind in WRITES and change.request_bytes > writer.most_bytes:
                row["is_large"] = True
            rows.append(row)
        return {"rows": rows, "revision": revision}

    while gathered := await _gather(changes):
        planned = [
            one._replace(kind=_CHANGED_SINCE) if one.key in spared else one for one, _ in gathered.values()
        ]
        living: dict[bytes, Difference] = {}
        for batch in writer.batches(one for one in planned if one.kind in WRITES):
            living |= {one.key: one for one in await writer.with_living_leases(batch)}
        for batch in writer.batches(living.values()):
            yield rows_of(batch)
        if left := [one for one in planned if one.key not in living]:
            yield rows_of(one._replace(kind=LEASE_GONE) if one.kind in WRITES else one for one in left)


async def _gather(changes: AsyncIterator[_Planned]) -> dict[bytes, tuple[Difference, Answer]]:
    """Return the next changes by key. The present values are not kept, because they may be large."""
    gathered, size = {}, 0
    async for change, now in changes:
        gathered[change.key] = change, (_before(now) | _excerpts(now.value, change.value) if now else {})
        size += change.request_bytes
        if len(gathered) == limits.PLANNED_KEYS or size > limits.PLANNED_BYTES:
            break
    return gathered


def _excerpts(old: bytes, new: bytes) -> Answer:
    same = bisect_left(range(1, min(len(old), len(new)) + 1), True, key=lambda end: old[:end] != new[:end])
    if old == new or same <= 2 * _LEAD_BYTES:
        return {}
    start = same - _LEAD_BYTES
    start -= next((back for back in range(4) if old[start - back] & 0xC0 != 0x80), 0)  # a whole character
    return {"excerpts": [value[start : start + limits.PREVIEW_BYTES] for value in (old, new)]}


def _before(kv: KeyValue) -> Answer:
    row = {
        "revision": kv.mod_revision,
        "before": kv.value[: limits.PREVIEW_BYTES],
        "before_size": len(kv.value),
    }
    return row | {"before_lease": f"{kv.lease:x}"} if kv.lease else row
