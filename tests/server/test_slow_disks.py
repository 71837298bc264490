"""A slow disk delays only what must wait for it. All times are simulated."""

import asyncio

import pytest

from kvorum import errors
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.state import request_numbers
from kvorum.storage.mvcc.syncs import MAX_UNSYNCED_COMMITS
from tests.support.simulated import leader_of, propose, simulate


async def put(member):
    result = await propose(member, request_numbers.PUT, PutRequest(key=b"k", value=b"v"))
    assert result.error is None


async def seconds_of(cluster, work, times=1):
    started = cluster.loop.now
    for _ in range(times):
        await work()
    return cluster.loop.now - started


def read(member):
    running = member.require()
    return running.process.result_of(running.node.reader.linearizable_read)


@pytest.mark.long
@pytest.mark.parametrize("is_leader", [True, False])
def test_one_slow_member_hardly_slows_a_cluster_or_its_own_clients(tmp_path, is_leader):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        slow = leader if is_leader else next(member for member in cluster.members if member is not leader)
        usual = await seconds_of(cluster, lambda: put(slow), 150)
        slow.machine.sync_seconds = 0.05
        assert await seconds_of(cluster, lambda: put(slow), 150) < 1.5 * usual  # both others must answer now
        assert cluster.leader() is leader

    simulate(scenario, tmp_path)


def test_a_leader_whose_disk_stalls_hands_over_without_an_election_timeout(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        other = next(member for member in cluster.members if member is not leader)
        leader.machine.stalled_until = cluster.loop.now + 10
        for _ in range(100):
            assert await seconds_of(cluster, lambda: put(other)) < 0.3
            await asyncio.sleep(0.02)
        assert cluster.leader() not in (leader, None)

    simulate(scenario, tmp_path)


def test_a_leader_hands_over_when_entries_begin_to_wait_for_an_old_sync_of_the_database(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        await asyncio.sleep(2)
        running = leader.require()
        running.node.store.table(b"unused").put(b"k", b"v")
        leader.machine.stalled_until = cluster.loop.now + 10
        await asyncio.sleep(3)
        assert cluster.leader() is leader
        running.node.store.backend.holds += 1  # as the last step of a defragmentation does
        await asyncio.sleep(0.3)
        assert cluster.leader() not in (leader, None)

    simulate(scenario, tmp_path)


def test_reads_do_not_wait_for_the_syncs_of_writes(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        for member in cluster.members:
            member.machine.stalled_until = cluster.loop.now + 0.5
        writing = asyncio.ensure_future(put(leader))
        await asyncio.sleep(0.02)
        for member in cluster.members:
            assert await seconds_of(cluster, lambda member=member: read(member)) < 0.05
        assert not writing.done()
        await writing

    simulate(scenario, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("end", ["stop", "kill", "power"])
def test_a_member_ends_while_it_is_ahead_of_its_log(tmp_path, end):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        leader.machine.stalled_until = cluster.loop.now + 0.6
        await seconds_of(cluster, lambda: put(leader), 50)
        await asyncio.sleep(0.2)
        running = leader.require()
        applied, revision = running.node.position.applied_index, running.node.store.revision
        assert running.node.store.backend.syncs.index > running.parts.raft.durable_index
        if end == "stop":
            leader.stop()
            await asyncio.sleep(2)
        else:
            leader.crash(power=end == "power")
        leader.start()
        assert (leader.require().node.position.applied_index >= applied) == (end == "stop")
        await asyncio.sleep(5)
        assert leader.require().node.store.revision == revision

    simulate(scenario, tmp_path)


def test_entries_wait_if_the_database_falls_far_behind(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        slow = next(member for member in cluster.members if member is not leader)
        slow.machine.stalled_until = cluster.loop.now + 2
        node = slow.require().node
        for _ in range(2 * MAX_UNSYNCED_COMMITS):
            await put(leader)
            await asyncio.sleep(0.01)
            node.store.commit()
        assert node.store.backend.syncs.unsynced == MAX_UNSYNCED_COMMITS
        await read(slow)
        assert node.store.revision == leader.require().node.store.revision

    simulate(scenario, tmp_path)


def test_a_member_whose_writes_time_out_is_not_healthy(tmp_path):
    async def scenario(cluster):
        member = await leader_of(cluster)
        running = member.require()
        member.machine.stalled_until = cluster.loop.now + 10
        result = await propose(member, request_numbers.PUT, PutRequest(key=b"k"))
        assert result.error == errors.ERR_TIMEOUT()
        await read(member)
        with pytest.raises(errors.ERR_TIMEOUT):
            await running.process.result_of(
                lambda: running.node.reader.linearizable_read(is_health_check=True)
            )

    simulate(scenario, tmp_path, members=1)


def test_a_follower_shortens_its_log_in_memory_while_its_disk_saves_a_snapshot(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        slow = next(member for member in cluster.members if member is not leader)
        slow.machine.sync_seconds = 0.05
        raft, position, most = slow.require().parts.raft, slow.require().node.position, 0
        for _ in range(200):
            await propose(leader, request_numbers.PUT, PutRequest(key=b"k", value=bytes(1000)))
            await asyncio.sleep(0.005)
            most = max(most, min(position.applied_index, raft.durable_index) - raft.first_index)
        assert position.applied_index > 150
        assert most < 20

    simulate(scenario, tmp_path, small_limits=True)
