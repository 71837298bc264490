"""Tells "this machine cannot reach a member" from "the cluster cannot", by asking the members that answer.

Through a tunnel or one published port, all other members are out of reach although they are healthy. So their
silence proves nothing. A linearizable read proves a quorum, and the members know their own connections.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import NamedTuple, final

from kvorum.base.fault_tolerance import BrokenLink, fault_tolerance, links_among
from kvorum.client import AsyncClient, EtcdError, Tls
from kvorum.client.address import Address, parse_address
from kvorum.diagnosis import inspect, limits, metric_lines
from kvorum.diagnosis.doctor.probes import EndpointProbe, read_once
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import LocatedMember


@final
class PeerView(NamedTuple):
    """What one member says about the network."""

    connected: frozenset[int]
    broken: Sequence[BrokenLink] | None = None
    """None for etcd, which reports neither directions nor the links of its peers."""


@final
@dataclass(frozen=True)
class Reach:
    """What the members that answer know about the others. If all answer, only ``broken`` is filled."""

    has_read: bool = False
    """Whether a linearizable read has succeeded."""
    connections: Mapping[int, frozenset[int]] = field(default_factory=dict)
    """For each voter that has served such a read and reports its connections: the peers that it reaches."""
    broken: Sequence[BrokenLink] = ()

    def is_connected(self, member_id: int) -> bool | None:
        """Return whether all these voters reach a member, or None if none of them reports that.

        One voter is not enough: etcd that has joined a cluster may report a closed connection as open.
        """
        return all(member_id in peers for peers in self.connections.values()) if self.connections else None

    def broken_links(self, located: Sequence[LocatedMember]) -> list[BrokenLink]:
        """Return the broken links between running voters. The network is not to blame for the others."""
        running = (found.member for found in located if found.status or self.is_connected(found.member.id))
        return links_among([member.id for member in running if not member.is_learner], self.broken)

    def can_lose(self, located: Sequence[LocatedMember], failing: Sequence[int] = ()) -> int | None:
        """Return how many more voters may fail besides ``failing``, or None if that is not known."""
        works = {
            found.member.id: bool(found.status.leader_id)
            if found.status
            else self.is_connected(found.member.id)
            for found in located
            if not found.member.is_learner
        }
        works |= dict.fromkeys(failing, False)
        if not works or None in works.values():
            return None
        return max(0, fault_tolerance(len(works), [voter for voter in works if works[voter]], self.broken))


async def reach_of(client: AsyncClient, located: Sequence[LocatedMember], tls: Tls | None) -> Reach:
    """Ask the voters that answer. No call adds a log entry."""
    if len(located) == 1:
        return Reach()
    client = client.with_timeout(limits.STATUS_SECONDS)
    voters = [found for found in located if found.status and not found.member.is_learner]
    following = [found for found in voters if found.status and found.status.leader_id]
    readers = [] if all(found.status for found in located) else following
    reads, views = await asyncio.gather(
        asyncio.gather(*(_can_read(client, found) for found in readers)), _views_of(client, voters, tls)
    )
    proven = [found.member.id for found, has_read in zip(readers, reads, strict=True) if has_read]
    connections = {voter: views[voter].connected for voter in proven if voter in views}
    reach = Reach(any(reads), connections, broken=combine_views(views))
    if not reach.broken_links(located):
        return reach
    await asyncio.sleep(limits.CONFIRM_LINK_SECONDS)  # a member that has just started is still connecting
    before = {frozenset((link.source, link.target)) for link in reach.broken}
    again = combine_views(views | await _views_of(client, voters, tls))
    return replace(reach, broken=[link for link in again if {link.source, link.target} in before])


def combine_views(views: Mapping[int, PeerView]) -> list[BrokenLink]:
    """Return the links that are broken according to all views, which are given by member ID.

    etcd may call a working peer inactive (etcd-io/etcd#14523), so such a view needs that peer's agreement.
    """
    links: list[BrokenLink] = []
    for member, view in views.items():
        if view.broken is not None:
            links.extend(view.broken)
            continue
        missing = views.keys() - view.connected - {member}
        links.extend(BrokenLink(member, peer) for peer in missing if member not in views[peer].connected)
    return links


def usable_addresses(urls: Sequence[str], endpoints: Sequence[Address], tls: Tls | None) -> list[Address]:
    """Return where to ask a member. As in ``locate``, a caller with TLS uses no advertised URL without it."""
    addresses = []
    needs_tls = tls is not None or any(address.secured for address in endpoints)
    for url in urls[: limits.CLIENT_URLS]:
        with suppress(ValueError):
            if (address := parse_address(url)).secured or not needs_tls:
                addresses.append(address)
    return addresses


def unanswered(
    located: Sequence[LocatedMember], endpoints: Sequence[Address], tls: Tls | None
) -> list[Address]:
    """Return the endpoints and advertised URLs from which there is no status."""
    silent = [one.member.client_urls for one in located if not one.status]
    addresses = [*endpoints, *(at for urls in silent for at in usable_addresses(urls, endpoints, tls))]
    return [at for at in addresses if all(at.endpoint != one.endpoint for one in located)]


async def _can_read(client: AsyncClient, found: LocatedMember) -> bool:
    """Return whether a member serves a linearizable read. Only etcd 3.4 lists members without a quorum."""
    is_old = bool(found.status and found.status.version.startswith(("3.3.", "3.4.")))
    with suppress(EtcdError):
        await read_once(client, EndpointProbe(found.endpoint, is_restricted=not is_old))
        return True
    return False


async def _views_of(
    client: AsyncClient, asked: Sequence[LocatedMember], tls: Tls | None
) -> dict[int, PeerView]:
    views = await asyncio.gather(*(_view_of(client, found.endpoint, tls) for found in asked))
    return {found.member.id: view for found, view in zip(asked, views, strict=True) if view is not None}


async def _view_of(client: AsyncClient, endpoint: str, tls: Tls | None) -> PeerView | None:
    """Return a member's view. Its port may serve gRPC without ``/metrics``."""
    with suppress(EtcdError):
        if (vitals := await inspect.vitals(client, endpoint)).peers:
            connected = frozenset(peer.id for peer in vitals.peers if peer.is_connected)
            broken = [BrokenLink(link.source, link.target, link.stalls) for link in vitals.broken_links]
            return PeerView(connected, broken)
    with suppress(NoResponseError):
        return PeerView((await metric_lines.read(endpoint, tls)).active_peers())
    return None
