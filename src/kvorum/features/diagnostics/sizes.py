"""Measures the sizes of keys while the member serves."""

from collections.abc import AsyncGenerator

from kvorum.base import limits
from kvorum.proto.space_pb2 import SizesResponse
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import pause
from kvorum.server.reads.reader import Reader
from kvorum.storage.mvcc.maintenance.sizes import SizeWalk


async def sizes(reader: Reader, key: bytes, range_end: bytes, owner: object) -> AsyncGenerator[SizesResponse]:
    """Yield the sizes of the keys in the range of a request. Each item is one step in the lane ``long``."""
    end = None if range_end == b"\0" else range_end or key + b"\0"
    walk = SizeWalk(reader.store, key, end)
    while not walk.is_done:
        await checkpoint(scheduler_of(reader.timers).long, owner)
        if reader.store.must_wait():
            await pause(reader.timers, limits.HASH_POLL_SECONDS)
        else:
            yield walk.step()
