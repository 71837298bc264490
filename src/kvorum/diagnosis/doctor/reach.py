"""Tells "this machine cannot reach a member" from "the cluster cannot", by asking the members that answer.

Through a tunnel or one published port, all other members are out of reach although they are healthy. So their
silence proves nothing. A linearizable read proves a quorum, and the members know their own connections.
A member at its connection limit refuses gRPC, but still serves its metrics, which name that cause.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import final

from kvorum.client import AsyncClient, EtcdError, Tls
from kvorum.client.address import Address, parse_address
from kvorum.diagnosis import inspect, limits, metric_lines
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import LocatedMember
from kvorum.errors import ERR_PERMISSION_DENIED, ERR_USER_EMPTY
from kvorum.proto import rpc_pb2 as pb


@final
@dataclass(frozen=True)
class Reach:
    """What the members that answer know about the others. It is empty if all members answer."""

    has_read: bool = False
    """Whether a linearizable read has succeeded."""
    connections: Mapping[int, frozenset[int]] = field(default_factory=dict)
    """For each voter that has served such a read and reports its connections: the peers that it reaches."""
    full: Mapping[int, str] = field(default_factory=dict)
    """The members that do not answer because they are at their connection limit, each with an endpoint."""

    def is_connected(self, member_id: int) -> bool | None:
        """Return whether all these voters reach a member, or None if none of them reports that.

        One voter is not enough: etcd that has joined a cluster may report a closed connection as open.
        """
        return all(member_id in peers for peers in self.connections.values()) if self.connections else None


async def reach_of(client: AsyncClient, located: Sequence[LocatedMember], tls: Tls | None) -> Reach:
    """Ask the voters that have a leader. No call adds a log entry."""
    if all(one.status for one in located):
        return Reach()
    client = client.with_timeout(limits.STATUS_SECONDS)
    asked = [one for one in located if one.status and one.status.leader_id and not one.member.is_learner]
    reads, peers = await asyncio.gather(
        asyncio.gather(*(_can_read(client, one) for one in asked)),
        asyncio.gather(*(_peers_of(client, one.endpoint, tls) for one in asked)),
    )
    answers = zip(asked, reads, peers, strict=True)
    return Reach(any(reads), {one.member.id: ids for one, read, ids in answers if read and ids is not None})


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


async def full_members(
    located: Sequence[LocatedMember], endpoints: Sequence[Address], tls: Tls | None
) -> dict[int, str]:
    """Return ``Reach.full``."""
    full: dict[int, str] = {}

    async def ask(endpoint: str) -> None:
        with suppress(NoResponseError):
            lines = metric_lines.MetricLines((await metric_lines.fetch(endpoint, tls)).body.decode("latin-1"))
            if lines.has_problem("connections"):
                full.setdefault(lines.member_id(), endpoint)

    await asyncio.gather(*map(ask, {one.endpoint for one in unanswered(located, endpoints, tls)}))
    return full


async def _can_read(client: AsyncClient, found: LocatedMember) -> bool:
    """Return whether a member serves a linearizable read.

    The list of members needs no permission, and no rate limit refuses it. But etcd 3.4 lists the members
    without a quorum. It checks the permission for a key after it has confirmed the quorum.
    """
    endpoint = found.endpoint
    if found.status and found.status.version.startswith(("3.3.", "3.4.")):
        try:
            await client.call("KV/Range", pb.RangeRequest(key=b"\0"), pb.RangeResponse, endpoint=endpoint)
        except EtcdError as error:
            return error.message in (ERR_PERMISSION_DENIED.message, ERR_USER_EMPTY.message)
        return True
    with suppress(EtcdError):
        request = pb.MemberListRequest(linearizable=True)
        await client.call("Cluster/MemberList", request, pb.MemberListResponse, endpoint=endpoint)
        return True
    return False


async def _peers_of(client: AsyncClient, endpoint: str, tls: Tls | None) -> frozenset[int] | None:
    """Return the members to which one is connected. Its port may serve gRPC without ``/metrics``."""
    with suppress(EtcdError):
        if peers := (await inspect.vitals(client, endpoint)).peers:
            return frozenset(peer.id for peer in peers if peer.is_connected)
    with suppress(NoResponseError):
        page = await metric_lines.fetch(endpoint, tls)
        return metric_lines.MetricLines(page.body.decode("latin-1")).active_peers()
    return None
