"""What a transaction has read, and the conditions under which that is still true.

After a restore, the store can use a revision again for other contents. So revisions alone prove too little.
"""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Final, final

from kvorum.client.core import CoreClient
from kvorum.client.errors import ConflictError
from kvorum.client.keys import EVERYTHING, KeyRange
from kvorum.client.operations import Comparison, missing, mod_revision, value
from kvorum.client.results import KeyValue
from kvorum.errors import ABORTED


@final
class Reads:
    """The reads of one attempt, all as of one revision."""

    def __init__(self, client: CoreClient) -> None:
        self._client: Final = client
        self._ranges: Final[dict[KeyRange, list[KeyValue]]] = {}
        self._connections: list[object] = []
        """Those of the last read. No connection to a member outlasts a restore."""
        self.found: Final[dict[bytes, KeyValue]] = {}
        self.revision = 0
        """0 before the first read."""

    def __len__(self) -> int:
        return len(self._ranges)

    async def read(self, keys: KeyRange) -> list[KeyValue]:
        """Return the keys of a range. Raises ConflictError if earlier reads are from another history."""
        while keys not in self._ranges:
            revision = self.revision
            found = await self._client.range(keys, revision=revision)
            connections: list[object] = [each.connection for each in self._client._session.channel._endpoints]
            if connections != self._connections and self._ranges and not await self.match(self.revision):
                raise ConflictError(ABORTED, "the cluster was restored during the transaction")
            self._connections = connections
            self.revision = self.revision or found.revision
            if self.revision == (revision or found.revision):  # a concurrent read may have chosen another
                self._ranges[keys] = list(found)
                self.found.update((kv.key, kv) for kv in found)
        return self._ranges[keys]

    async def match(self, revision: int = 0) -> bool:
        """Read everything again, and return whether the results are the same."""
        before = dict(self._ranges)
        again = await asyncio.gather(*(self._client.range(keys, revision=revision) for keys in before))
        return [list(found) for found in again] == list(before.values())

    def same_revisions(self) -> Iterator[Comparison]:
        """Yield the conditions that nothing was written. That of a range does not see deletions."""
        for kv in self.found.values():
            yield mod_revision(kv.key) == kv.mod_revision
        for keys, found in self._ranges.items():
            if not found:
                yield mod_revision(keys) == 0
            elif keys.end:
                yield mod_revision(keys) <= max(kv.mod_revision for kv in found)

    def same_contents(self) -> Iterator[Comparison]:
        """Yield the further conditions that detect a restore: the same values, and no keys between them."""
        for kv in self.found.values():
            yield value(kv.key) == kv.value
        for keys, found in self._ranges.items():
            if keys.end and found:
                yield from map(missing, without(keys, (kv.key for kv in found)))


def without(keys: KeyRange, excluded: Iterable[bytes]) -> Iterator[KeyRange]:
    """Yield the parts of a range that remain without some keys."""
    start = keys.start
    for key in sorted(key for key in excluded if includes(keys, key)):
        if start < key:
            yield KeyRange(start, key)
        start = key + b"\0"
    if includes(keys, start):
        yield KeyRange(start, keys.end)


def includes(keys: KeyRange, key: bytes) -> bool:
    """Return whether a key is in a range."""
    if not keys.end:
        return key == keys.start
    return keys.start <= key and (keys.end == EVERYTHING.end or key < keys.end)
