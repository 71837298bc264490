"""When? The times of revisions, and the revision at a time.

All members are asked, because one of them may have been down or behind at that time.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Sequence
from itertools import batched
from typing import Final, NamedTuple, final

from kvorum.base.golang import MAX_INT64
from kvorum.base.limits import TIMED_REVISIONS
from kvorum.base.time_search import choice_text, step_text
from kvorum.base.utc import time_text
from kvorum.client import AsyncClient, EtcdError
from kvorum.diagnosis import inspect, limits
from kvorum.proto.inspect_pb2 import RevisionAtRequest, RevisionAtResponse
from kvorum.proto.timing_pb2 import RevisionTimesRequest, RevisionTimesResponse

TOO_CLOSE: Final = "the time is too close to their changes"
_BEHIND: Final = "the members were down or behind"


@final
class TimeRange(NamedTuple):
    """A revision was made between two times, in milliseconds since 1970. 0 means that a time is unknown."""

    earliest_ms: int = 0
    latest_ms: int = 0

    @property
    def time_ms(self) -> int:
        """The middle of a short span, or else 0."""
        is_short = self.earliest_ms and self.latest_ms - self.earliest_ms <= limits.SHORT_SPAN_MS
        return (self.earliest_ms + self.latest_ms) // 2 if is_short else 0

    def __str__(self) -> str:
        if self.time_ms:
            return time_text(self.time_ms, "seconds")
        if self.earliest_ms:
            return f"{time_text(self.earliest_ms, 'seconds')}..{time_text(self.latest_ms + 999, 'seconds')}"
        return "unknown"


async def spans_of(
    client: AsyncClient, endpoints: list[str], revisions: Iterable[int]
) -> dict[int, TimeRange]:
    """Return the shortest span that a member has for each revision.

    A member that does not answer is removed from ``endpoints``, so that it delays only one call.
    """
    spans = dict.fromkeys(revisions, TimeRange())
    quick, wanted = client.with_timeout(limits.STATUS_SECONDS), list(spans)

    async def ask(endpoint: str, part: Sequence[int]) -> None:
        request = RevisionTimesRequest(revisions=part)
        try:
            found = await inspect.ask(quick, endpoint, "Timing/RevisionTimes", request, RevisionTimesResponse)
        except EtcdError:
            endpoints.remove(endpoint)
            return
        for revision, one in zip(part, found.spans, strict=False):
            if 0 < one.earliest_ms <= one.latest_ms < limits.LAST_TIME_MS:
                spans[revision] = min(spans[revision], TimeRange(one.earliest_ms, one.latest_ms), key=_length)

    for some in batched(wanted, TIMED_REVISIONS, strict=False):
        await asyncio.gather(*[ask(one, some) for one in endpoints])
    return spans


def _length(span: TimeRange) -> int:
    return span.latest_ms - span.earliest_ms if span.earliest_ms else limits.LAST_TIME_MS


@final
class Candidates(NamedTuple):
    """The revisions that the cluster may have had at a time. ``first`` is 0 if there is no lower bound."""

    first: int
    last: int
    reason: str = ""
    """Why there are several."""
    time_ms: int = 0
    """When the first one was recorded, or when the records begin."""

    def __str__(self) -> str:
        return f"the candidates are revision {max(self.first, 1)} to {self.last}, because {self.reason}"


async def candidates_at(
    client: AsyncClient,
    endpoints: list[str],
    time_ms: int,
    warn: Callable[[str], None] = lambda _: None,
    *,
    is_relative: bool = False,
) -> Candidates:
    """Return the revisions at a time that the most members find possible. Raises EtcdError.

    So a member that was behind does not blur the answer, and one wrong clock among three does not change it.
    A time that ``is_relative`` to the present is converted to each member's clock. A member that does not
    answer is removed from ``endpoints``, so that it delays only one call.
    """
    answers = []
    for endpoint in list(endpoints):
        try:
            answers.append(await _candidates_of(client, endpoint, time_ms, warn, is_relative))
        except EtcdError:
            endpoints.remove(endpoint)
    answers = answers or [await _candidates_of(client, None, time_ms, warn, is_relative)]  # or the error
    newest = max(revision for _, revision in answers)
    votes = [  # a member cannot rule out the revisions that it still lacks
        one._replace(last=newest, reason=one.reason or _BEHIND) if revision <= one.last < newest else one
        for one, revision in answers
    ]
    ends = {end for one in votes for end in (one.first, one.last)}
    support = {end: sum(one.first <= end <= one.last for one in votes) for end in ends}
    best = [end for end in ends if support[end] == max(support.values())]
    first, last = min(best), max(best)
    recorded_ms = min((one.time_ms for one in votes if one.first == first), default=0)
    whole = [one for one in votes if one.first <= first and last <= one.last]
    if len(whole) < support[first]:
        return Candidates(first, last, "the members' clocks disagree", recorded_ms)
    return Candidates(first, last, min(whole, key=lambda one: one.last - one.first).reason, recorded_ms)


async def _candidates_of(
    client: AsyncClient, endpoint: str | None, time_ms: int, warn: Callable[[str], None], is_relative: bool
) -> tuple[Candidates, int]:
    """Return the revisions that one member finds possible, and its newest revision."""

    async def span_of(revision: int) -> TimeRange:
        request = RevisionTimesRequest(revisions=[revision])
        found = await inspect.ask(client, endpoint, "Timing/RevisionTimes", request, RevisionTimesResponse)
        return next((TimeRange(one.earliest_ms, one.latest_ms) for one in found.spans), TimeRange())

    asked_ms = time.time_ns() // 1_000_000
    present = await _ask(client, endpoint, MAX_INT64)
    if is_relative:
        time_ms += present.time_ms - min(max(asked_ms, present.time_ms), time.time_ns() // 1_000_000)
    found = await _ask(client, endpoint, time_ms)
    for step in found.clock_steps:
        text = step_text(step.revision, step.to_ms, step.to_ms - step.from_ms)
        warn(f"{endpoint}: {text}" if endpoint else text)
    first, last = found.revision, max(found.revision, found.rival_revision)
    if first >= present.revision and present.time_ms < time_ms - limits.SHORT_SPAN_MS:
        return Candidates(0, last, f"a member's clock shows only {time_text(present.time_ms)}"), last
    reason, end = "a clock was wrong" if last > first else "", present.revision
    if last < end and (following := await span_of(last + 1)).earliest_ms <= time_ms:
        last, reason = last + 1, reason or (TOO_CLOSE if following.time_ms else _BEHIND)
        while last < end:  # find the last revision that may have been made by then
            middle = (last + end + 1) // 2
            last, end = (last, middle - 1) if (await span_of(middle)).earliest_ms > time_ms else (middle, end)
    return Candidates(first, last, reason, found.time_ms), present.revision


async def _ask(client: AsyncClient, endpoint: str | None, time_ms: int) -> RevisionAtResponse:
    request = RevisionAtRequest(time_ms=time_ms)
    return await inspect.ask(client, endpoint, "Inspect/RevisionAt", request, RevisionAtResponse)


async def choice_of(client: AsyncClient, endpoints: list[str], time_ms: int, revision: int) -> str:
    """Return the lines that show the revision that a time has selected, and the next one."""
    chosen, following = (await spans_of(client, endpoints, [revision, revision + 1])).values()
    after = (revision + 1, following.latest_ms) if following.latest_ms else None
    return choice_text(time_ms, (revision, chosen.latest_ms), after)
