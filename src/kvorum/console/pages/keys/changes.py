"""The stream of changes that keeps a page up to date.

Each message is one line of JSON:

    {"since": 7}           a watch has begun. The page reads again what it has read before revision 7
    {"changes": [...]}     keys that were created, changed or deleted; empty after a quiet time
    {"busy": true}         there are too many changes. Another watch begins after a pause
    {"error": ...}         the last message; the page opens a new stream
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Sequence

from kvorum.client import AsyncWatch, EtcdError, Event, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.errors import RESOURCE_EXHAUSTED
from kvorum.runtime.backoff import backoff


async def follow(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the messages about the keys with ``prefix``."""
    keys = prefix(call.data("prefix"))
    pauses = 0
    while True:
        async with call.client.watch(keys, max_bytes=limits.CHANGE_BYTES) as watch:
            yield {"since": watch.revision}
            while (changes := await _gather(watch)) is not None:
                if not changes:
                    await call.client.count(keys.start)  # raises if the cluster does not serve
                yield {"changes": changes}
                pauses = 0
        yield {"busy": True}
        await asyncio.sleep(backoff(pauses, limits.BUSY_SECONDS, limits.LONGEST_BUSY_SECONDS))
        pauses += 1


async def _gather(watch: AsyncWatch) -> list[Answer] | None:
    """Return the changes for the next message, or None if there are too many."""
    changes: list[Answer] = []
    size = 0
    events = await _batch(watch, limits.QUIET_SECONDS)
    deadline = time.monotonic() + limits.GATHER_SECONDS
    while events:
        if len(changes) + len(events) > limits.CHANGES:
            return None
        size += sum(len(event.key) for event in events)
        if size > limits.PAGE_BYTES:
            return None
        changes += (
            {"key": event.key, "kind": kind_of(event), "revision": event.revision} for event in events
        )
        left = deadline - time.monotonic()
        events = await _batch(watch, left) if left > 0 else ()
    return None if events is None else changes


async def _batch(watch: AsyncWatch, wait_seconds: float) -> Sequence[Event] | None:
    """Return the next events, or None if they are too large to read."""
    try:
        return await watch.batch(wait_seconds=wait_seconds)
    except EtcdError as error:
        if error.code != RESOURCE_EXHAUSTED:
            raise
        return None


def kind_of(event: Event) -> str:
    if event.deleted:
        return "deleted"
    return "created" if event.kv.version == 1 else "changed"
