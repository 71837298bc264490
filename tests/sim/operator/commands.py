"""The operator's ``member`` commands. Each goes to the leader, and may fail."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from kvorum.cluster.reconfigure import Reconfigure
from kvorum.errors import EtcdError
from tests.sim.operator.hosts import Hosts
from tests.sim.storms.member import StormMember

_COMMAND_SECONDS: Final = 1.0
"""A command always takes this long, so that paired runs stay in step."""


async def _send(hosts: Hosts, change: Callable[[Reconfigure], Coroutine[Any, Any, object]]) -> None:
    async def attempt(members: Reconfigure) -> None:
        with suppress(EtcdError):
            await change(members)

    runs = [host.running for host in hosts.members if host.running and host not in hosts.separate]
    if leaders := [running for running in runs if running.parts.raft.is_leader]:
        leader = max(leaders, key=lambda running: running.parts.raft.term)
        leader.process.create_task(attempt(leader.node.reconfigure))
    await asyncio.sleep(_COMMAND_SECONDS)


def _urls(host: StormMember) -> list[str]:
    return list(map(str, host.config.advertise_peer_urls))


async def member_remove(hosts: Hosts, host: StormMember) -> None:
    """Remove a host's member."""
    hosts.note(f"operator: removes {host.name}")
    await _send(hosts, lambda members: members.remove_member(host.id))


async def member_add(hosts: Hosts, host: StormMember) -> None:
    """Add a voter, and give its host the flag for joining."""
    hosts.note(f"operator: adds {host.name}")
    await _send(hosts, lambda members: members.add_member(_urls(host), is_learner=False))
    host.config = replace(host.config, initial_cluster_state="existing")


async def member_update(hosts: Hosts, host: StormMember) -> None:
    """Put a host's current address into the member list."""

    async def update(members: Reconfigure) -> None:
        await members.update_member(host.id, _urls(host))
        hosts.round.unannounced.discard(host.name)

    hosts.note(f"operator: updates the address of {host.name}")
    await _send(hosts, update)
