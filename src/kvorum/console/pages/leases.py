"""Leases, the time that they have left, and their keys.

The API returns all leases, or all keys of a lease, in one answer. So a stream keeps a large answer for a time
that grows with its size.
"""

import heapq
from array import array
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from math import inf
from typing import NamedTuple, final

from kvorum.base.golang import MAX_INT64
from kvorum.client import AsyncClient, EtcdError, PermissionDeniedError
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError, before_write
from kvorum.console.clusters import PageCall
from kvorum.console.polling import PacedReads, age_seconds, changed_fields, read_each
from kvorum.errors import RESOURCE_EXHAUSTED
from kvorum.proto import rpc_pb2 as pb


@final
class KeysOfLease(NamedTuple):
    """The keys of a lease in any order, and the time until a stream may read them again."""

    keys: Sequence[bytes]
    keep_seconds: float
    hidden: str | None = None
    """Why the keys are missing: ``denied`` or ``too_many``."""


def follow(call: PageCall) -> AsyncGenerator[Answer]:
    """Follow the lease ``id``, or else some leases from the position ``start`` on, highest ID first."""
    chosen = [call.hex_id("id", signed=True)] if "id" in call else []
    wanted_start = 0 if chosen else call.number("start", 0, MAX_INT64)
    all_ids = PacedReads(_sorted_ids)
    summaries = PacedReads(partial(_read_summary, call.client, limits.ROWS if chosen else 1))

    async def poll() -> Answer:
        ids = chosen or await all_ids.get(call.client)
        start = wanted_start if wanted_start < len(ids) else 0
        shown = ids[start : start + limits.LEASES]
        leases = await read_each(summaries.get, shown)
        times = await read_times(call.client, shown)
        return {
            "part": {"start": start, "count": len(shown), "size": limits.LEASES, "total": len(ids)},
            "leases": [lease for lease in leases if lease["id"] in times],
            "times": times,
            "age_seconds": age_seconds(all_ids, summaries),
        }

    return changed_fields(poll)


async def preview(call: PageCall) -> Answer:
    """Return the first keys of the lease ``id``, and the ``digest`` of all of them."""
    found = await read_keys(call.client, call.hex_id("id", signed=True))
    return _summary(found, limits.ROWS) | {"digest": _digest(found)}


async def revoke(call: PageCall) -> None:
    """Revoke the lease ``id`` if its keys still have ``digest``. The API cannot do both in one step."""
    lease_id = call.hex_id("id", signed=True)
    with before_write():
        found = await read_keys(call.client, lease_id)
    if _digest(found) != call.text("digest"):
        raise ConsoleError("outdated", "the lease has other keys now, or no longer exists")
    await call.client.with_timeout(limits.REVOKE_SECONDS).leases.revoke(lease_id)


async def read_times(client: AsyncClient, ids: Sequence[int]) -> Answer:
    """Return the granted and the remaining seconds of those leases that exist, by ID."""
    statuses = await read_each(client.leases.status, ids)
    return {f"{one.id:016x}": {"ttl": one.ttl, "remaining": one.remaining} for one in statuses if one}


async def read_keys(client: AsyncClient, lease_id: int) -> KeysOfLease:
    """Return the keys of a lease. A lease that has ended has no keys."""
    request = pb.LeaseTimeToLiveRequest(ID=lease_id, keys=True)
    try:
        found = await client.call(
            "Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse, repeatable=True
        )
    except PermissionDeniedError:
        return KeysOfLease((), 0, "denied")
    except EtcdError as error:
        if error.code != RESOURCE_EXHAUSTED or "larger than max" not in error.message:
            raise
        return KeysOfLease((), inf, "too_many")
    return KeysOfLease(found.keys, found.ByteSize() / limits.LEASE_KEY_BYTES_PER_SECOND)


def shortened(data: bytes) -> Answer:
    return {"head": data[: limits.LISTED_BYTES], "size": len(data)}


async def _sorted_ids(client: AsyncClient) -> tuple[Sequence[int], float]:
    ids = array("q", sorted(await client.leases.list(), reverse=True))
    return ids, len(ids) / limits.LISTED_LEASES_PER_SECOND


async def _read_summary(client: AsyncClient, most_keys: int, lease_id: int) -> tuple[Answer, float]:
    found = await read_keys(client, lease_id)
    return {"id": f"{lease_id:016x}"} | _summary(found, most_keys), found.keep_seconds


def _summary(found: KeysOfLease, most_keys: int) -> Answer:
    first = heapq.nsmallest(most_keys, found.keys)
    return {"keys": [shortened(key) for key in first], "count": len(found.keys), "hidden": found.hidden}


def _digest(found: KeysOfLease) -> str:
    """Return a digest that does not depend on the order of the keys. It is valid only in this process."""
    return found.hidden or f"{sum(map(hash, found.keys)):x}"
