"""The records of the table ``lease``: ``leasepb.Lease`` by ID (``keyset.name_of``).

Source: etcd ``server/lease/lessor.go`` (persistTo, int64ToBytes). As in etcd 3.6, a checkpoint's remaining
TTL is always stored.
"""

from collections.abc import Iterator

from kvorum.base.tables import BackendTable
from kvorum.proto.lease_pb2 import Lease
from kvorum.proto.wire import varint


def encode(lease_id: int, ttl: int, remaining: int) -> bytes:
    """Return a lease's record. TTLs are in seconds; ``remaining`` is 0 without a checkpoint."""
    fields = b"\x08" + varint(lease_id) + b"\x10" + varint(ttl)
    return fields + b"\x18" + varint(remaining) if remaining else fields


def load(table: BackendTable) -> Iterator[tuple[int, int, int]]:
    """Yield the leases of the table as (ID, TTL, remaining TTL or 0)."""
    for _, value in table.iterate():
        lease = Lease.FromString(value)
        yield lease.ID, lease.TTL, lease.RemainingTTL
