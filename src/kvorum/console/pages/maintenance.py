"""Maintenance: change the members, move the leader, compact, defragment, disarm, take a snapshot."""

import hashlib
from collections.abc import AsyncGenerator, Sequence

from kvorum.base.golang import MAX_INT64
from kvorum.base.urls import parse_dialled_urls
from kvorum.client import CompactedError
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError, before_write
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate, voters_of
from kvorum.diagnosis.members import LocatedMember, leader_of
from kvorum.proto import rpc_pb2 as pb


async def add_learner(call: PageCall) -> Answer:
    """Add a learner with ``peer_urls``, which are separated by commas."""
    urls = [url.strip() for url in call.text("peer_urls").split(",", limits.PEER_URLS)]
    if len(urls) > limits.PEER_URLS:
        raise ConsoleError("invalid", f"there are more than {limits.PEER_URLS} peer URLs")
    try:
        parse_dialled_urls(urls)
    except ValueError as error:
        raise ConsoleError("invalid", str(error)) from None
    return {"id": f"{(await call.client.members.add(urls, learner=True)).id:x}"}


async def promote(call: PageCall) -> None:
    """Give the learner ``id`` a vote, if the cluster still has these ``voters``."""
    request = pb.MemberPromoteRequest(ID=call.hex_id("id"))
    endpoint = await _prepare_change(call, request.ID)
    await call.client.call("Cluster/MemberPromote", request, pb.MemberPromoteResponse, endpoint=endpoint)


async def remove(call: PageCall) -> None:
    """Remove the member ``id``, if the cluster still has these ``voters``."""
    request = pb.MemberRemoveRequest(ID=call.hex_id("id"))
    if call.text("voters") == f"{request.ID:x}":  # etcd may panic
        raise ConsoleError("invalid", "a cluster needs at least one voter")
    endpoint = await _prepare_change(call, request.ID)
    await call.client.call("Cluster/MemberRemove", request, pb.MemberRemoveResponse, endpoint=endpoint)


async def _prepare_change(call: PageCall, member_id: int) -> str | None:
    """Check that the page has described the present quorum, and return the best endpoint for the change.

    A member that removes itself may stop before it answers. A follower of etcd 3.5.1 forwards a
    promotion without the user's token.
    """
    with before_write():
        located, members = await locate(call), await call.client.members.list()
    if voters_of(members) != call.text("voters"):
        raise ConsoleError("outdated", "the voters have changed")
    others = [
        one for one in located if one.status and not one.member.is_learner and one.member.id != member_id
    ]
    leader_id = leader_of(located)
    return max(others, key=lambda one: one.member.id == leader_id).endpoint if others else None


async def move_leader(call: PageCall) -> None:
    """Make the member ``id`` the leader. Only the present leader accepts this call."""
    request = pb.MoveLeaderRequest(targetID=call.hex_id("id"))
    with before_write():
        located = await locate(call)
    if not (leader_id := leader_of(located)):
        raise ConsoleError("unavailable", "no voter reports a leader")
    endpoint = _endpoint_of(located, leader_id)
    await call.client.call("Maintenance/MoveLeader", request, pb.MoveLeaderResponse, endpoint=endpoint)


async def compact(call: PageCall) -> None:
    """Remove the history before ``revision``. Wait until its space is free, without a timeout."""
    try:
        await call.client.compact(call.number("revision", 1, MAX_INT64), physical=True)
    except CompactedError:
        raise ConsoleError("refused", "the history before this revision is removed already") from None


async def defragment(call: PageCall) -> None:
    """Defragment the member ``id``, without a timeout."""
    with before_write():
        endpoint = _endpoint_of(await locate(call), call.hex_id("id"))
    await call.client.maintenance.defragment(endpoint)


async def disarm(call: PageCall) -> None:
    """Disarm the alarm of one ``kind`` that the member ``id`` has raised."""
    kind = call.choice("kind", ("NOSPACE", "CORRUPT"))
    request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=call.hex_id("id"), alarm=kind)
    await call.client.call("Maintenance/Alarm", request, pb.AlarmResponse)


async def snapshot(call: PageCall) -> AsyncGenerator[bytes]:
    """Yield a backup of the member ``id``. Fail unless the last piece is the SHA-256 of the others.

    With ``allow_stale`` it needs no quorum, and may lack acknowledged writes.
    """
    endpoint = _endpoint_of(await locate(call), call.hex_id("id"))
    digest, last = hashlib.sha256(), b""
    async for piece in call.client.maintenance.snapshot(endpoint, allow_stale=call.flag("allow_stale")):
        digest.update(last)
        last = piece
        yield piece
    if last != digest.digest():
        raise ConsoleError("refused", "the checksum of the snapshot is wrong")


def _endpoint_of(located: Sequence[LocatedMember], member_id: int) -> str:
    found = next((one for one in located if one.member.id == member_id), None)
    if found is None:
        raise ConsoleError("outdated", f"the cluster has no member {member_id:x}")
    if found.status is None:
        raise ConsoleError("unavailable", f"the member {member_id:x} has no status: {found.problem}")
    return found.endpoint
