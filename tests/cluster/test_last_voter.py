"""A cluster of two shrinks to one, whose member must never need the vote of the removed one again."""

import asyncio

import pytest

from kvorum import errors
from tests.support.simulated import leader_of, simulate


async def pair(cluster, leader_leaves):
    leader = await leader_of(cluster)
    await asyncio.sleep(2)
    (follower,) = (member for member in cluster.up if member is not leader)
    return (leader, follower) if leader_leaves else (follower, leader)


def remove(member, through):
    running = through.require()
    return running.process.result_of(lambda: running.node.reconfigure.remove_member(member.id))


@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize("leaver_is_asked", [False, True])
@pytest.mark.parametrize("leader_leaves", [False, True])
def test_the_survivor_leads_after_a_crash_that_follows_the_acknowledgement(
    tmp_path, leader_leaves, leaver_is_asked, power
):
    async def scenario(cluster):
        leaver, survivor = await pair(cluster, leader_leaves)
        remaining = await remove(leaver, through=leaver if leaver_is_asked else survivor)
        assert [member.id for member in remaining] == [survivor.id]
        survivor.crash(power=power)
        leaver.crash(power=False)
        survivor.start()
        await asyncio.sleep(5)
        assert cluster.leader() is survivor

    simulate(scenario, tmp_path, members=2, streams=True)


@pytest.mark.parametrize("returns", [False, True])
def test_the_leaving_member_waits_for_a_survivor_that_has_crashed(tmp_path, returns):
    async def scenario(cluster):
        leaver, survivor = await pair(cluster, leader_leaves=True)
        removal = asyncio.ensure_future(remove(leaver, through=leaver))
        applied, node = asyncio.Event(), leaver.require().node
        node.position.when_applied.append(lambda _index: node.cluster.removed and applied.set())
        await applied.wait()
        survivor.crash(power=True)
        await asyncio.sleep(2)
        assert not removal.done()
        if returns:
            survivor.start()
            await removal
        else:
            with pytest.raises(errors.EtcdError, match="timed out"):
                await removal
        await asyncio.sleep(3)
        assert leaver.removed
        assert cluster.leader() is (survivor if returns else None)

    simulate(scenario, tmp_path, members=2, streams=True)
