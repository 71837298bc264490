"""The members of a cluster."""

from collections.abc import Iterator, Sequence
from typing import cast

from kvorum.client.hidden import safe_repr
lazy from kvorum.etcd3.client import Alarm, MultiEndpointEtcd3Client

__all__ = ["Member"]


class Member:
    """A member as the cluster has listed it. One that has never started has no name and no client URLs."""

    def __init__(
        self,
        id: int,  # noqa: A002 - python-etcd3's name
        name: str,
        peer_urls: Sequence[str],
        client_urls: Sequence[str],
        etcd_client: MultiEndpointEtcd3Client | None = None,
    ) -> None:
        self.id = id
        self.name = name
        self.peer_urls = peer_urls
        self.client_urls = client_urls
        self._etcd_client = cast("MultiEndpointEtcd3Client", etcd_client)

    def __str__(self) -> str:
        return f"Member {self.id}: peer urls: {self.peer_urls}, client urls: {self.client_urls}"

    @safe_repr
    def __repr__(self) -> str:
        return f"Member({self.id}, {self.name!r}, {self.peer_urls}, {self.client_urls})"

    @property
    def active_alarms(self) -> Iterator[Alarm]:
        """The result of ``list_alarms`` with this member's ID."""
        return self._etcd_client.list_alarms(member_id=self.id)

    def update(self, peer_urls: Sequence[str]) -> None:
        """Change the URLs at which the other members reach this one."""
        self._etcd_client.update_member(self.id, peer_urls)

    def remove(self) -> None:
        """Take the member out of its cluster."""
        self._etcd_client.remove_member(self.id)
