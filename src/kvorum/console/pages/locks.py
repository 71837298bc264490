"""Locks and elections, as queues.

Each client in a queue has a key ``<name>/<its lease in hexadecimal>``. The oldest key below ``<name>/`` has
its turn, whatever its form. The console finds the names in the keys of each lease. That takes one read for
each lease, so with many leases it reads all keys instead.
"""

import time
from array import array
from collections.abc import AsyncGenerator, AsyncIterator, Container, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import Final, Literal, NamedTuple, final

from kvorum.client import EVERYTHING, AsyncClient, CompactedError, KeyValue, PermissionDeniedError, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.leases import read_keys, read_times, shortened
from kvorum.console.polling import PacedReads, age_seconds, changed_fields, read_each
from kvorum.diagnosis.scan import scan


@final
class _Part(NamedTuple):
    """Names, and how many leases or keys a pass has examined so far."""

    names: Iterable[bytes]
    examined: int
    total: int
    unit: Literal["lease", "key"]


@final
class _NameSearch:
    """Searches in passes, a part in each step. A name stays until a whole pass has missed it."""

    def __init__(self, client: AsyncClient) -> None:
        self._client: Final = client
        self._names: Final = PacedReads(self._read_names)
        self._former: set[bytes] = set()
        self._found: set[bytes] = set()
        self._pass: AsyncIterator[_Part] | None = None
        self._next_pass = 0.0
        self.progress: Answer = {"examined": 0, "total": 0, "unit": "lease"}

    async def step(self) -> list[bytes]:
        """Examine the next leases or keys, and return the names so far."""
        if self._pass is None and time.monotonic() >= self._next_pass:
            self._pass = await self._start()
        if self._pass is not None:
            try:
                self._take(await anext(self._pass))
            except CompactedError:
                self._pass = None
        return sorted(self._former | self._found)[: limits.ROWS]

    def _take(self, part: _Part) -> None:
        self._found = set(sorted(self._found.union(part.names))[: limits.ROWS])
        self.progress = {"examined": part.examined, "total": part.total, "unit": part.unit}
        if part.examined == part.total:
            self._former, self._found, self._pass = self._found, set(), None
            if part.unit == "key":
                self._next_pass = time.monotonic() + part.total / limits.SCANNED_KEYS_PER_SECOND

    async def _start(self) -> AsyncIterator[_Part]:
        """Choose the cheaper kind of pass. A read returns the keys of one lease, or thousands of any keys."""
        ids = array("q", await self._client.leases.list())
        if len(ids) > limits.EXAMINED_LEASES:
            with suppress(PermissionDeniedError):
                if await self._client.count(EVERYTHING) <= limits.SCANNED_KEYS_PER_LEASE * len(ids):
                    return self._examine_keys({b"%x" % lease_id for lease_id in ids})
        return self._examine_leases(ids)

    async def _examine_keys(self, leases: Container[bytes]) -> AsyncIterator[_Part]:
        """Compare the end of each key with the IDs. etcd may leave out the lease if a read has no values."""
        names: set[bytes] = set()
        examined, due = 0, time.monotonic() + limits.POLL_SECONDS / 2
        async for keys in scan(self._client, EVERYTHING, keys_only=True):
            for kv in keys:
                name, slash, end = kv.key.rpartition(b"/")
                is_place = slash and end in leases and kv.lease in (0, int(end, 16))
                if is_place and len(names) < limits.ROWS and len(kv.key) <= limits.LISTED_BYTES:
                    names.add(name)
            examined += len(keys)
            if not keys.more or time.monotonic() > due:
                yield _Part(names, examined, keys.total, "key")
                due = time.monotonic() + limits.POLL_SECONDS / 2

    async def _examine_leases(self, ids: Sequence[int]) -> AsyncIterator[_Part]:
        for at in range(0, len(ids) or 1, limits.EXAMINED_LEASES):
            some = ids[at : at + limits.EXAMINED_LEASES]
            names = await read_each(self._names.get, some)
            yield _Part([*chain(*names)], at + len(some), len(ids), "lease")

    async def _read_names(self, lease_id: int) -> tuple[list[bytes], float]:
        found, end = await read_keys(self._client, lease_id), b"/%x" % lease_id
        keys = (key for key in found.keys if key.endswith(end) and len(key) <= limits.LISTED_BYTES)
        return [key.removesuffix(end) for key in islice(keys, limits.ROWS)], found.keep_seconds


def follow(call: PageCall) -> AsyncGenerator[Answer]:
    """Follow one ``queue``. Without its name, follow the first queues, and name the ``others``."""
    name, search = call.data("queue", b""), _NameSearch(call.client)
    if len(name) > limits.LISTED_BYTES:
        raise ConsoleError("invalid", f"the name has more than {limits.LISTED_BYTES} bytes")
    reads = PacedReads(partial(_read_queue, call.client, limits.PLACES if name else limits.FIRST_PLACES))

    async def poll() -> Answer:
        names = [name] if name else await search.step()
        queues = await read_each(reads.get, names[: limits.QUEUES])
        leases = {int(place["lease"], 16) for queue in queues for place in queue["places"] if place["lease"]}
        return {
            "queues": queues,
            "others": names[limits.QUEUES :],
            "search": search.progress,
            "times": await read_times(call.client, list(leases)),
            "age_seconds": age_seconds(reads),
        }

    return changed_fields(poll)


async def _read_queue(client: AsyncClient, most_places: int, name: bytes) -> tuple[Answer, float]:
    """Return the first places of a queue, or why they are ``hidden``, and the time until the next read."""
    keys = prefix(name + b"/")
    queue: Answer = {"name": name, "count": 0, "places": [], "hidden": None}
    try:
        count = await client.count(keys)
    except PermissionDeniedError:
        return queue | {"hidden": "denied"}, 0
    seconds = count / limits.QUEUE_KEYS_PER_SECOND
    if count > limits.QUEUE_KEYS:
        return queue | {"count": count, "hidden": "too_many"}, seconds
    found = await client.range(keys, sort_by="create_revision", limit=most_places)
    seconds += sum(len(kv.key) + len(kv.value) for kv in found) / limits.QUEUE_BYTES_PER_SECOND
    return queue | {"count": found.total, "places": [_place(kv) for kv in found]}, seconds


def _place(kv: KeyValue) -> Answer:
    return {
        "key": shortened(kv.key),
        "value": shortened(kv.value),
        "since": kv.create_revision,
        "lease": f"{kv.lease:016x}" if kv.lease else None,
    }
