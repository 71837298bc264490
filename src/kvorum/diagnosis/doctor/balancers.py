"""Tries several connections to an endpoint that may be a load balancer, because each reaches one server.

This replaces the client's connections, so it must follow all other checks.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from itertools import pairwise
from typing import Final

from kvorum.client import AsyncClient, EtcdError, Tls
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor import probes
from kvorum.diagnosis.doctor.probes import EndpointProbe, ProbeResults
from kvorum.diagnosis.members import is_among

_SOME_CONNECTIONS: Final = "some connections are served, but not all"
BEHIND_BALANCER: Final = "New connections to the same endpoint reach members with different histories."


async def look_behind(
    client: AsyncClient, found: ProbeResults, learners: Sequence[str], tls: Tls | None
) -> ProbeResults:
    """Return the result with what further connections show. A fault must appear in two attempts.

    ``learners`` are the endpoints that have no probe, because their first connection has reached a learner.
    """

    async def is_split(probe: EndpointProbe) -> bool:
        samples = await _sample(client, probe.endpoint, tls)
        if _contradict(samples) or any(sample.problem for sample in samples):
            await asyncio.sleep(limits.CONFIRM_CONFLICT_SECONDS)
            samples = await _sample(client, probe.endpoint, tls)
        if failed := next((sample for sample in samples if sample.problem), None):
            probe.problem, probe.is_partial = f"{_SOME_CONNECTIONS}: {failed.problem}", True
        return _contradict(samples)

    if found.conflict:
        return found
    splits = await asyncio.gather(*map(is_split, filter(_may_be_balancer, found.probes)))
    problem = f"{_SOME_CONNECTIONS}: the others reach a learner"
    mixed = [EndpointProbe(at, problem, is_partial=True) for at in learners if await _mixes_roles(client, at)]
    return found._replace(probes=[*found.probes, *mixed], conflict=BEHIND_BALANCER if any(splits) else "")


async def _mixes_roles(client: AsyncClient, endpoint: str) -> bool:
    """Return whether connections reach both a learner and a voter. A promotion does not count."""
    is_learner = {}
    with suppress(EtcdError):
        for _ in range(limits.BALANCER_CONNECTIONS + 1):
            status = await client.maintenance.status(endpoint)
            is_learner[status.member_id] = status.is_learner
            await _drop_connection(client, endpoint)
    return len(set(is_learner.values())) > 1


def _may_be_balancer(probe: EndpointProbe) -> bool:
    """Return False for an address that one of several members has to itself."""
    owners = [member for member in probe.members if is_among(probe.endpoint, member.client_urls)]
    return not probe.problem and not (len(owners) == 1 and len(probe.members) > 1)


async def _sample(client: AsyncClient, endpoint: str, tls: Tls | None) -> list[EndpointProbe]:
    """Open the connections of each protocol in a row, so that a round robin cannot skip a server."""
    samples = []
    for _ in range(limits.BALANCER_CONNECTIONS):
        await _drop_connection(client, endpoint)
        sample = EndpointProbe(endpoint)
        await probes.add_identity(client, sample)
        samples += [copy(sample), sample]  # a gRPC proxy may send the second status request elsewhere
        await probes.read_with_retry(client, sample)
        if sample.problem:
            return samples
    for sample in samples[::2]:
        await probes.add_start_time(sample, tls)
        if not sample.start_time:
            break
    return samples


async def _drop_connection(client: AsyncClient, endpoint: str) -> None:
    with suppress(EtcdError):
        (await client._session.channel.reach(endpoint, limits.STATUS_SECONDS)).retire()


def _contradict(samples: list[EndpointProbe]) -> bool:
    revisions = [sample.revision for sample in samples if sample.revision]
    goes_back = any(later < earlier for earlier, later in pairwise(revisions))
    return goes_back or bool(probes.conflict_among(samples))
