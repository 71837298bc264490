"""Streams about what members cannot watch. The console asks at intervals, and sends only what has changed."""

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from itertools import batched
from math import inf
from typing import Any, Final, final

from kvorum.console import limits
from kvorum.console.calls import Answer


async def changed_fields(poll: Callable[[], Awaitable[Answer]]) -> AsyncGenerator[Answer]:
    """Yield the first answer of ``poll``, and then the fields of later answers that have changed."""
    sent: Answer = {}
    while True:
        next_at = time.monotonic() + limits.POLL_SECONDS
        found = await poll()
        if changed := {name: new for name, new in found.items() if name not in sent or sent[name] != new}:
            yield changed
        sent = found
        await asyncio.sleep(max(next_at - time.monotonic(), limits.POLL_SECONDS / 2))


async def read_each[Subject, Result](
    read: Callable[[Subject], Awaitable[Result]], subjects: Sequence[Subject]
) -> list[Result]:
    """Return the result for each subject. Only a few reads run at the same time."""
    results: list[Result] = []
    for some in batched(subjects, limits.READS_AT_ONCE, strict=False):
        results += await asyncio.gather(*map(read, some))
    return results


@final
class PacedReads[Subject, Result]:
    """Repeats costly reads less often. ``read`` returns a result, and the seconds for which to keep it."""

    def __init__(self, read: Callable[[Subject], Awaitable[tuple[Result, float]]]) -> None:
        self._read: Final = read
        self._kept: dict[Subject, tuple[Result, float, float]] = {}
        """Results, each with the times of its end and of its read."""

    async def get(self, subject: Subject) -> Result:
        """Return the kept result for a subject, or read it."""
        if (kept := self._kept.get(subject)) and time.monotonic() < kept[1]:
            return kept[0]
        result, seconds = await self._read(subject)
        if seconds > limits.POLL_SECONDS:
            now = time.monotonic()
            self._kept = {other: kept for other, kept in self._kept.items() if now < kept[1]}
            self._kept[subject] = result, now + seconds, now
        return result


def age_seconds(*all_reads: PacedReads[Any, Any]) -> int:
    """Return the age of the oldest result that is still used, or 0 if it counts as current."""
    now = time.monotonic()
    kept = (one for reads in all_reads for one in reads._kept.values())
    age = max((now - read_at for _, end, read_at in kept if now < end < inf), default=0)
    return round(age) if age >= limits.QUIET_SECONDS else 0
