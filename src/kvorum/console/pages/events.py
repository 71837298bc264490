"""The stream of the watch page. It has each event once, or says which revisions it leaves out.

Each message has ``after``, the revision after which another stream continues, and one of these:

    "events": [...]        oldest first. ``omitted`` counts the further events of the last revision.
                           ``busy`` says that there are too many: a replay ends, any other stream pauses
    "gap": "busy"          the revisions from ``first`` to ``after`` were not read, and why
    "gap": "restored"      the store has gone back to the revision ``after``

The watch does not ask for previous values, which would cost the member one read for each event.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Sequence
from typing import Final, final

from kvorum.base.golang import MAX_INT64
from kvorum.client import AsyncWatch, EtcdError, Event, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.keys.changes import kind_of
from kvorum.console.revisions import current_revision, oldest_revision
from kvorum.errors import RESOURCE_EXHAUSTED


async def follow(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the events below ``prefix`` that come ``after`` a revision. 0 is now.

    A ``replay`` may start at any revision, and ends instead of taking samples. It may even start at a
    future revision, unless the page has already received events from it (``has_events``).
    """
    client, keys, is_replay = call.client, prefix(call.data("prefix")), call.flag("replay")
    after = call.revision("after", 0)
    if after and (gap := await _gap_at_start(call, keys.start, after)):
        yield gap
        after = gap["after"]
    start, allowance, reason = after and min(after + 1, MAX_INT64), limits.EVENT_BURST, ""
    while True:
        try:
            async with client.watch(keys, start_revision=start, max_bytes=limits.EVENT_BYTES) as watch:
                if reason and watch.revision > after:
                    yield {"gap": reason, "first": after + 1, "after": watch.revision}
                reader = _Reader(watch, max(after, watch.revision), allowance)
                message: Answer = {"events": [], "after": reader.after}
                while not message.get("busy"):
                    after = message["after"]
                    yield message
                    message = await reader.gather()
                    if not message["events"]:
                        await client.count(keys.start)  # raises if the cluster does not serve
            after, reason = message["after"], "busy"
            yield message
            if is_replay:
                return
        except EtcdError as error:
            if error.code != RESOURCE_EXHAUSTED:
                raise
            reason = "large"
        start, allowance = 0, limits.EVENT_SAMPLE
        await asyncio.sleep(limits.BUSY_SECONDS)


async def _gap_at_start(call: PageCall, key: bytes, after: int) -> Answer | None:
    """Return the message for a stream that cannot continue after a revision."""
    client, is_replay = call.client, call.flag("replay")
    now = await current_revision(client, key)
    if now < after and (not is_replay or call.flag("has_events")):
        return {"gap": "restored", "after": now}
    if not is_replay and now - after > limits.CATCH_UP_REVISIONS:
        return {"gap": "behind", "first": after + 1, "after": now}
    # A compaction may remove the deletions of its own revision.
    oldest = await oldest_revision(client, key)
    return {"gap": "compacted", "first": after + 1, "after": oldest} if after < oldest else None


@final
class _Reader:
    """Turns events into messages. ``allowance`` is how many it may take, and grows with time."""

    def __init__(self, watch: AsyncWatch, after: int, allowance: float) -> None:
        self._watch: Final = watch
        self.after = after
        self._allowance = allowance
        self._counted_at = time.monotonic()

    async def gather(self) -> Answer:
        """Return the next message. It has no events after a quiet time."""
        rows: list[Answer] = []
        reported = self._watch.revision
        deadline = time.monotonic() + limits.QUIET_SECONDS
        while (left := deadline - time.monotonic()) > 0:
            if self._watch.closed:
                raise ConsoleError("unavailable", "the watch has ended")
            if events := await self._watch.batch(wait_seconds=left):
                deadline = min(deadline, time.monotonic() + limits.GATHER_SECONDS)
                if rest := self._take(events, rows):
                    omitted = sum(event.revision == self.after for event in rest)
                    return {"events": rows, "after": self.after, "omitted": omitted, "busy": True}
        if not rows:
            # Old releases of etcd report progress too early. So a report counts after one more quiet time.
            self.after = max(self.after, reported)
            self._watch.request_progress()
        return {"events": rows, "after": self.after}

    def _take(self, events: Sequence[Event], rows: list[Answer]) -> Sequence[Event]:
        """Add the allowed events to ``rows``, and return the others. Only a large revision is cut."""
        now = time.monotonic()
        earned = (now - self._counted_at) * limits.EVENTS_PER_SECOND
        self._allowance, self._counted_at = min(self._allowance + earned, limits.EVENT_BURST), now
        for at, event in enumerate(events):
            if self._allowance <= (-limits.EVENT_OVERDRAFT if event.revision == self.after else 0):
                return events[at:]
            self._allowance -= 1 + (len(event.key) + len(event.value)) / limits.BYTES_PER_EVENT
            self.after = event.revision
            rows.append(
                {
                    "key": event.key,
                    "kind": kind_of(event),
                    "revision": event.revision,
                    "size": len(event.value),
                    "preview": event.value[: limits.PREVIEW_BYTES],
                }
            )
        return ()
