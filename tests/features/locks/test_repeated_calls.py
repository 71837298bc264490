"""A client that repeats a lock or campaign at another member neither loses its key nor leaves it behind."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

import pytest

from kvorum import embed
from kvorum.client import AsyncClient, AsyncLease, EtcdError, prefix
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as epb
from kvorum.proto import v3lock_pb2 as lpb
from tests.client.root import enable_root


@pytest.fixture
def cluster() -> Iterator[embed.Cluster]:
    with embed.Cluster(3, bcrypt_cost=4) as cluster:
        yield cluster


def lock(client: AsyncClient, lease: int) -> asyncio.Future[lpb.LockResponse]:
    request = lpb.LockRequest(name=b"l", lease=lease)
    return asyncio.ensure_future(client.call("v3lockpb.Lock/Lock", request, lpb.LockResponse))


@asynccontextmanager
async def two_members(
    cluster: embed.Cluster,
) -> AsyncIterator[tuple[AsyncClient, AsyncClient, embed.Member, AsyncLease, AsyncLease]]:
    """Yield clients of the leader and of a follower, that follower, and two leases."""
    leader = cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)
    async with (
        leader.async_client() as here,
        follower.async_client() as there,
        asyncio.timeout(20),
        here.lease(60) as holder,
        here.lease(60) as waiter,
    ):
        yield here, there, follower, holder, waiter


def test_a_call_that_ends_while_it_puts_its_key_again_deletes_the_key(cluster: embed.Cluster) -> None:
    async def run() -> None:
        async with two_members(cluster) as (here, there, follower, holder, waiter):
            await lock(here, holder.id)
            async with here.watch(prefix("l/")) as events:
                first = lock(here, waiter.id)
                await anext(events)
                await there.get("applied")
                follower.set_failpoint("beforeApplyOneEntryNormal", "2*sleep(300)")
                second = lock(there, waiter.id)
                assert (await anext(events)).kv.version == 2  # the follower has not applied this yet
                first.cancel()
                second.cancel()
                assert (await anext(events)).deleted

    asyncio.run(run())


def test_a_repeated_campaign_that_fails_keeps_the_leadership(cluster: embed.Cluster) -> None:
    leader = cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)

    enable_root(leader.endpoint)

    async def run() -> None:
        async with (
            AsyncClient(leader.endpoint, user="root", password="secret") as here,
            here.lease(60) as lease,
        ):
            request = epb.CampaignRequest(name=b"e", lease=lease.id, value=b"v")
            campaign = "v3electionpb.Election/Campaign"
            won = await here.call(campaign, request, epb.CampaignResponse)
            await here.call(
                "KV/Range", pb.RangeRequest(key=b"a"), pb.RangeResponse, endpoint=follower.endpoint
            )
            follower.set_failpoint("beforeApplyOneEntryNormal", "2*sleep(500)")
            before = (await here.maintenance.status()).raft_index
            again = asyncio.ensure_future(
                here.call(campaign, request, epb.CampaignResponse, endpoint=follower.endpoint)
            )
            while (await here.maintenance.status()).raft_index == before:
                pass
            await here.roles.add("unrelated")  # the put that the follower proposes next has old users
            with suppress(EtcdError):
                await again
            await here.call("KV/Put", pb.PutRequest(key=b"a"), pb.PutResponse, endpoint=follower.endpoint)
            found = await here.get(won.leader.key)
            assert found is not None
            assert found.create_revision == won.leader.rev

    asyncio.run(run())


def test_a_call_whose_key_another_member_has_put_gets_the_lock_on_a_full_database(
    cluster: embed.Cluster,
) -> None:
    """The repetition ends at a follower that is behind, and still sees the older key."""

    async def run() -> None:
        async with two_members(cluster) as (here, there, follower, holder, waiter):
            held = await lock(here, holder.id)
            async with here.watch(prefix("l/"), deletes=False) as puts:
                first = lock(here, waiter.id)
                key = (await anext(puts)).key
                late = lock(there, waiter.id)
                await anext(puts)
            alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, alarm=pb.NOSPACE, memberID=1)
            await here.call("Maintenance/Alarm", alarm, pb.AlarmResponse)
            await there.get("applied")
            follower.set_failpoint("beforeApplyOneEntryNormal", "2*sleep(300)")
            await here.delete("delays the follower")
            await here.delete(held.key)
            late.cancel()
            assert (await first).key == key
            for _ in range(2):  # these follow a deletion that the follower proposes
                await there.delete("applied")
            assert await here.get(key) is not None

    asyncio.run(run())
