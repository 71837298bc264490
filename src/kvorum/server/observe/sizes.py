"""Measures the sizes of keys while the member serves."""

from collections.abc import AsyncGenerator

from kvorum.base import limits
from kvorum.proto.space_pb2 import SizesResponse
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import pause
from kvorum.server.node import Node
from kvorum.storage.mvcc.sizes import SizeWalk


async def sizes(
    node: Node, key: bytes, range_end: bytes, owner: object
) -> AsyncGenerator[SizesResponse, None]:
    """Yield the sizes of the keys in the range of a request. Each item is one step in the lane ``long``."""
    end = None if range_end == b"\0" else range_end or key + b"\0"
    walk = SizeWalk(node.store, key, end)
    while not walk.is_done:
        await checkpoint(scheduler_of(node.timers).long, owner)
        if node.store.must_wait():
            await pause(node.timers, limits.HASH_POLL_SECONDS)
        else:
            yield walk.step()
