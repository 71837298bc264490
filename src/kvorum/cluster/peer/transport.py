"""`PeerTransport` sends messages to the other members.

``send`` queues each message at its peer, then writes once to each of these peers. It never blocks. Messages
that cannot be written wait in bounded queues; Raft repeats those that are lost. One timer sends the
heartbeats of all streams. Source of behaviour: etcd ``rafthttp/transport.go``.
"""

import asyncio
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Final, final

from kvorum.base import limits
from kvorum.base.fault_tolerance import BrokenLink
from kvorum.base.urls import Url, parse_url
from kvorum.cluster.peer import headers
from kvorum.cluster.peer.codec import EntryFrames, status_heartbeat
from kvorum.cluster.peer.gate import PeerGate
from kvorum.cluster.peer.handlers import RaftHandlers
from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.interfaces import LocalMember
from kvorum.cluster.peer.link_state import encode_report
from kvorum.cluster.peer.metrics import PeerMetrics
from kvorum.cluster.peer.peer import Peer, Remote
from kvorum.cluster.peer.peer_context import Link, PeerActivity, UrlPicker
from kvorum.net.host_names import Connect, connect
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest
from kvorum.net.tls.dial import ClientTls
from kvorum.raft.types import MSG_SNAP, NONE, Message
from kvorum.runtime.tasks import Tasks
from kvorum.telemetry.closed_connections import Refusals
from kvorum.telemetry.logging import Logger, hex_id

PEER_REMOTES: Final = 64
"""Unknown members that contacted this one (``X-PeerURLs``). Any request may name one, so the oldest is
evicted when there are more (etcd: no bound)."""


@final
class PeerTransport:
    """Carries messages and snapshots to and from the other members. Use it on the event loop only.

    Args:
        member: receives messages and reports of failures.
        tls: our certificate for peers with ``https`` URLs.
        connect_seconds: longest wait for a connection (etcd: one second and one election timeout).
        clock: the clock of ``active_since``, in seconds.
        wall_clock: the time that probes of other members get, in seconds since 1970.
        local_host: the local IP address of connections; empty for the kernel's choice.
        connect: opens a TCP connection.
        gate: decides which processes may send requests; by default all.
        refusals: counts the streams of removed members and of other clusters.
    """

    def __init__(
        self,
        identity: MemberIdentity,
        member: LocalMember,
        log: Logger,
        *,
        tls: ClientTls | ssl.SSLContext | None = None,
        connect_seconds: float = limits.PEER_CONNECT_SECONDS,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
        local_host: str = "",
        connect: Connect = connect,
        gate: PeerGate | None = None,
        refusals: Refusals | None = None,
    ) -> None:
        self.identity: Final = identity
        self.metrics: Final = PeerMetrics(hex_id(identity.member_id))
        self.client: Final = HttpClient(
            tls=tls, connect_seconds=connect_seconds, local_host=local_host, connect=connect
        )
        """For requests to peers other than Raft's. Connections are kept alive."""
        self._streams: Final = HttpClient(
            tls=tls, connect_seconds=connect_seconds, keep_alive=False, local_host=local_host, connect=connect
        )
        self.member: Final = member
        self.gate: Final = gate or PeerGate()
        self._ignored: Final = self.gate.ignored
        self.log: Final = log
        self._clock: Final = clock
        self.tasks: Final = Tasks(log)
        self._frames: Final = EntryFrames()
        self._peers: Final[dict[int, Peer]] = {}
        self._remotes: Final[dict[int, Remote]] = {}
        self._stopped = False
        self.is_terminating = False
        """Whether the streams' heartbeats say that this member only waits for its turn to stop."""
        self._handlers: Final = RaftHandlers(self, wall_clock, refusals or Refusals(clock))
        self._heartbeat_timer = asyncio.get_running_loop().call_later(
            limits.PEER_HEARTBEAT_SECONDS, self._send_heartbeats
        )

    def install(self, server: HttpServer) -> None:
        self._handlers.install(server)

    def send(self, messages: Sequence[Message]) -> None:
        """Send each message to its member. Messages to unknown members and other histories are dropped."""
        touched: list[Peer] = []
        peers, ignored = self._peers, self._ignored
        for message in messages:
            to = message.to
            peer = peers.get(to)
            if peer is not None and not (ignored and to in ignored):
                peer.send(message)
                touched.append(peer)
            elif to != NONE:
                self._send_elsewhere(message)
        for peer in touched:
            peer.flush()

    # --- peers ----------------------------------------------------------------------------------------------

    def add_peer(self, member_id: int, urls: Sequence[Url | str]) -> None:
        """Connect to a member. Does nothing if it is a peer already."""
        if self._stopped or member_id in self._peers:
            return
        remote = self._remotes.pop(member_id, None)
        if remote is not None:
            remote.stop()
        peer = self._peers[member_id] = Peer(self._link(member_id, urls), self._frames)
        if remote is not None:
            peer.applies_v2, peer.is_kvorum = remote.applies_v2, remote.is_kvorum
        self.log.info("added remote peer", self._added(member_id, urls))

    def add_remote(self, member_id: int, urls: Sequence[Url | str]) -> None:
        """Add a sender that is not in our member list yet, so that it can be answered.

        Does nothing if it is known already.
        """
        known = member_id in self._peers or member_id in self._remotes or member_id == self.identity.member_id
        if self._stopped or known:
            return
        while len(self._remotes) >= PEER_REMOTES:
            self._remotes.pop(next(iter(self._remotes))).stop()
        self._remotes[member_id] = Remote(self._link(member_id, urls))
        self.log.info("added new remote peer", self._added(member_id, urls))

    def update_peer(self, member_id: int, urls: Sequence[Url | str]) -> None:
        """Set the URLs of a peer, whose open streams stay open. Does nothing if the member is not a peer."""
        peer = self._peers.get(member_id)
        if peer is not None:
            peer.link.picker.update(_urls(urls))
            local = hex_id(self.identity.member_id)
            self.log.info("updated remote peer", {
                "local-member-id": local, "updated-remote-peer-id": hex_id(member_id),
                "updated-remote-peer-urls": [str(url) for url in urls]})  # fmt: skip

    def remove_peer(self, member_id: int) -> None:
        """Disconnect from a member. Does nothing if it is not a peer."""
        peer = self._peers.pop(member_id, None)
        if peer is not None:
            peer.stop()
            self.log.info("removed remote peer", {
                "local-member-id": hex_id(self.identity.member_id),
                "removed-remote-peer-id": hex_id(member_id)})  # fmt: skip

    def remove_all(self) -> None:
        for member_id in list(self._peers):
            self.remove_peer(member_id)

    def clock_drifts(self) -> dict[int, float]:
        """Return the least difference in seconds for each peer whose clock is beyond the tolerance."""
        drifts = {member_id: peer.prober.excess_drift_seconds for member_id, peer in self._peers.items()}
        return {member_id: seconds for member_id, seconds in drifts.items() if seconds}

    def active_since(self, member_id: int) -> float | None:
        """Return the time (of ``clock``) since which a member is reachable, or None if it is not."""
        peer = self._peers.get(member_id)
        return None if peer is None else peer.link.status.since

    def applies_v2(self, member_id: int) -> bool | None:
        """Return whether a member applies v2 requests from the log, or None if it has not connected yet."""
        sender = self._peers.get(member_id) or self._remotes.get(member_id)
        return None if sender is None else sender.applies_v2

    def has_old_tokens(self) -> bool:
        """Return whether a connected member numbers simple tokens as etcd did up to 3.5.2."""
        return any(peer.has_old_tokens for peer in self._peers.values())

    def active_peers(self) -> int:
        return sum(peer.link.status.is_active for peer in self._peers.values())

    def broken_links(self) -> list[BrokenLink]:
        """Return this member's broken links, and those that its peers report. A link may occur twice."""
        reported = [link for peer in self._peers.values() for link in peer.reported_links()]
        return self._own_broken_links() + reported

    async def stop(self) -> None:
        """Close every connection and cancel every task."""
        self._stopped = True
        self._heartbeat_timer.cancel()
        for remote in self._remotes.values():
            remote.stop()
        self._remotes.clear()
        self.remove_all()
        await self.tasks.stop()
        await self._handlers.stop()
        self._streams.close()
        self.client.close()
        await self._streams.wait_closed()
        await self.client.wait_closed()

    # --- what the handlers call -----------------------------------------------------------------------------

    def peer(self, member_id: int) -> Peer | None:
        return self._peers.get(member_id)

    def note_sender(self, request: HttpRequest) -> None:
        """Note the release of a request's sender. Add the sender as a remote if it is unknown.

        The headers are ``X-Server-From`` and ``X-PeerURLs``. Raises ValueError for an invalid version.
        """
        found = headers.sender_urls(request)
        if found is None or self.member.is_removed(found[0]):
            return
        self.add_remote(*found)
        sender = self._peers.get(found[0]) or self._remotes.get(found[0])
        if sender is not None:
            sender.applies_v2, sender.is_kvorum = headers.applies_v2(request), headers.is_kvorum(request)

    # --- within ---------------------------------------------------------------------------------------------

    def _send_elsewhere(self, message: Message) -> None:
        remote = self._remotes.get(message.to)
        if message.type == MSG_SNAP:
            self.member.snapshot_sent(message.to, False)
        elif remote is not None:
            remote.send(message)
        else:
            self.log.debug("ignored message send request; unknown remote peer target",
                           unknown_target_peer_id=hex_id(message.to))  # fmt: skip
            self.member.not_sent(message)

    def _send_heartbeats(self) -> None:
        self._heartbeat_timer = asyncio.get_running_loop().call_later(
            limits.PEER_HEARTBEAT_SECONDS, self._send_heartbeats
        )
        heartbeat = status_heartbeat(self.is_terminating, encode_report(self._own_broken_links()))
        for peer in self._peers.values():
            peer.send_heartbeat(heartbeat)

    def _own_broken_links(self) -> list[BrokenLink]:
        now = asyncio.get_running_loop().time()
        return [link for peer in self._peers.values() for link in peer.broken_links(now)]

    def _link(self, member_id: int, urls: Sequence[Url | str]) -> Link:
        return Link(
            peer_id=member_id,
            identity=self.identity,
            member=self.member,
            log=self.log,
            metrics=self.metrics,
            tasks=self.tasks,
            picker=UrlPicker(_urls(urls)),
            status=PeerActivity(member_id, self.log, self.metrics, self._clock),
            streams=self._streams,
            posts=self.client,
        )

    def _added(self, member_id: int, urls: Sequence[Url | str]) -> dict[str, object]:
        local = hex_id(self.identity.member_id)
        texts = [str(url) for url in urls]
        return {"local-member-id": local, "remote-peer-id": hex_id(member_id), "remote-peer-urls": texts}


def _urls(urls: Sequence[Url | str]) -> tuple[Url, ...]:
    return tuple(sorted((parse_url(url) if isinstance(url, str) else url for url in urls), key=str))
