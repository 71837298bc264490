"""The times of revisions, and the revision at a time (``diagnosis/times.py``)."""

import time
from datetime import UTC, datetime

from kvorum.base.golang import MAX_INT64
from kvorum.base.limits import TIMED_REVISIONS
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.diagnosis import times


async def revision_at(call: PageCall) -> Answer:
    """Return the newest recorded ``revision`` at or before ``time``, and its time. Both are ms since 1970."""
    time_ms, now_ms = call.number("time", -MAX_INT64, MAX_INT64), time.time_ns() // 1_000_000
    endpoints, is_present = await _endpoints(call), time_ms >= now_ms
    found = await times.candidates_at(
        call.client, endpoints, min(time_ms, now_ms + 1), is_relative=is_present
    )
    if not found.first and time_ms < found.time_ms:
        first = datetime.fromtimestamp(found.time_ms // 1000 + 1, UTC)
        raise ConsoleError("invalid", f"the record of times begins at {first:%Y-%m-%d %H:%M:%S} UTC")
    if found.first < found.last and found.reason != times.TOO_CLOSE:  # the page takes whole seconds
        raise ConsoleError("invalid", str(found))
    return {"revision": found.first, "time": found.time_ms}


async def times_of(call: PageCall) -> Answer:
    """Return the ``times`` of ``revisions``, a list of objects with a ``revision``, in their order.

    A revision was made between ``earliest`` and ``latest``. ``time`` is set if that span is short. All are ms
    since 1970, or 0 if they are unknown.
    """
    revisions = [one.revision("revision") for one in call.objects("revisions", TIMED_REVISIONS)]
    spans = await times.spans_of(call.client, await _endpoints(call), revisions)
    found = [spans[revision] for revision in revisions]
    return {"times": [{"time": s.time_ms, "earliest": s.earliest_ms, "latest": s.latest_ms} for s in found]}


async def _endpoints(call: PageCall) -> list[str]:
    return [one.endpoint for one in await locate(call) if one.endpoint]
