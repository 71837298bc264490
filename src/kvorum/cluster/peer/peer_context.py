"""What the parts that talk to one peer share, such as whether it is reachable, and at which of its URLs.

Source of behaviour: etcd ``rafthttp/peer_status.go``, ``urlpick.go``.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, final

from kvorum.base.urls import Url
from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.interfaces import LocalMember
from kvorum.cluster.peer.metrics import PeerMetrics
from kvorum.net.http1.client import HttpClient
from kvorum.runtime.tasks import Tasks
from kvorum.telemetry.logging import Logger, hex_id


class MemberRemovedError(Exception):
    """A peer answered that this member was permanently removed from the cluster."""

    def __init__(self) -> None:
        super().__init__("the member has been permanently removed from the cluster")


@final
class PeerActivity:
    """The status of a peer. A success makes the peer active, and a failure makes it inactive."""

    __slots__ = ("_clock", "_log", "_metrics", "_name", "since")

    def __init__(self, peer_id: int, log: Logger, metrics: PeerMetrics, clock: Callable[[], float]) -> None:
        self._name: Final = hex_id(peer_id)
        self._log: Final = log
        self._metrics: Final = metrics
        self._clock: Final = clock
        self.since: float | None = None
        """Since when the peer is active, by the given clock; None while it is not."""
        metrics.active.setdefault(self._name, 0)

    @property
    def is_active(self) -> bool:
        """Whether the last attempt to reach the peer succeeded."""
        return self.since is not None

    def activate(self) -> None:
        if self.since is None:
            self._log.info("peer became active", peer_id=self._name)
            self.since = self._clock()
            self._metrics.active[self._name] = 1
            self._metrics.sent_failures.setdefault(self._name, 0)  # alerts need its rate from the start

    def deactivate(self, action: str, source: str, reason: BaseException | str) -> None:
        """Note a failure: ``action`` failed on ``source`` because of ``reason``."""
        text = f"failed to {action} {self._name} on {source} ({reason})"
        if self.since is None:
            self._log.debug("peer deactivated again", peer_id=self._name, error=text)
            return
        self._log.warn("peer became inactive (message send to peer failed)", peer_id=self._name, error=text)
        self.stop()
        self._metrics.disconnected[self._name] += 1

    def stop(self) -> None:
        """Mark the peer as inactive, because it was removed or has failed."""
        self.since = None
        self._metrics.active[self._name] = 0


@final
class UrlPicker:
    """Chooses one of a peer's URLs: the same until it fails, then the next."""

    __slots__ = ("_picked", "_urls")

    def __init__(self, urls: Sequence[Url]) -> None:
        self.update(urls)

    def update(self, urls: Sequence[Url]) -> None:
        """Set the URLs; there must be at least one."""
        assert urls, "a peer has a URL"
        self._urls = tuple(urls)
        self._picked = 0

    def pick(self) -> Url:
        return self._urls[self._picked]

    def unreachable(self, url: Url) -> None:
        """Switch to the next URL after a failure, unless another request has done so already."""
        if url == self._urls[self._picked]:
            self._picked = (self._picked + 1) % len(self._urls)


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

    def post_failed(self, url: Url, action: str, source: str, error: Exception) -> None:
        self.picker.unreachable(url)
        self.status.deactivate(action, source, error)
        self.metrics.sent_failures[self.name] += 1
        if isinstance(error, MemberRemovedError):
            self.member.removed_from_cluster(self.peer_id)
