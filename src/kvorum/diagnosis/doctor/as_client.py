"""Does what real clients do besides requests: it uses advertised URLs, and takes a token to each member."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from kvorum.base.urls import is_loopback
from kvorum.client import AsyncClient, EtcdError, Tls
from kvorum.client.address import Address
from kvorum.client.transport.session import MORE_FIELDS, path_of
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor.observe import AtAddress, Sign, observe
from kvorum.diagnosis.doctor.reach import usable_addresses
from kvorum.diagnosis.members import LocatedMember, is_among, is_displaced
from kvorum.errors import ERR_INVALID_AUTH_TOKEN


def hosts_of(*urls: str) -> set[str]:
    return {address.host for address in usable_addresses(urls, (), None) if not address.path}


def is_local(*urls: str) -> bool:
    """Return whether none of these URLs can be used from another host."""
    return all(is_loopback(host) or not host.strip("0.:") for host in hosts_of(*urls))  # or 0.0.0.0, or ::


async def try_advertised(
    client: AsyncClient, found: LocatedMember, addresses: Sequence[Address], tls: Tls | None
) -> tuple[AtAddress | None, AtAddress | None]:
    """Return what is at a member's client URL and at its peer URL, unless one of its ``addresses`` works."""
    member, known = found.member, found.status
    if known and (not addresses or is_among(found.endpoint, member.client_urls)):
        return None, None
    for address in addresses if known else ():
        with suppress(EtcdError):
            status = await client.maintenance.status(address.endpoint)
            is_own = status.member_id == member.id or not is_local(address.endpoint)  # or a load balancer
            if is_own and known and status.cluster_id == known.cluster_id:
                return None, None
    peers = usable_addresses(member.peer_urls, (), None)
    seen, as_peer = await asyncio.gather(
        observe(addresses[0], tls) if addresses else asyncio.sleep(0),
        observe(peers[0], tls, is_peer=True) if peers else asyncio.sleep(0),
    )
    if seen and (seen.member_id not in (0, member.id) or is_displaced(found.problem)):
        seen = AtAddress(Sign.OTHER, "another member responds")
    elif seen and seen.sign is Sign.SILENT and as_peer and as_peer.sign is Sign.EXPIRED:
        seen = AtAddress(Sign.EXPIRED, f"{seen.detail}, and at its peer URL: {as_peer.detail}")
    return seen, as_peer


async def try_token(client: AsyncClient, endpoints: Sequence[str]) -> dict[str, bool]:
    """Return whether each endpoint accepts the same token. The client itself would log in again instead."""
    session, accepts = client._session, {}

    async def ask(endpoint: str, token: bytes) -> None:
        try:  # an empty transaction needs no permission, no quorum and no log entry
            await session.channel.unary(
                path_of("KV/Txn"),
                b"",
                metadata=token,
                timeout_seconds=limits.STATUS_SECONDS,
                endpoint=endpoint,
            )
            accepts[endpoint] = True
        except EtcdError as error:
            if error.message == ERR_INVALID_AUTH_TOKEN.message:
                accepts[endpoint] = False

    with suppress(EtcdError):
        for is_retry in (False, True):  # an older token may have expired, or a restart may have ended it
            if is_retry and (all(accepts.values()) or not session.forget_login()):
                break
            accepts.clear()
            if session._settings.user and (
                token := await session.login(session.channel, limits.STATUS_SECONDS)
            ):
                await asyncio.gather(
                    *(ask(endpoint, token + MORE_FIELDS.get()) for endpoint in dict.fromkeys(endpoints))
                )
    return accepts
