"""What the parts that talk to one peer share."""

from dataclasses import dataclass
from functools import cached_property
from typing import final

from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.interfaces import LocalMember
from kvorum.cluster.peer.metrics import PeerMetrics
from kvorum.cluster.peer.status import PeerActivity, UrlPicker
from kvorum.net.http1.client import HttpClient
from kvorum.runtime.tasks import Tasks
from kvorum.telemetry.logging import Logger, hex_id


class MemberRemovedError(Exception):
    """A peer answered that this member was permanently removed from the cluster."""

    def __init__(self) -> None:
        super().__init__("the member has been permanently removed from the cluster")


@final
@dataclass(frozen=True)
class Link:
    """A peer (or remote), and what is needed to talk to it."""

    peer_id: int
    identity: MemberIdentity
    member: LocalMember
    log: Logger
    metrics: PeerMetrics
    tasks: Tasks
    picker: UrlPicker
    status: PeerActivity
    streams: HttpClient
    """For streams, whose connections are used once."""
    posts: HttpClient
    """For all other requests."""

    @cached_property
    def name(self) -> str:
        """The peer's id as text."""
        return hex_id(self.peer_id)

    @property
    def local_name(self) -> str:
        """Our own id as text."""
        return hex_id(self.identity.member_id)

    @property
    def fields(self) -> dict[str, object]:
        """Both ids, for the log."""
        return {"local-member-id": self.local_name, "remote-peer-id": self.name}
