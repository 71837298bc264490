"""Asks members for ``/self-repair``, which needs no login, and which a member answers while it waits."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final

from google.protobuf.json_format import Parse, ParseError

from kvorum.client import Tls
from kvorum.client.address import Address
from kvorum.diagnosis import limits, member_http
from kvorum.diagnosis.doctor.reach import unanswered, usable_addresses
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import LocatedMember
from kvorum.proto.checkup_pb2 import RepairStatus

BLANK: Final = "blank"
RETIRED: Final = "retired"
WITHOUT_VOTE: Final = (BLANK, RETIRED)
"""The states of a member that has no vote until it has joined anew."""


@final
class Sighting(NamedTuple):
    """A member's status, and where it has answered."""

    endpoint: str
    status: RepairStatus


def has_flags(status: RepairStatus | None) -> bool:
    """Return whether a member is known to have one of the three flags."""
    return bool(status and (status.auto_join or status.auto_repair or status.auto_remove_after_seconds))


async def fetch(address: Address, tls: Tls | None) -> RepairStatus | None:
    with suppress(NoResponseError, ParseError, ValueError, TypeError):
        response = await member_http.request(address, tls, "GET", "/self-repair", limits.STATUS_SECONDS)
        if response.status == 200:
            status = Parse(bytes(response.body), RepairStatus(), ignore_unknown_fields=True)
            return status if status.state else None
    return None


async def sightings(
    located: Sequence[LocatedMember], endpoints: Sequence[Address], tls: Tls | None
) -> list[Sighting]:
    """Return the members that answer only over HTTP, each once, in the order of their names."""

    async def ask(addresses: Iterable[Address]) -> list[Sighting]:
        unique = {address.endpoint: address for address in addresses}
        answers = await asyncio.gather(*(fetch(address, tls) for address in unique.values()))
        return [Sighting(at, one) for at, one in zip(unique, answers, strict=True) if one is not None]

    found = await ask(unanswered(located, endpoints, tls))
    if not located:  # a member that waits for a quorum knows the others
        seen = {one.status.name for one in found}
        others = [member for one in found for member in one.status.members if member.name not in seen]
        found += await ask(at for one in others for at in usable_addresses(one.client_urls, endpoints, tls))
    once = {(one.status.name, one.status.member_id, one.status.state): one for one in reversed(found)}
    known = {one.member.id for one in located if one.status}
    return [once[key] for key in sorted(once) if key[1] not in known or key[2] == RETIRED]  # or is a clone
