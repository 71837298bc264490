"""The revisions at which the store can be read. ``key`` is any key that the user may read."""

from kvorum.client import AsyncClient, CompactedError


async def current_revision(client: AsyncClient, key: bytes) -> int:
    return (await client.range(key or b"\0", keys_only=True)).revision


async def oldest_revision(client: AsyncClient, key: bytes) -> int:
    """Return the revision of the last compaction, or 1. No read reports it, so this bisects."""
    low, high = 1, await current_revision(client, key)
    tried = low
    while low < high:
        try:
            await client.count(key or b"\0", revision=tried)
            high = tried
        except CompactedError:
            low = tried + 1
        tried = (low + high) // 2
    return low
