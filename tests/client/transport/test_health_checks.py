"""A fault costs one call. Health checks, and not further calls, find out how far it reaches."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack

import pytest

from kvorum.client import AsyncClient, Client, DeadlineExceededError, EtcdError, limits, prefix
from kvorum.client.address import parse_address
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions, MemberConnection
from kvorum.client.transport.health import REQUIRE_LEADER
from kvorum.errors import ERR_NO_LEADER, UNAVAILABLE
from kvorum.proto import rpc_pb2 as pb
from tests.client.root import enable_root
from tests.client.scripted import Served, serving
from tests.support import process
from tests.support.cluster import forming
from tests.support.waiting import wait_until

PUT = "/etcdserverpb.KV/Put"


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(limits, "AVOID_SECONDS", 0)
    monkeypatch.setattr(limits, "HEALTH_CHECK_PAUSE_SECONDS", 0)
    monkeypatch.setattr(limits, "READ_PATIENCE_SECONDS", 30)  # for a busy machine


def healthy(served: Served, stream_id: int, path: str) -> None:
    served.reply(stream_id, pb.PutResponse())


def test_a_partitioned_member_gets_only_checks_until_it_has_a_leader() -> None:
    calls = Counter()

    def partitioned(served: Served, stream_id: int, path: str) -> None:
        calls[path.rpartition("/")[2]] += 1
        if calls["MemberList"] > 5:
            healthy(served, stream_id, path)
        elif path != PUT:
            assert pb.MemberListRequest.FromString(served.requests[-1]).linearizable
            served.reply(stream_id, status=str(UNAVAILABLE), text=ERR_NO_LEADER.message)

    async def run() -> None:
        async with asyncio.timeout(30), serving(healthy) as (good, _), serving(partitioned) as (bad, _):
            pool = MemberPool([parse_address(good), parse_address(bad)], ConnectionOptions())
            await pool.reach(bad, None)
            with pytest.raises(DeadlineExceededError):
                await pool.unary(PUT, b"", timeout_seconds=0.3)
            while calls["Put"] < 2:
                await pool.unary(PUT, b"")
            assert calls == {"Put": 2, "MemberList": 6}
            await pool.close()

    asyncio.run(run())


@pytest.mark.parametrize(("size", "one_member"), [(1, False), (3, False), (3, True)])
def test_a_firewall_that_forgets_all_connections_costs_one_write(size: int, one_member: bool) -> None:
    async def run() -> None:
        async with asyncio.timeout(30), AsyncExitStack() as stack:
            servers = dict([await stack.enter_async_context(serving(healthy)) for _ in range(size)])
            pool = MemberPool([*map(parse_address, servers)], ConnectionOptions(), one_member=one_member)
            for endpoint, connections in servers.items():
                await pool.reach(endpoint, None)
                connections[0].silent = True
            with pytest.raises(DeadlineExceededError):
                await pool.unary(PUT, b"lost", timeout_seconds=0.3)
            for _ in range(6):
                await pool.unary(PUT, b"next")
            requests = Counter(body for found in servers.values() for new in found for body in new.requests)
            assert (requests[b"lost"], requests[b"next"]) == (0, 6)
            await pool.close()

    asyncio.run(run())


def test_a_closed_connection_ends_although_the_member_does_not_read() -> None:
    async def run() -> None:
        async with serving(healthy) as (endpoint, connections):
            options = ConnectionOptions(keepalive_timeout_seconds=0.1)
            connection = await MemberConnection.open(parse_address(endpoint), options)
            connections[0].transport.pause_reading()
            connection.engine.out.append(bytes(20_000_000))
            connection.retire()
            await asyncio.to_thread(wait_until, lambda: connection.closed)

    asyncio.run(run())


@pytest.mark.long
@pytest.mark.parametrize("program", process.RELEASES)
def test_the_check_needs_a_leader_but_no_permission(tmp_path, program) -> None:
    async def run(cluster) -> None:
        member, other = cluster.members
        async with (
            AsyncClient(member.endpoint, user="ann", password="pass") as ann,
            AsyncClient(member.endpoint) as anonymous,
        ):
            await ann.get("ann/a")
            pools = [client._session.channel for client in (ann, anonymous)]

            async def results() -> list[bool]:
                return [await pool._is_healthy(pool._endpoints[0], reconnect=False) for pool in pools]

            assert await results() == [True, True]
            other.kill()
            gone = await pools[0].stream("/etcdserverpb.Watch/Watch", metadata=REQUIRE_LEADER)
            with pytest.raises(EtcdError, match="no leader"):
                await asyncio.wait_for(gone.read(), 60)
            assert await results() == [False, False]

    with forming(tmp_path, [program(), program()]) as cluster:
        with Client(cluster.members[0].endpoint) as client:
            client.users.add("ann", "pass")
            client.roles.add("reader")
            client.roles.grant("reader", prefix("ann/"), "read")
            client.users.grant("ann", "reader")
        enable_root(cluster.members[0].endpoint)
        asyncio.run(run(cluster))
        cluster.kill_all()
