"""A client that repeats a lock or campaign at another member neither loses its key nor leaves it behind."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

import pytest

from kvorum import embed
from kvorum.client import AsyncClient, EtcdError, prefix
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as epb
from kvorum.proto import v3lock_pb2 as lpb
from tests.client.root import enable_root


@pytest.fixture
def cluster() -> Iterator[embed.Cluster]:
    with embed.Cluster(3, bcrypt_cost=4) as cluster:
        yield cluster


def test_a_call_that_ends_while_it_puts_its_key_again_deletes_the_key(cluster: embed.Cluster) -> None:
    leader = cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)

    def lock(client: AsyncClient, lease: int) -> "asyncio.Future[lpb.LockResponse]":
        request = lpb.LockRequest(name=b"l", lease=lease)
        return asyncio.ensure_future(client.call("v3lockpb.Lock/Lock", request, lpb.LockResponse))

    async def run() -> None:
        async with (
            leader.async_client() as here,
            follower.async_client() as there,
            asyncio.timeout(20),
            here.lease(60) as holder,
            here.lease(60) as waiter,
        ):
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


@pytest.mark.parametrize("ending", ["cancelled", "no space", "other users"])
def test_a_campaign_whose_key_another_member_has_put_last(cluster: embed.Cluster, ending: str) -> None:
    """It puts the key again when its turn comes. Whatever happens to that put, the key stays."""
    leader = cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)

    def campaign(client: AsyncClient, lease: int) -> "asyncio.Future[epb.CampaignResponse]":
        request = epb.CampaignRequest(name=b"e", lease=lease)
        return asyncio.ensure_future(
            client.call("v3electionpb.Election/Campaign", request, epb.CampaignResponse)
        )

    async def token_of(client: AsyncClient) -> str:
        request = pb.AuthenticateRequest(name="root", password="secret")
        return (await client.call("Auth/Authenticate", request, pb.AuthenticateResponse)).token

    async def change_users_before_the_put(here: AsyncClient, there: AsyncClient, older: bytes) -> None:
        """Add a role after the campaign's read has begun, so that the follower proposes with old users."""
        async with there.watch(older) as deletions:
            follower.set_failpoint("beforeApplyOneEntryNormal", "3*sleep(500)")
            await here.delete(older)
            await here.put("delays the read", "")
            await anext(deletions)
        await there.get("in the same queue as that read", serializable=True)
        await here.get("after that read has reached the leader")
        await here.roles.add("unrelated")

    enable_root(leader.endpoint)

    async def run() -> None:
        async with (
            AsyncClient(leader.endpoint, user="root", password="secret") as here,
            # With a password, the client would hide an error by repeating its call.
            AsyncClient(follower.endpoint, token=await token_of(here)) as there,
            asyncio.timeout(30),
            here.lease(60) as holder,
            here.lease(60) as waiter,
        ):
            won = await campaign(here, holder.id)
            async with here.watch(prefix("e/"), deletes=False) as puts:
                waiting = campaign(there, waiter.id)
                key = (await anext(puts)).key
                await here.put(key, "", lease=waiter)
                await anext(puts)
                if ending == "no space":
                    alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, alarm=pb.NOSPACE, memberID=1)
                    await here.call("Maintenance/Alarm", alarm, pb.AlarmResponse)
                await there.get("applied")
                if ending == "other users":
                    await change_users_before_the_put(here, there, won.leader.key)
                else:
                    follower.set_failpoint("beforeApplyOneEntryNormal", "3*sleep(300)")
                    await here.delete(won.leader.key)
                if ending == "cancelled":
                    await anext(puts)  # the follower has not applied this yet
                    waiting.cancel()
                    for _ in range(2):  # these follow a deletion that the follower proposes
                        await there.put("applied", "")
                else:
                    assert (await waiting).leader.key == key
                assert await here.get(key) is not None

    asyncio.run(run())
