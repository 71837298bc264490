"""The members, each with its status, and the doctor's report. Both work while the cluster has no leader."""

import asyncio
import re
from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress
from typing import Final

from kvorum.client import EtcdError, ListedMember, UnavailableError
from kvorum.client.address import Address
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.polling import changed_fields
from kvorum.diagnosis import inspect, member_http, members
from kvorum.diagnosis.doctor.checks import judge
from kvorum.diagnosis.doctor.facts import gather
from kvorum.diagnosis.doctor.network import describe_links
from kvorum.diagnosis.doctor.reach import Reach, reach_of, usable_addresses
from kvorum.diagnosis.limits import STATUS_SECONDS
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import ALARM, LocatedMember, alarms_of, is_barred, leader_of
from kvorum.diagnosis.releases import MemberRelease

_CLOSED: Final = re.compile("closed the connection|connection was lost")


async def locate(call: PageCall) -> list[LocatedMember]:
    """Return the members of a call's cluster. Raises EtcdError or ConsoleError if no member lists them."""
    endpoints, tls = call.cluster.endpoints, call.cluster.tls

    async def explained(one: LocatedMember) -> LocatedMember:
        addresses = usable_addresses(one.member.client_urls, endpoints, tls)
        wait = await _wait_at(call, addresses, one.problem)
        return one._replace(problem=wait) if wait else one

    try:
        located = await members.locate(call.client, endpoints, has_tls=tls is not None)
    except UnavailableError as error:
        if wait := await _wait_at(call, endpoints, error.message):
            raise ConsoleError("unavailable", wait) from None
        raise
    return await asyncio.gather(*map(explained, located))


async def _wait_at(call: PageCall, addresses: Iterable[Address], problem: str) -> str:
    """Return why a member waits, or "". Such a member closes gRPC connections, but answers a browser."""
    for address in addresses if _CLOSED.search(problem) else ():
        with suppress(NoResponseError):
            response = await member_http.request(address, call.cluster.tls, "GET", "/", STATUS_SECONDS)
            if response.status == 503 and response.head.header("content-type").startswith("text/plain"):
                cause, has_advice, _ = response.body[:1000].decode(errors="replace").partition("\n\n")
                return cause.strip() + " The overview has the remedy." * bool(has_advice)
    return ""


def voters_of(listed: Iterable[ListedMember]) -> str:
    """Return the IDs of the voters, as a text for comparisons."""
    return ",".join(sorted(f"{member.id:x}" for member in listed if not member.is_learner))


def list_members(call: PageCall) -> AsyncGenerator[Answer]:
    """Follow the members and alarms. Each member has its ``status``, or the ``problem`` that hides it.

    With a problem, ``is_connected`` says whether the other members reach it, or is null if that is not known.
    ``can_lose`` is the doctor's fault tolerance, and ``broken_links`` a text that is empty if all links work.
    """
    only_endpoint = call.cluster.endpoints[0].endpoint if len(call.cluster.endpoints) == 1 else None

    async def poll() -> Answer:
        located = await locate(call)
        reach, releases = await asyncio.gather(
            reach_of(call.client, located, call.cluster.tls),
            asyncio.gather(*(_release_of(call, one) for one in located)),
        )
        alarms = alarms_of(one.status for one in located if one.status)
        links = reach.broken_links(located)
        names = {found.member.id: found.member.name or f"{found.member.id:x}" for found in located}
        return {
            "members": [
                _described(one, reach, release)
                | {"is_only_endpoint": one.endpoint == only_endpoint}
                | {"cannot_reach": [f"{link.target:x}" for link in links if link.source == one.member.id]}
                for one, release in zip(located, releases, strict=True)
            ],
            "leader": f"{leader_of(located):x}",
            "voters": voters_of(one.member for one in located),
            "can_lose": reach.can_lose(located),
            "broken_links": describe_links(links, names),
            "alarms": [{"id": f"{member_id:x}", "kind": kind} for member_id, kind in alarms],
        }

    return changed_fields(poll)


async def _release_of(call: PageCall, found: LocatedMember) -> MemberRelease:
    if found.status:
        with suppress(EtcdError):
            vitals = await inspect.vitals(call.client, found.endpoint)
            return MemberRelease(vitals.release, vitals.commit)
    return MemberRelease()


def _described(found: LocatedMember, reach: Reach, release: MemberRelease) -> Answer:
    member, status = found.member, found.status
    described = {
        "id": f"{member.id:x}",
        "name": member.name,
        "is_learner": member.is_learner,
        "client_urls": member.client_urls,
        "peer_urls": member.peer_urls,
    }
    if status is None:
        return described | {
            "problem": found.problem,
            "is_barred": is_barred(found.problem),
            "is_connected": reach.is_connected(member.id),
        }
    return described | {
        "status": {
            "is_leader": status.is_leader,
            "has_leader": bool(status.leader_id),
            "version": status.version,
            "release": release.version,
            "commit": release.commit,
            "revision": status.revision,
            "term": status.raft_term,
            "committed": status.raft_index,
            "applied": status.raft_applied_index,
            "size": status.size_bytes,
            "size_in_use": status.size_in_use_bytes,
            "errors": [error for error in status.errors if not ALARM.match(error)],
        }
    }


async def examine(call: PageCall) -> Answer:
    """Return the report. It adds no log entry, so a page may repeat it. Texts are Unicode, not Latin-1.

    needs_action: whether a finding has the level "action".
    findings: ``level`` ("action" or "warning"), ``check``, ``member`` (a name or ""), ``summary``,
        ``evidence``, ``advice`` and a list of ``commands``. The urgent ones come first. ``symptoms``
        lists the findings that this cause explains, or that are the same on other members. They have the
        same fields, but the page shows only the advice and the commands of the cause.
    shown: sentences that say what the doctor has verified.
    unchecked: the lists ``checks`` and ``members``, and the ``reason``.
    members: ``id``, ``name``, ``role`` (leader, follower, learner), ``state`` (up, down, unknown,
        or unreachable from the console only), ``used_bytes`` and ``quota_bytes``.
        The list is empty if no member answers.
    leader: a name, or "".
    can_lose: how many more voters may fail, or null if that is not known.
    other_data: ``kind``, ``records`` and ``size_bytes`` of what takes much space besides the keys.
    quota: ``member``, ``used_bytes`` and ``bytes`` of the fullest member, or null.
    revision: the highest one that a member reports, or 0.
    """
    facts = await gather(call.client, call.cluster.endpoints, call.cluster.tls, is_repeated=True)
    # The files and names are those of the console, which its users need not know.
    own = [
        one._replace(use=one.use.replace("caller", "console"), file="", subject="")
        for one in facts.own_certificates
        if facts.members
    ]
    revision = max((one.status.revision for one in facts.members if one.status), default=0)
    return judge(facts._replace(own_certificates=own), call.shell).as_json() | {"revision": revision}
