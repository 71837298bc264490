"""The members of the cluster, each with its status. This also works while the cluster has no leader."""

import asyncio
from contextlib import suppress

from kvorum.client import AsyncClient, EtcdError, ListedMember, Status
from kvorum.client.address import Address, parse_address
from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall


async def list_members(call: PageCall) -> Answer:
    """Return the members. Each has its ``status``, or the ``problem`` that hides it.

    The console asks the endpoints first, because they may be tunnels to members that it cannot reach in
    another way. It asks each other member at the URL that the member advertises.
    """
    quick, endpoints = call.client.with_timeout(limits.STATUS_SECONDS), call.cluster.endpoints
    asked = await asyncio.gather(*(_ask(quick, address.endpoint) for address in endpoints))
    answers = dict(zip(endpoints, asked, strict=True))
    members = await quick.members.list(serializable=True)  # by now, the client avoids members that hang
    found = await asyncio.gather(*(_status_of(member, quick, answers) for member in members))
    described = [_described(member, status) for member, status in zip(members, found, strict=True)]
    return {"members": sorted(described, key=lambda member: (member["name"], member["id"]))}


async def _ask(client: AsyncClient, endpoint: str) -> Status | str:
    """Return the status of the member at an endpoint, or the text of the error."""
    try:
        return await client.maintenance.status(endpoint)
    except EtcdError as error:
        return error.message.replace("no member answers", "it does not answer")


async def _status_of(
    member: ListedMember, client: AsyncClient, answers: dict[Address, Status | str]
) -> Status | str:
    """Return a member's status, or why there is no status. ``answers`` are those of the endpoints."""
    for answer in answers.values():
        if isinstance(answer, Status) and answer.member_id == member.id:
            return answer
    needs_tls = any(address.secured for address in answers)
    for url in member.client_urls:
        with suppress(ValueError):  # the client does not support this URL
            address = parse_address(url)
            if needs_tls and not address.secured:
                continue  # the call has the user's token
            answer = answers.get(address) or await _ask(client, url)
            is_other = isinstance(answer, Status) and answer.member_id != member.id
            return f"another member answers at {url}" if is_other else answer
    return "it advertises no URL that the console can use" if member.name else "it has not started yet"


def _described(member: ListedMember, status: Status | str) -> Answer:
    described = {
        "id": f"{member.id:x}",
        "name": member.name,
        "is_learner": member.is_learner,
        "client_urls": member.client_urls,
        "peer_urls": member.peer_urls,
    }
    if isinstance(status, str):
        return described | {"problem": status}
    return described | {
        "status": {
            "is_leader": status.is_leader,
            "version": status.version,
            "revision": status.revision,
            "term": status.raft_term,
            "committed": status.raft_index,
            "applied": status.raft_applied_index,
            "size": status.size_bytes,
            "size_in_use": status.size_in_use_bytes,
            "errors": status.errors,
        }
    }
