"""When? The times of revisions, and the revision at a time.

All members are asked, because one of them may have been down or behind at that time.
"""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple, final

from kvorum.base.golang import MAX_INT64
from kvorum.base.limits import TIMED_REVISIONS
from kvorum.base.utc import time_text
from kvorum.client import AsyncClient, EtcdError
from kvorum.diagnosis import inspect, limits
from kvorum.proto.inspect_pb2 import RevisionAtRequest, RevisionAtResponse
from kvorum.proto.timing_pb2 import RevisionTimesRequest, RevisionTimesResponse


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

    async def ask(endpoint: str, part: list[int]) -> None:
        request = RevisionTimesRequest(revisions=part)
        try:
            found = await inspect.ask(quick, endpoint, "Timing/RevisionTimes", request, RevisionTimesResponse)
        except EtcdError:
            endpoints.remove(endpoint)
            return
        for revision, one in zip(part, found.spans, strict=False):
            if 0 < one.earliest_ms <= one.latest_ms < limits.LAST_TIME_MS:
                spans[revision] = min(spans[revision], TimeRange(one.earliest_ms, one.latest_ms), key=_length)

    for at in range(0, len(wanted), TIMED_REVISIONS):
        await asyncio.gather(*[ask(one, wanted[at : at + TIMED_REVISIONS]) for one in endpoints])
    return spans


def _length(span: TimeRange) -> int:
    return span.latest_ms - span.earliest_ms if span.earliest_ms else limits.LAST_TIME_MS


class UncertainTimeError(Exception):
    """Several revisions may be the one at a time. The message names them."""

    def __init__(self, first: int, last: int, reason: str) -> None:
        super().__init__(f"the candidates are revision {max(first, 1)} to {last}, because {reason}")


async def revision_at(client: AsyncClient, endpoints: Sequence[str], time_ms: int) -> RevisionAtResponse:
    """Return the newest revision that a member had at a time, or 0 and the beginning of the records.

    If a member has several candidates, a majority that has no such doubt may choose one of them.

    Raises:
        EtcdError: No member answers.
        UncertainTimeError: The members' clocks contradict each other, or themselves.
    """
    answers = await _answers(client, endpoints, time_ms)
    sure = {endpoint: answer for endpoint, answer in answers.items() if not answer.rival_revision}
    newest = max((sure or answers).values(), key=lambda answer: (answer.revision, -answer.time_ms))
    oldest = min(answer.revision for answer in answers.values())
    last = max(max(answer.revision, answer.rival_revision) for answer in answers.values())
    agreeing = sum(0 < answer.revision == newest.revision for answer in sure.values())
    for endpoint, answer in sure.items():
        if endpoint is not None and answer.revision < newest.revision:
            span = (await spans_of(client, [endpoint], [newest.revision]))[newest.revision]
            if span.earliest_ms > time_ms + limits.SHORT_SPAN_MS:
                raise UncertainTimeError(oldest, last, "the members' clocks disagree")
            agreeing += 0 < span.latest_ms <= time_ms + limits.SHORT_SPAN_MS
    for answer in (answer for answer in answers.values() if answer.rival_revision):
        if 2 * agreeing <= len(endpoints) or not answer.revision <= newest.revision <= answer.rival_revision:
            raise UncertainTimeError(oldest, last, "a member's clock has stepped or gone back")
    return newest


async def _answers(
    client: AsyncClient, endpoints: Sequence[str], time_ms: int
) -> dict[str | None, RevisionAtResponse]:
    async def ask(endpoint: str | None) -> None:
        request = RevisionAtRequest(time_ms=time_ms)
        answers[endpoint] = await inspect.ask(
            client, endpoint, "Inspect/RevisionAt", request, RevisionAtResponse
        )

    answers: dict[str | None, RevisionAtResponse] = {}
    for endpoint in endpoints:
        with suppress(EtcdError):
            await ask(endpoint)
    if not answers:  # this call raises the reason
        await ask(None)
    return answers


async def certain_revision_at(client: AsyncClient, endpoints: list[str], time_ms: int) -> int:
    """Return a revision from before a time, if it lacks only changes of the last moments.

    Returns 0 if no member has recorded that time. Raises as ``revision_at`` does.
    """

    async def newest_at(at_ms: int) -> int:
        return max(answer.revision for answer in (await _answers(client, endpoints, at_ms)).values())

    try:
        revision = (await revision_at(client, endpoints, time_ms)).revision
    except inspect.NeedsKvorumError:
        return 0
    following = (await spans_of(client, endpoints, [revision + 1]))[revision + 1]
    if not revision or following.earliest_ms >= time_ms - limits.SHORT_SPAN_MS:
        return revision
    last = await newest_at(MAX_INT64)
    if last != revision:
        reason = "the members were down or behind, or their clocks had stepped"
        raise UncertainTimeError(revision, last, reason)
    return revision
