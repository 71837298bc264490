"""Measures whether current values or their history fill the quota, because a compaction cannot be undone."""

import asyncio
from contextlib import aclosing
from typing import Final, NamedTuple, final

from kvorum.client import EVERYTHING, AsyncClient, EtcdError
from kvorum.diagnosis import space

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
