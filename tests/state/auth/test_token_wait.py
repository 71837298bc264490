"""A call whose token names a future log entry waits only while that entry may exist."""

import asyncio

from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.server.auth import TOKEN_WAIT_SECONDS
from kvorum.state.request_numbers import PUT
from tests.support.simulated import leader_of, propose, simulate

FUTURE_INDEX = 1 << 40


def wait(member, index):
    """Return a future for the member's applied index at the moment when the call continues."""
    node, ended = member.require().node, asyncio.get_running_loop().create_future()
    node.auth.when_applied(index, lambda: ended.set_result(node.position.applied_index))
    return ended


def isolate(cluster, member):
    own = member.require().node.position.member_id
    cluster.network.cuts |= {link for other in cluster.by_id for link in ((own, other), (other, own))}


def test_a_member_that_is_up_to_date_does_not_wait(tmp_path):
    async def scenario(cluster):
        for member in 2 * cluster.members:
            assert await asyncio.wait_for(wait(member, FUTURE_INDEX), 1)

    simulate(scenario, tmp_path)


def test_a_lagging_member_waits_for_the_entry_through_an_election(tmp_path):
    async def scenario(cluster):
        old = await leader_of(cluster)
        await wait(old, FUTURE_INDEX)
        isolate(cluster, old)
        invalid = wait(old, FUTURE_INDEX)
        while (new := await leader_of(cluster)) is old:  # noqa: ASYNC110 (simulated time)
            await asyncio.sleep(0.1)
        await propose(new, PUT, PutRequest(key=b"k"))
        index = new.require().node.position.applied_index
        valid = wait(old, index)
        await asyncio.sleep(0.5)
        assert not invalid.done()
        cluster.network.cuts.clear()
        assert await valid >= index
        assert await asyncio.wait_for(invalid, 1)

    simulate(scenario, tmp_path)


def test_a_read_from_before_the_call_proves_nothing(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        node = leader.require().node
        first = wait(leader, FUTURE_INDEX)
        while not node.auth._is_reading:  # noqa: ASYNC110 (simulated time)
            await asyncio.sleep(0.00001)
        second = wait(leader, FUTURE_INDEX)
        while node.auth._is_reading:  # noqa: ASYNC110 (simulated time)
            await asyncio.sleep(0.00001)
        isolate(cluster, leader)
        await asyncio.sleep(TOKEN_WAIT_SECONDS - 1)
        assert (first.done(), second.done()) == (True, False)
        assert await asyncio.wait_for(second, 2)

    simulate(scenario, tmp_path)
