"""The times of revisions, and the revision at a time (``diagnosis/times.py``)."""

from datetime import UTC, datetime

from kvorum.base.golang import MAX_INT64
from kvorum.base.limits import TIMED_REVISIONS
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.diagnosis import times


async def revision_at(call: PageCall) -> Answer:
    """Return the newest recorded ``revision`` at or before ``time``, and its time. Both are ms since 1970."""
    time_ms = call.number("time", -MAX_INT64, MAX_INT64)
    try:
        found = await times.revision_at(call.client, await _endpoints(call), time_ms)
    except times.UncertainTimeError as error:
        raise ConsoleError("invalid", str(error)) from None
    if not found.revision:
        first = datetime.fromtimestamp(found.time_ms // 1000 + 1, UTC)
        raise ConsoleError("invalid", f"the record of times begins at {first:%Y-%m-%d %H:%M:%S} UTC")
    return {"revision": found.revision, "time": found.time_ms}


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
