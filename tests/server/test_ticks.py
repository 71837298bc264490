"""A follower ticks with its leader's heartbeats, and still campaigns in time. Tested in the simulator."""

import asyncio
from itertools import pairwise

import pytest

from tests.support.simulated import leader_of, simulate

pytestmark = pytest.mark.long


def test_a_follower_ticks_on_heartbeats_and_keeps_its_election_timeout(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        followers = [member.require() for member in cluster.members if member is not leader]
        options = followers[0].node.options
        await asyncio.sleep(2 * options.election_seconds)
        ticks = [[] for _ in followers]
        for follower, own in zip(followers, ticks, strict=True):
            core = follower.parts.raft.core
            follower.node.position.when_ticked.append(
                lambda _, own=own, core=core: own.append((cluster.loop.now, core.election_elapsed))
            )
        await asyncio.sleep(20 * options.heartbeat_seconds)
        assert all(19 <= len(own) <= 21 for own in ticks)
        leader.require().driver.stop()
        leader.require().node.ready.stop(bool)
        await asyncio.sleep(options.election_seconds - 2 * options.heartbeat_seconds)
        assert all(follower.node.position.leader == leader.id for follower in followers)
        delays = set()
        for own in ticks:
            heard = max(now for now, count in own if count == 1)
            silent = [((now - heard) / options.heartbeat_seconds, count) for now, count in own if now > heard]
            delays.add(round(silent[0][0], 3))
            assert all(b - a == pytest.approx(1) for (a, _), (b, _) in pairwise(silent))
            assert all(0 < count - passed < 1 for passed, count in silent), "as if its timer alone counted"
        assert min(delays) > 1.1, "the timer is only the fallback"
        assert len(delays) == len(followers), "members that tick together would split their votes"

    simulate(scenario, tmp_path)
