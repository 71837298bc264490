"""When? The times of revisions, and the revision at a time.

All members are asked, because one of them may have been down or behind at that time.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple, final

from kvorum.base.golang import MAX_INT64
from kvorum.base.limits import TIMED_REVISIONS
from kvorum.base.time_search import choice_text, step_text
from kvorum.base.utc import time_text
from kvorum.client import AsyncClient, EtcdError
from kvorum.diagnosis import inspect, limits
from kvorum.proto.inspect_pb2 import RevisionAtRequest, RevisionAtResponse
from kvorum.proto.timing_pb2 import RevisionTimesRequest, RevisionTimesResponse

_Answers = dict[str | None, RevisionAtResponse]
"""By endpoint. None is any endpoint of the client."""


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
    """The recorded times give two answers. The message names them."""

    def __init__(self, first: int, last: int, reason: str) -> None:
        super().__init__(f"the candidates are revision {max(first, 1)} to {last}, because {reason}")
        self.first, self.last = first, last


async def revision_at(client: AsyncClient, endpoints: Sequence[str], time_ms: int) -> RevisionAtResponse:
    """Return the revision that the members had at a time, or 0 and the beginning of the records.

    Raises:
        EtcdError: No member answers.
        UncertainTimeError: The members' clocks contradict each other, or themselves.
    """
    answers = _without_rivals(await _answers(client, endpoints, time_ms))
    newest = max(answers.values(), key=lambda one: (one.revision, -one.time_ms))
    return await _median(client, endpoints, answers, time_ms) or newest


def _without_rivals(answers: _Answers) -> _Answers:
    """Return the answers of the members whose own times give only one. Raises UncertainTimeError."""
    sure = {endpoint: one for endpoint, one in answers.items() if one.revision and not one.rival_revision}
    if not sure and (split := [one for one in answers.values() if one.rival_revision]):
        first, last = min(one.revision for one in split), max(one.rival_revision for one in split)
        raise UncertainTimeError(first, last, "the recorded times go back")
    return sure or answers


async def _median(
    client: AsyncClient, endpoints: Sequence[str], answers: _Answers, time_ms: int
) -> RevisionAtResponse | None:
    """Return the median answer of the members that were up to date at a time, if there are any."""

    async def earliest_ms(endpoint: str | None, revision: int) -> int:
        return (await spans_of(client, [endpoint] if endpoint else [], [revision]))[revision].earliest_ms

    last = await _newest(client, endpoints)
    votes = [
        (endpoint, one)
        for endpoint, one in sorted(answers.items(), key=lambda each: each[1].revision)
        if one.revision == last
        or await earliest_ms(endpoint, one.revision + 1) >= time_ms - limits.SHORT_SPAN_MS
    ]
    if not votes or not votes[0][1].revision:
        return None
    (endpoint, lower), (_, upper) = votes[(len(votes) - 1) // 2], votes[len(votes) // 2]
    if await earliest_ms(endpoint, upper.revision) > time_ms + limits.SHORT_SPAN_MS:
        raise UncertainTimeError(lower.revision, upper.revision, "the members' clocks disagree")
    return lower


async def _newest(client: AsyncClient, endpoints: Sequence[str]) -> int:
    return max(one.revision for one in (await _answers(client, endpoints, MAX_INT64)).values())


async def _answers(client: AsyncClient, endpoints: Sequence[str], time_ms: int) -> _Answers:
    async def ask(endpoint: str | None) -> None:
        request = RevisionAtRequest(time_ms=time_ms)
        answers[endpoint] = await inspect.ask(
            client, endpoint, "Inspect/RevisionAt", request, RevisionAtResponse
        )

    answers: _Answers = {}
    for endpoint in endpoints:
        with suppress(EtcdError):
            await ask(endpoint)
    if not answers:  # this call raises the reason
        await ask(None)
    return answers


async def certain_revision_at(
    client: AsyncClient, endpoints: list[str], time_ms: int, warn: Callable[[str], None]
) -> int:
    """Return a revision from before a time, if it lacks only changes of the last moments.

    Returns 0 if no member has recorded that time. Raises as ``revision_at`` does. A member that does not
    answer is removed from ``endpoints``, so that it delays only one call.
    """
    try:
        answers = await _answers(client, endpoints, time_ms)
    except inspect.NeedsKvorumError:
        return 0
    endpoints[:] = [endpoint for endpoint in answers if endpoint]
    for endpoint, answer in answers.items():
        for step in answer.clock_steps:
            text = step_text(step.revision, step.to_ms, step.to_ms - step.from_ms)
            warn(f"{endpoint}: {text}" if endpoint else text)
    answers = _without_rivals(answers)
    if found := await _median(client, endpoints, answers, time_ms):
        return found.revision
    if not (revision := max(one.revision for one in answers.values())):
        return 0
    last, end = revision + 1, await _newest(client, endpoints)
    while last < end:  # find the last revision that may have been made by then
        middle = (last + end + 1) // 2
        is_later = (await spans_of(client, endpoints, [middle]))[middle].earliest_ms > time_ms
        last, end = (last, middle - 1) if is_later else (middle, end)
    raise UncertainTimeError(revision, last, "the members were down or behind")


async def choice_of(client: AsyncClient, endpoints: list[str], time_ms: int, revision: int) -> str:
    """Return the lines that show the revision that a time has selected, and the next one."""
    chosen, following = (await spans_of(client, endpoints, [revision, revision + 1])).values()
    has_next = await _newest(client, endpoints) > revision
    return choice_text(
        time_ms, (revision, chosen.latest_ms), (revision + 1, following.latest_ms) if has_next else None
    )
