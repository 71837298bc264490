"""Which leases ``lease prune`` revokes, and a sample that tells the doctor whether it would revoke any."""

import asyncio
from typing import Final, NamedTuple, final

from kvorum.client import AsyncClient
from kvorum.diagnosis import limits
from kvorum.proto import rpc_pb2 as pb

MIN_TTL_MINUTES: Final = 10
"""The default of ``--min-ttl``."""


@final
class LeaseSample(NamedTuple):
    """Some of the leases without keys: those that ``lease prune`` revokes, skips as recent, and keeps."""

    abandoned: int = 0
    recent: int = 0
    expiring: int = 0


def is_recent(lease: pb.LeaseTimeToLiveResponse) -> bool:
    """Return whether a client may still renew a lease. Clients do that after about a third of its TTL."""
    return lease.grantedTTL < 2 * lease.TTL


async def sample(client: AsyncClient, endpoint: str) -> LeaseSample:
    """Examine leases from all parts of the list. Raises EtcdError, also if the user may not see them."""
    listed = await client.call(
        "Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse, endpoint=endpoint
    )
    chosen = listed.leases[:: len(listed.leases) // limits.SAMPLED_LEASES + 1]
    method, response = "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveResponse
    requests = [pb.LeaseTimeToLiveRequest(ID=one.ID, keys=True) for one in chosen]
    found = await asyncio.gather(*(client.call(method, one, response, endpoint=endpoint) for one in requests))
    keyless = [one for one in found if not one.keys]
    lasting = [one for one in keyless if one.TTL >= MIN_TTL_MINUTES * 60]
    recent = sum(map(is_recent, lasting))
    return LeaseSample(len(lasting) - recent, recent, len(keyless) - len(lasting))
