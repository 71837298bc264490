"""Leases, which the program renews itself."""

from collections.abc import Sequence
from typing import cast

from kvorum.client.hidden import safe_repr
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.etcd3.client import MultiEndpointEtcd3Client

__all__ = ["Lease"]


class Lease:
    """A lease. It expires ``ttl`` seconds after it was granted or last refreshed, and its keys with it."""

    def __init__(self, lease_id: int, ttl: int, etcd_client: MultiEndpointEtcd3Client | None = None) -> None:
        self.id = lease_id
        self.ttl = ttl
        self.etcd_client = cast("MultiEndpointEtcd3Client", etcd_client)

    @safe_repr
    def __repr__(self) -> str:
        return f"Lease(lease_id={self.id}, ttl={self.ttl})"

    def refresh(self) -> list[pb.LeaseKeepAliveResponse]:
        """Renew the lease once. The ``TTL`` of the only response is 0 if the lease has expired."""
        return [*self.etcd_client.refresh_lease(self.id)]

    def revoke(self) -> None:
        """End the lease, and delete its keys."""
        self.etcd_client.revoke_lease(self.id)

    @property
    def remaining_ttl(self) -> int:
        """The seconds until the lease expires, or -1 if it has expired. Each use asks the cluster."""
        return self.etcd_client.get_lease_info(self.id).TTL

    @property
    def granted_ttl(self) -> int:
        """The seconds for which a refresh renews the lease. Each use asks the cluster."""
        return self.etcd_client.get_lease_info(self.id).grantedTTL

    @property
    def keys(self) -> Sequence[bytes]:
        """The keys that are attached to the lease. Each use asks the cluster."""
        return self.etcd_client.get_lease_info(self.id).keys
