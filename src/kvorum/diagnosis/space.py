"""What fills the space: the largest prefixes and keys.

A size is that of the stored KeyValue: the key, the value, and about ten bytes for its revisions. The sizes
arrive in the order of the keys, so only the prefixes of the last key are incomplete. Of the others, only the
largest are kept. So the memory does not grow with the store.
"""

import asyncio
from bisect import bisect_left
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from heapq import nlargest
from operator import add, attrgetter
from typing import Final, NamedTuple, final

from kvorum.base.key_range import prefix_end
from kvorum.client import AsyncClient, CompactedError, KeyRange
from kvorum.client.errors import error_of
from kvorum.diagnosis import inspect, limits
from kvorum.diagnosis.listing import branch_of
from kvorum.diagnosis.scan import scan
from kvorum.errors import DEADLINE_EXCEEDED
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.space_pb2 import SizesRequest, SizesResponse


@final
class Sizes(NamedTuple):
    """Some keys in order, with the lists of ``SizesResponse``. etcd does not report the history."""

    keys: list[bytes]
    current_bytes: list[int]
    history_bytes: list[int]
    versions: list[int]
    has_history: bool


@final
@dataclass(slots=True)
class Usage:
    """The space of a key, or of all keys with the prefix ``key``."""

    key: bytes
    keys: int = 0
    deleted_keys: int = 0
    """Keys that have only a history."""
    current_bytes: int = 0
    history_bytes: int = 0
    versions: int = 0

    @property
    def total_bytes(self) -> int:
        return self.current_bytes + self.history_bytes

    def add(self, sizes: Sizes, start: int, stop: int) -> None:
        current = sizes.current_bytes[start:stop]
        deleted = current.count(0)
        self.keys += len(current) - deleted
        self.deleted_keys += deleted
        self.current_bytes += sum(current)
        self.history_bytes += sum(sizes.history_bytes[start:stop])
        self.versions += sum(sizes.versions[start:stop])


@final
class Space(NamedTuple):
    total: Usage
    prefixes: list[tuple[int, Usage]]
    """The largest prefixes of any length, each with the number of those that contain it. These stand before
    it, and the larger of two siblings is first. A prefix is left out if a longer one has all its keys."""
    largest_keys: list[Usage]
    most_versions: list[Usage]
    has_history: bool
    """Without it, the history counts as 0, and the versions are those since the key was created."""


async def measure(client: AsyncClient, parts: Sequence[KeyRange]) -> AsyncGenerator[Sizes]:
    """Yield the sizes of the keys in some ranges, in order. Raises EtcdError."""
    source = _from_kvorum
    for part in parts:
        while True:
            try:
                async with aclosing(source(client, part)) as batches:
                    async for sizes in batches:
                        if sizes.keys:
                            part = KeyRange(sizes.keys[-1] + b"\0", part.end)
                        yield sizes
                break
            except inspect.NeedsKvorumError:
                source = _from_values
            except CompactedError:  # the scan continues at a newer revision
                continue


async def _from_kvorum(client: AsyncClient, keys: KeyRange) -> AsyncGenerator[Sizes]:
    request = SizesRequest(key=keys.start, range_end=keys.end)
    async with aclosing(inspect.stream(client, None, "Space/Sizes", request, SizesResponse)) as answers:
        while True:
            try:
                async with asyncio.timeout(limits.SIZES_SECONDS):
                    found = await anext(answers, None)
            except TimeoutError:
                raise error_of(DEADLINE_EXCEEDED, "the member has stopped sending sizes") from None
            if found is None:
                return
            columns = list(found.current_bytes), list(found.history_bytes), list(found.versions)
            yield Sizes(list(found.keys), *columns, has_history=True)
            if found.keys and not keys.end:
                return
            if found.keys:  # the request is sent again if the token expires
                request.key = found.keys[-1] + b"\0"


async def _from_values(client: AsyncClient, keys: KeyRange) -> AsyncGenerator[Sizes]:
    async with aclosing(scan(client, keys)) as slices:
        async for found in slices:
            names, versions = [kv.key for kv in found], [kv.version for kv in found]
            stored = [KeyValue(**kv._asdict()).ByteSize() for kv in found]
            yield Sizes(names, stored, [0] * len(found), versions, has_history=False)


def end_of_branch(keys: list[bytes], start: int, stop: int, branch: bytes) -> int:
    """Return the place after the keys from ``start`` on that are in a branch."""
    end = prefix_end(branch)
    return stop if end is None else bisect_left(keys, end, start, stop)


@final
class Survey:
    """Adds up the sizes of the keys below a branch. It keeps ``most`` prefixes, and keys of each list."""

    def __init__(self, branch: bytes, separator: bytes, most: int) -> None:
        self.total: Final = Usage(branch)
        self._separator: Final = separator
        self._most: Final = most
        self._open: Final = [self.total]
        """The prefixes of the last key, the shortest first."""
        self._closed: list[Usage] = []
        self._largest: list[Usage] = []
        self._most_versions: list[Usage] = []
        self._has_history = True
        self.crowded: Final[list[Usage]] = []
        """The first prefixes with ``CROWDED_KEYS`` or more. It is complete after ``finish``."""

    def add(self, sizes: Sizes) -> None:
        """Count keys that follow the earlier ones."""
        self._has_history &= sizes.has_history
        if not sizes.keys:
            return
        self._add_below(0, sizes, 0, len(sizes.keys))
        totals = list(map(add, sizes.current_bytes, sizes.history_bytes, strict=True))
        self._largest = self._best(self._largest, sizes, totals, attrgetter("total_bytes"), 0)
        self._most_versions = self._best(
            self._most_versions, sizes, sizes.versions, attrgetter("versions"), 1
        )

    def finish(self) -> Space:
        """Return the result. No keys may follow."""
        self._close(1)
        self._trim()
        paths: list[tuple[list[tuple[int, bytes]], Usage]] = []
        above: list[Usage] = []
        for usage in sorted(self._closed, key=attrgetter("key")):
            above = [*(one for one in above if usage.key.startswith(one.key)), usage]
            paths.append(([(-one.total_bytes, one.key) for one in above], usage))
        prefixes = [(len(path) - 1, usage) for path, usage in sorted(paths, key=lambda pair: pair[0])]
        return Space(self.total, prefixes, self._largest, self._most_versions, self._has_history)

    def _add_below(self, depth: int, sizes: Sizes, start: int, stop: int) -> None:
        """Count keys in an open prefix, and in the longer ones."""
        usage, keys, separator = self._open[depth], sizes.keys, self._separator
        usage.add(sizes, start, stop)
        if depth == limits.PREFIX_DEPTH or not separator:
            return
        length = len(usage.key)
        while start < stop:
            branch = branch_of(keys[start], length, separator)
            if branch is None or len(branch) - len(self.total.key) > limits.PREFIX_BYTES:
                start += 1
                continue
            if len(self._open) == depth + 1 or self._open[depth + 1].key != branch:
                self._close(depth + 1)
                self._open.append(Usage(branch))
            after = end_of_branch(keys, start, stop, branch)
            self._add_below(depth + 1, sizes, start, after)
            start = after

    def _close(self, depth: int) -> None:
        """End the open prefixes from a depth on. The last child of each is open until then."""
        child_bytes = 0
        while len(self._open) > depth:
            usage = self._open.pop()
            if usage.total_bytes > child_bytes:
                self._closed.append(usage)
            child_bytes = usage.total_bytes
            if usage.keys >= limits.CROWDED_KEYS and len(self.crowded) < limits.CROWDED_PREFIXES:
                self.crowded.append(usage)
        if len(self._closed) > 4 * self._most:
            self._trim()

    def _trim(self) -> None:
        self._closed = nlargest(self._most, self._closed, key=attrgetter("total_bytes"))

    def _best(
        self, best: list[Usage], sizes: Sizes, scores: list[int], score: Callable[[Usage], int], least: int
    ) -> list[Usage]:
        """Return the keys with the highest scores above ``least``, from the ``best`` and the new ones."""
        least = score(best[-1]) if len(best) == self._most else least
        if max(scores) <= least:
            return best
        places = [at for at, one in enumerate(scores) if one > least]
        for at in nlargest(self._most, places, key=scores.__getitem__):
            best.append(Usage(sizes.keys[at]))
            best[-1].add(sizes, at, at + 1)
        return nlargest(self._most, best, key=score)


def described(space: Space, shown: Callable[[bytes], object]) -> dict[str, object]:
    """Return a result for JSON. ``shown`` encodes a key."""

    def fields(usage: Usage) -> dict[str, object]:
        return {
            "key": shown(usage.key),
            "keys": usage.keys,
            "current_bytes": usage.current_bytes,
            "history_bytes": usage.history_bytes if space.has_history else None,
            "deleted_keys": usage.deleted_keys if space.has_history else None,
            "versions": usage.versions,
        }

    return {
        "has_history": space.has_history,
        "total": fields(space.total),
        "prefixes": [fields(usage) | {"depth": depth} for depth, usage in space.prefixes],
        "largest_keys": list(map(fields, space.largest_keys)),
        "most_versions": list(map(fields, space.most_versions)),
    }
