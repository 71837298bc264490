"""A cluster in the simulator for one scenario: complete members on one thread, with simulated time."""

import asyncio
import random
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, Final

from google.protobuf.message import Message

from kvorum.sim.platform.loop import SimulatedLoop
from kvorum.state.apply.applier import Result
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.member import StormMember
from tests.sim.storms.profile import StormProfile

type Scenario = Callable[[StormCluster], Coroutine[Any, Any, None]]
_LONGEST_SECONDS: Final = 600.0
"""Simulated time after which a scenario fails. The calls of a member that has failed never return."""


def simulate(
    scenario: Scenario,
    directory: Path,
    *,
    members: int = 3,
    streams: bool = False,
    seed: int = 1,
    **more: Any,
) -> None:
    """Run a scenario on a cluster that has a leader. With ``streams`` the members use the peer protocol.

    ``more`` sets other fields of the profile.
    """
    errors: list[BaseException] = []
    loop = SimulatedLoop(errors.append)
    profile = StormProfile(
        members=members, clock_drift=0.0, streams=streams, **{"snapshot_count": 1000, **more}
    )
    cluster = StormCluster(profile, random.Random(seed), str(directory), loop)

    async def run() -> None:
        cluster.create()
        async with asyncio.timeout(_LONGEST_SECONDS):
            await leader_of(cluster)
            await scenario(cluster)
        cluster.is_over = True

    try:
        loop.run_until_complete(run())
    finally:
        for member in cluster.members:
            member.erase()
        loop.close()
        assert not errors, errors


async def leader_of(cluster: StormCluster) -> StormMember:
    """Return the leader, once it has applied the first entry of its term."""
    while True:
        leader = cluster.leader()
        if leader is not None and leader.require().node.lessor.primary:
            return leader
        await asyncio.sleep(0.1)


async def propose(member: StormMember, number: int, request: Message) -> Result:
    """Propose a request at a member, and return the result of applying it."""
    applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
    member.require().node.proposer.propose(number, request.SerializeToString(), applied.set_result)
    return await applied
