"""Locks and elections, as queues.

Each client in a queue has a key ``<name>/<its lease in hexadecimal>``. The oldest key below ``<name>/`` has
its turn, whatever its form. The console finds the names in the keys of leases, so it reads no other keys.
"""

from array import array
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from itertools import islice
from typing import Final, final

from kvorum.client import AsyncClient, KeyValue, PermissionDeniedError, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.leases import read_keys, read_times, shortened
from kvorum.console.polling import PacedReads, changed_fields, read_each


@final
class _NameSearch:
    """Examines all leases in passes, some in each step. A name stays until a whole pass has missed it."""

    def __init__(self, client: AsyncClient) -> None:
        self._client: Final = client
        self._names: Final = PacedReads(self._read_names)
        self._former: set[bytes] = set()
        self._found: set[bytes] = set()
        self.ids: Sequence[int] = ()
        self.examined = 0

    async def step(self) -> list[bytes]:
        """Examine the next leases, and return the names so far."""
        if self.examined == len(self.ids):
            self.ids, self.examined = array("q", await self._client.leases.list()), 0
        some = self.ids[self.examined : self.examined + limits.EXAMINED_LEASES]
        names = await read_each(self._names.get, some)
        self._found = set(sorted(self._found.union(*names))[: limits.ROWS])
        self.examined += len(some)
        if self.examined == len(self.ids):
            self._former, self._found = self._found, set()
        return sorted(self._former | self._found)[: limits.ROWS]

    async def _read_names(self, lease_id: int) -> tuple[list[bytes], float]:
        found, end = await read_keys(self._client, lease_id), b"/%x" % lease_id
        keys = (key for key in found.keys if key.endswith(end) and len(key) <= limits.LISTED_BYTES)
        return [key.removesuffix(end) for key in islice(keys, limits.ROWS)], found.keep_seconds


def follow(call: PageCall) -> AsyncGenerator[Answer, None]:
    """Follow one ``queue``. Without its name, follow the first queues, and name the ``others``."""
    name, search = call.data("queue", b""), _NameSearch(call.client)
    if len(name) > limits.LISTED_BYTES:
        raise ConsoleError("invalid", f"the name has more than {limits.LISTED_BYTES} bytes")
    reads = PacedReads(partial(_read_queue, call.client, limits.PLACES if name else limits.FIRST_PLACES))

    async def look() -> Answer:
        names = [name] if name else await search.step()
        queues = await read_each(reads.get, names[: limits.QUEUES])
        leases = {int(place["lease"], 16) for queue in queues for place in queue["places"] if place["lease"]}
        return {
            "queues": queues,
            "others": names[limits.QUEUES :],
            "search": {"examined": search.examined, "total": len(search.ids)},
            "times": await read_times(call.client, list(leases)),
        }

    return changed_fields(look)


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
