"""The deleted keys that are still in the history, newest first.

Members send their history only forwards, and its cost grows with its age. So a call reads a recent period
first, and then longer ones before it.

Each message has ``oldest``, the revision at which the history begins, and ``next``, the ``until`` with which
another call continues. The list is complete when ``next`` is not above ``oldest``. A message may have a
``deletion``: its ``revision``, the ``count`` of its keys, and ``rows`` for the first of them.
"""

import asyncio
import time
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from itertools import chain
from typing import Final, NamedTuple, final

from kvorum.client import AsyncClient, CompactedError, EtcdError, KeyRange, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.revisions import current_revision, oldest_revision
from kvorum.diagnosis import replay
from kvorum.errors import RESOURCE_EXHAUSTED
from kvorum.proto import kv_pb2

_READERS: Final = asyncio.Semaphore(limits.HISTORY_READERS)
_GAP_REVISIONS: Final = 50
"""What other clients may write between two parts of a deletion."""


@final
class _Deletion(NamedTuple):
    revision: int
    total: int
    first_keys: list[bytes]


async def list_deleted(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the deletions below ``prefix``, from the revision ``until`` backwards. 0 is now."""
    client, branch = call.client, call.data("prefix")
    oldest, newest = await oldest_revision(client, branch), await current_revision(client, branch)
    until = min(call.revision("until", 0) or newest, newest)
    deadline = time.monotonic() + limits.DELETED_SECONDS
    listed: list[_Deletion] = []

    def position() -> Answer:
        return {"oldest": oldest, "next": until}

    yield position()
    while until > oldest and time.monotonic() < deadline:
        length = min(limits.FIRST_PERIOD + 3 * (newest - until), limits.LONGEST_PERIOD)
        before = max(until - length, oldest)
        try:
            for deletion in await _read_period(client, branch, before + 1, until):
                described = await _described(client, deletion)
                until = deletion.revision - 1
                yield position() | {"deletion": described}
                listed.append(deletion)
                if _fills_a_page(listed):
                    return
            until = before
        except CompactedError:
            oldest = await oldest_revision(client, branch)
        yield position()


async def _read_period(client: AsyncClient, branch: bytes, first: int, last: int) -> list[_Deletion]:
    """Return the newest deletions from ``first`` to ``last``: all of them, or enough to fill a page."""
    found: list[_Deletion] = []
    async with history(client, prefix(branch), first, last) as answers:
        async for events in answers:
            older, found = found, []
            for deletion in chain(_newest_first(events, last), older):
                found.append(deletion)
                if _fills_a_page(found):
                    break
    return found


@asynccontextmanager
async def history(
    client: AsyncClient, keys: KeyRange, first: int, last: int, *, only_deletions: bool = True
) -> AsyncIterator[AsyncIterator[Sequence[kv_pb2.Event]]]:
    """Give the events from ``first`` to ``last`` or further, within the console's limits."""
    patient = client.with_timeout(2 * limits.PERIOD_SECONDS)  # the limit of the period comes first
    answers = replay.changes(
        patient, keys, first, last, only_deletions=only_deletions, max_bytes=limits.DELETION_BYTES
    )
    try:
        async with _READERS, asyncio.timeout(limits.PERIOD_SECONDS), aclosing(answers):
            yield answers
    except EtcdError as error:
        if error.code != RESOURCE_EXHAUSTED:
            raise
        raise ConsoleError("long_history", f"the changes since revision {first} are too large") from None
    except TimeoutError:
        raise ConsoleError("long_history", f"the history since revision {first} takes too long") from None


async def deleted_keys(client: AsyncClient, branch: bytes, first: int, last: int) -> dict[bytes, int]:
    """Return the keys that the revisions ``first`` to ``last`` have deleted, each with the last of these."""
    found: dict[bytes, int] = {}
    async with history(client, prefix(branch), first, last) as answers:
        async for events in answers:
            found |= {event.kv.key: _revision_of(event) for event in events if _revision_of(event) <= last}
    return found


async def adjoining(client: AsyncClient, branch: bytes, first: int, last: int, span: range) -> Answer | None:
    """Return the ``count`` of keys that were deleted just before ``first`` or after ``last``, if any.

    They may be further parts of one deletion, which then lasts from the answer's ``first`` to its ``last``.
    ``span`` has the revisions of the history.
    """
    start, end = max(first - limits.FIRST_PERIOD, span[0]), min(last + limits.FIRST_PERIOD, span[-1])
    counts: Counter[int] = Counter()
    with suppress(ConsoleError, CompactedError):  # the keys that were asked for can be restored anyway
        for side in ((start, first - 1), (last + 1, end)):
            counts.update((await deleted_keys(client, branch, *side)).values())
    count = 0
    for revision in sorted(counts, key=lambda one: abs(one - first)):
        if first - _GAP_REVISIONS <= revision <= last + _GAP_REVISIONS:
            first, last, count = min(first, revision), max(last, revision), count + counts[revision]
    return {"first": first, "last": last, "count": count} if count else None


def _newest_first(events: Sequence[kv_pb2.Event], last: int) -> Iterator[_Deletion]:
    """Group the events up to ``last`` by revision, without visiting each of them."""
    end = bisect_right(events, last, key=_revision_of)
    while end:
        revision = _revision_of(events[end - 1])
        start = bisect_left(events, revision, hi=end, key=_revision_of)
        keys: list[bytes] = []
        for event in events[start : min(end, start + limits.KEYS_PER_DELETION)]:
            if sum(map(len, keys)) < limits.PAGE_BYTES:
                keys.append(event.kv.key)
        yield _Deletion(revision, end - start, keys)
        end = start


def _revision_of(event: kv_pb2.Event) -> int:
    return event.kv.mod_revision


def _fills_a_page(deletions: Sequence[_Deletion]) -> bool:
    sizes = [len(key) for deletion in deletions for key in deletion.first_keys]
    return len(sizes) >= limits.DELETED_ROWS or sum(sizes) >= limits.PAGE_BYTES


async def _described(client: AsyncClient, deletion: _Deletion) -> Answer:
    """Return a deletion with the last values. A key that the same transaction created has no ``size``."""
    rows: list[Answer] = []
    for key in deletion.first_keys:
        rows.append({"key": key, "exists": await client.count(key) > 0})
        if last := await client.get(key, revision=deletion.revision - 1):
            rows[-1] |= {"size": len(last.value), "preview": last.value[: limits.PREVIEW_BYTES]}
    return {"revision": deletion.revision, "count": deletion.total, "rows": rows}
