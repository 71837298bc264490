"""What takes space besides the keys of the v3 API: leases, users and roles, and the v2 store."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final

from kvorum.base.golang import human_bytes
from kvorum.client import AsyncClient, EtcdError
from kvorum.diagnosis import inspect, limits
from kvorum.errors import PERMISSION_DENIED
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.checkup_pb2 import VitalsResponse

LEASES: Final = "leases"
V2_KEYS: Final = "v2 keys"
"""The only kind to which the quota does not apply."""


@final
class OtherData(NamedTuple):
    """The records of one kind. ``size_bytes`` is that of their pages in the database, or None for etcd."""

    kind: str
    records: int
    size_bytes: int | None = None

    def __str__(self) -> str:
        size = "" if self.size_bytes is None else f" ({human_bytes(self.size_bytes)})"
        return f"{self.records:,} {self.kind}{size}"


def in_vitals(vitals: VitalsResponse) -> list[OtherData]:
    return [OtherData(one.kind, one.records, one.size_bytes) for one in vitals.other_data]


async def of_etcd(client: AsyncClient, endpoint: str | None) -> list[OtherData]:
    """Return the number of leases. Listing users and roles would add entries to etcd's log.

    Raises:
        EtcdError: The member does not answer, or the user may not list the leases.
    """
    request, response = pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse
    count = len((await client.call("Lease/LeaseLeases", request, response, endpoint=endpoint)).leases)
    return [OtherData(LEASES, count)] if count else []


async def measure(client: AsyncClient) -> Sequence[OtherData]:
    """Return the kinds of which the cluster has records, as far as the user may see them.

    Of etcd, only the number of leases is known.

    Raises:
        EtcdError: No member answers.
    """
    with suppress(inspect.NeedsKvorumError):
        return in_vitals(await inspect.vitals(client, None, limits.SIZES_SECONDS))
    try:
        return await of_etcd(client.with_timeout(limits.SIZES_SECONDS), None)
    except EtcdError as error:
        if error.code == PERMISSION_DENIED:
            return []
        raise
