"""Measures whether current values or their history fill the quota, because a compaction cannot be undone."""

import asyncio
import time
from contextlib import aclosing
from typing import Final, NamedTuple, final

from kvorum.client import EVERYTHING, AsyncClient, EtcdError
from kvorum.diagnosis import limits, space
from kvorum.diagnosis.times import spans_of
from kvorum.proto.checkup_pb2 import VitalsResponse

_MEASURE_SECONDS: Final = 10.0
_OVERHEAD_BYTES: Final = 35
"""What the quota counts for each version of a key, beyond the size that ``space.measure`` reports."""


@final
class KeySpace(NamedTuple):
    """The space that all keys take. etcd does not report its history."""

    keys: int
    current_bytes: int
    history_bytes: int | None


async def measure_keys(client: AsyncClient) -> KeySpace | None:
    """Return the sizes, or None if the caller may not read all keys, or if that takes too long."""
    total, has_history = space.Usage(b""), True
    try:
        async with asyncio.timeout(_MEASURE_SECONDS), aclosing(space.measure(client, [EVERYTHING])) as parts:
            async for sizes in parts:
                total.add(sizes, 0, len(sizes.keys))
                has_history &= sizes.has_history
    except EtcdError, TimeoutError:
        return None
    history = total.history_bytes + _OVERHEAD_BYTES * (total.versions - total.keys)
    is_known = has_history and total.versions > 0  # etcd sends nothing if all keys are deleted
    return KeySpace(
        total.keys, total.current_bytes + _OVERHEAD_BYTES * total.keys, history if is_known else None
    )


async def history_age(client: AsyncClient, endpoint: str, revision: int, report: VitalsResponse) -> float:
    """Return the seconds in which a history has grown, at the rate of its newer half. 0 means unknown."""
    if (
        report.uncompacted_seconds <= limits.COMPACTION_PAUSE_SECONDS
        or report.quota_used_bytes < limits.GROWING_HISTORY_SHARE * report.quota_bytes
    ):
        return 0.0
    (span,) = (await spans_of(client, [endpoint], [(report.compact_revision + revision) // 2])).values()
    return max(0.0, 2 * (time.time() - span.earliest_ms / 1000)) if span.earliest_ms else 0.0


def seconds_until_full(report: VitalsResponse, history_bytes: int, age_seconds: float) -> float | None:
    """Return when a history that keeps growing will have filled the quota, if that is soon."""
    if not age_seconds or not history_bytes >= limits.GROWING_HISTORY_SHARE * report.quota_bytes > 0:
        return None
    seconds = max(0, report.quota_bytes - report.quota_used_bytes) / history_bytes * age_seconds
    return seconds if seconds <= limits.FULL_SOON_SECONDS else None
