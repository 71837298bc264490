"""Renewals at a leader that has many entries to apply: prompt, and never against a faster member's answer."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import grpc
import pytest

from kvorum import embed
from kvorum.client import AsyncClient, EtcdError
from kvorum.proto import rpc_pb2 as pb
from tests.state.auth.users import Users
from tests.support.client import Client

pytestmark = pytest.mark.long


def test_only_renewals_of_leases_that_the_entries_change_wait_for_them() -> None:
    async def grant(client: AsyncClient, lease: int) -> None:
        await client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=60), pb.LeaseGrantResponse)

    def renew(member: embed.Member, lease: int) -> asyncio.Future[int]:
        def call() -> int:
            with closing(Users(member.endpoint.removeprefix("http://"))) as users:
                return users.anonymous.keep_alive(lease).TTL

        return asyncio.ensure_future(asyncio.to_thread(call))

    async def run(leader: embed.Member, follower: embed.Member) -> None:
        async with leader.async_client() as here, follower.async_client() as there:
            for lease in (1, 2):
                await grant(here, lease)
            leader.set_failpoint("beforeApplyOneEntryNormal", "50*sleep(100)")
            await asyncio.gather(*(there.put("backlog", "") for _ in range(50)))
            await there.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=2), pb.LeaseRevokeResponse)
            await grant(there, 3)
            with pytest.raises(EtcdError, match="already exists"):
                await grant(there, 1)
            revoked, granted = renew(leader, 2), renew(leader, 3)
            assert [await renew(member, 1) for member in (leader, follower)] == [60, 60]
            assert await renew(leader, 999) == 0
            status = await here.maintenance.status()
            assert status.raft_applied_index < status.raft_index
            assert (await revoked, await granted) == (0, 60)

    with embed.Cluster(3) as cluster:
        leader = cluster.leader()
        asyncio.run(run(leader, next(member for member in cluster.members if member is not leader)))


@pytest.fixture
def with_users() -> Iterator[tuple[embed.Member, Users, Users]]:
    """Yield a leader, its users, and the same at a follower. The user "guest" has no permissions."""
    with embed.Cluster(3, bcrypt_cost=4) as cluster:
        leader = cluster.leader()
        follower = next(member for member in cluster.members if member is not leader)
        with closing(Users(leader.endpoint.removeprefix("http://"))) as here:
            here.add("root", "root")
            here.add("guest")
            here.enable()
            here.log_in("root")
            here.log_in("guest")
            with closing(here.at(follower.endpoint.removeprefix("http://"))) as there:
                yield leader, here, there


def test_a_renewal_that_waited_for_the_grant_needs_the_permission_for_the_keys(
    with_users: tuple[embed.Member, Users, Users],
) -> None:
    leader, here, there = with_users
    root = there.log_in("root")
    leader.set_failpoint("beforeApplyOneEntryNormal", "20*sleep(100)")
    with ThreadPoolExecutor(20) as pool:
        list(pool.map(lambda _: root.put(b"backlog", b""), range(20)))
    root.grant(60, 7)
    root.put(b"secret", b"", lease=7)
    with pytest.raises(grpc.RpcError, match="permission denied"):
        here.log_in("guest").keep_alive(7)


def test_a_revocation_without_permission_does_not_enter_the_log(
    with_users: tuple[embed.Member, Users, Users],
) -> None:
    """There it would make the owner's renewals wait."""
    _, here, _ = with_users
    root = here.log_in("root")

    def status() -> pb.StatusResponse:
        return root.call("etcdserverpb.Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)

    root.grant(60, 7)
    root.put(b"secret", b"", lease=7)
    before = status().raftIndex
    with pytest.raises(grpc.RpcError, match="permission denied"):
        here.log_in("guest").call(
            "etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=7), pb.LeaseRevokeResponse
        )
    assert status().raftIndex == before


@pytest.mark.slow
def test_a_follower_does_not_join_an_old_ttl_with_newer_keys() -> None:
    """It asks the leader for the TTL, and then waits for its own keys."""
    with embed.Cluster(3) as cluster, ExitStack() as stack:
        leader = cluster.leader()
        follower = next(member for member in cluster.members if member is not leader)
        here, there = (
            stack.enter_context(Client(member.endpoint.removeprefix("http://")))
            for member in (leader, follower)
        )
        pool = stack.enter_context(ThreadPoolExecutor())
        for lease in range(1, 151):
            here.grant(60, lease)
            here.put(b"k", b"", lease=lease)
            asking = pool.submit(there.time_to_live, lease, keys=True)
            here.revoke(lease)
            assert (asking.result().TTL > 0) == bool(asking.result().keys)
