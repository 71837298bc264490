"""Slowness only delays renewals and TimeToLive requests. No time limit fails each of their attempts."""

import asyncio

import pytest

from kvorum import errors
from kvorum.proto.rpc_pb2 import LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest
from kvorum.state.request_numbers import LEASE_CHECKPOINT, LEASE_GRANT
from tests.server.leases.test_lease_confirmation import OLD, cut, replace_lease, with_lease
from tests.server.test_early_elections import roles, term_of
from tests.support.simulated import leader_of, propose, simulate

pytestmark = [pytest.mark.long, pytest.mark.interpreted]

TTL = 10


def within(member, work):
    """Run a coroutine in a member's process, and return a future for its task."""
    done = asyncio.get_running_loop().create_future()
    member.require().process.create_task(work).add_done_callback(done.set_result)
    return done


async def ask(member, kind, lease):
    return (await within(member, getattr(member.require().node.leases, kind).ask([lease]))).result()[0]


async def keep_alive(cluster, members, seconds):
    """Renew a lease at each member, as clients do. Returns the longest time that one has waited."""
    loop, longest = asyncio.get_running_loop(), 0.0
    end = loop.time() + seconds

    async def hold(lease, member):
        nonlocal longest
        while (began := loop.time()) < end:
            assert await ask(member, "renewals", lease) == TTL
            longest = max(longest, loop.time() - began)
            assert (await ask(member, "queries", lease)).grantedTTL == TTL

    await asyncio.gather(*(hold(lease, member) for lease, member in enumerate(members, 1)))
    assert not cluster.lease_ends
    return longest


async def with_leases(cluster):
    leader, followers = await roles(cluster)
    for lease in (1, 2):
        await propose(leader, LEASE_GRANT, LeaseGrantRequest(ID=lease, TTL=TTL))
    return leader, followers[0]


def overload_with_reads(cluster, member, count):
    """Keep ``count`` reads waiting, which take a millisecond each. Returns the list of their latencies."""
    reads, latencies = member.require().node.reader.linearizable, []

    def send():
        began = cluster.loop.now
        reads.wait(lambda error: error or answer(began))

    def answer(began):
        latencies.append(cluster.loop.now - began)
        send()
        cluster.loop.now += 0.001

    reads.pool.limit, reads.pool.loan = count * 2048, lambda: 0
    for _ in range(2 * count):
        send()
    return latencies


@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("at_leader", [True, False])
def test_renewals_do_not_wait_behind_reads(tmp_path, members, at_leader):
    async def scenario(cluster):
        leader, follower = await with_leases(cluster)
        term, latencies = (
            term_of(leader),
            overload_with_reads(cluster, leader if at_leader else follower, 3000),
        )
        for _ in range(12):
            assert await keep_alive(cluster, [leader, follower], 0.001) < 0.5
            await asyncio.sleep(1)
        assert max(latencies) > 2.5
        assert term_of(leader) == term

    simulate(scenario, tmp_path, members=members, streams=True)


@pytest.mark.parametrize("members", [3, 5])
def test_leases_live_although_a_round_trip_takes_longer_than_an_election_timeout(tmp_path, members):
    async def scenario(cluster):
        leader, follower = await with_leases(cluster)
        term, began = term_of(leader), cluster.loop.now
        cluster.network.delay = lambda: min(0.01 + (cluster.loop.now - began) / 10, 0.7)
        round_trips = 1 if members == 3 else 2  # a follower's renewal needs heartbeats, too
        assert await keep_alive(cluster, [leader, follower], 40) > 1.1 * round_trips
        assert term_of(leader) == term

    simulate(scenario, tmp_path, members=members, streams=True)


def test_a_checkpoint_is_reset_while_writes_are_refused(tmp_path):
    async def scenario(cluster):
        leader, _ = await with_leases(cluster)
        checkpoints = LeaseCheckpointRequest(checkpoints=[LeaseCheckpoint(ID=1, remaining_TTL=5)])
        await propose(leader, LEASE_CHECKPOINT, checkpoints)
        leader.require().node.proposer.unapplied.limit = -1
        with pytest.raises(errors.ERR_REQUEST_TOO_MANY_REQUESTS):
            await propose(leader, LEASE_CHECKPOINT, checkpoints)
        assert await ask(leader, "renewals", 1) == TTL

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.parametrize("kind", ["renewals", "queries"])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_an_old_confirmation_breaks_no_guarantee(tmp_path, kind, is_replaced):
    """The leader is suspended while the responses to its heartbeats are on their way."""

    async def scenario(cluster):
        leader, followers = await with_lease(cluster)
        process, sent = leader.require().process, cluster.loop.now
        cluster.network.delay = lambda: 0.05
        answer = within(leader, getattr(leader.require().node.leases, kind).answer_as_leader([OLD]))
        await asyncio.sleep(0.075)
        process.paused = True
        await asyncio.sleep(0.1)
        cut(cluster, [leader], followers)
        await asyncio.sleep(2.5)
        successor = await leader_of(cluster)
        assert successor is not leader
        if is_replaced:
            await replace_lease(successor)
        else:
            for _ in range(5):
                assert await ask(successor, "renewals", OLD)
                await asyncio.sleep(1)
        process.resume()
        (told,) = (await answer).result()
        if kind == "queries":
            assert 0 <= told.TTL <= told.grantedTTL == 3, "the lease existed when the request arrived"
        else:
            assert told != 0, "the lease existed when the request arrived"
            await asyncio.sleep(10)
            assert is_replaced or cluster.lease_ends[OLD] >= sent + 3

    simulate(scenario, tmp_path, streams=True)
