"""Endpoints of different clusters. Each member here is a cluster of its own."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial

import pytest

from kvorum import etcd3
from kvorum.client import AsyncClient, Client, UnavailableError, limits
from kvorum.client.recipes.waiting import is_outage
from kvorum.proto import rpc_pb2 as pb
from tests.client import scripted
from tests.client.asynchronous import SECONDS
from tests.client.root import enable_root
from tests.proxy.support import grpc_proxy
from tests.support import process
from tests.support.ports import free_port
from tests.support.process import Member

MIXED = "belong to different clusters"
PUT = "/etcdserverpb.KV/Put"
serving = partial(scripted.serving, names_cluster=False)


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """Wait for each answer, also on a busy machine."""
    monkeypatch.setattr(limits, "COMPARISON_SECONDS", SECONDS)
    monkeypatch.setattr(limits, "CLUSTER_ID_SECONDS", SECONDS)


class Host:
    """A scripted member that notes its calls. Without a cluster ID, it hangs."""

    def __init__(self, cluster_id):
        self.cluster_id, self.paths = cluster_id, []

    def __call__(self, served, stream, path):
        self.paths.append(path)
        if self.cluster_id:
            served.reply(stream, pb.PutResponse(header=pb.ResponseHeader(cluster_id=self.cluster_id)))


def with_hosts(*cluster_ids):
    """Turn a coroutine into a test that gets a client and the hosts."""

    def decorate(test):
        async def run():
            hosts = [Host(number) for number in cluster_ids]
            async with serving(hosts[0]) as (first, _), serving(hosts[-1]) as (second, _):
                endpoints = [first, second][: len(hosts)]
                async with asyncio.timeout(SECONDS), AsyncClient(endpoints, timeout=SECONDS) as client:
                    await test(client, *hosts)

        return lambda: asyncio.run(run())

    return decorate


@with_hosts(0xA1, 0xB2)
async def test_no_call_is_sent_and_the_error_names_endpoints_and_ids(client, first, second):
    one, other = client._session.channel.addresses
    for _ in range(3):
        with pytest.raises(UnavailableError, match=f"ID a1 at {one}; cluster ID b2 at {other}") as raised:
            await client.put("a", "")
        assert raised.value.unprocessed
    assert PUT not in first.paths + second.paths


@with_hosts(1, 1)
async def test_each_connection_is_asked_once(client, first, second):
    await asyncio.gather(*(client.put("a", "") for _ in range(10)))
    await client.put("a", "")
    assert [len(host.paths) - host.paths.count(PUT) for host in (first, second)] == [1, 1]


@with_hosts(1)
async def test_a_single_endpoint_is_not_asked(client, host):
    await client.put("a", "")
    assert host.paths == [PUT]


@with_hosts(0, 1)
async def test_an_endpoint_that_hangs_gets_no_call_and_blocks_none(client, silent, other):
    limits.COMPARISON_SECONDS = 0.01  # the fixture restores it
    for _ in range(4):
        await client.put("a", "")
    assert (silent.paths.count(PUT), other.paths.count(PUT)) == (0, 4)


@with_hosts(1, 2)
async def test_the_error_ends_when_the_cluster_behind_a_connection_changes(client, first, second):
    with pytest.raises(UnavailableError, match=MIXED):
        await client.put("a", "")
    first.cluster_id = second.cluster_id
    await client.put("a", "")


@with_hosts(1, 2)
async def test_the_id_of_a_host_that_has_fallen_silent_is_forgotten(client, first, second):
    with pytest.raises(UnavailableError, match=MIXED):
        await client.put("a", "")
    first.cluster_id, limits.CLUSTER_ID_SECONDS, limits.COMPARISON_SECONDS = 0, 0.1, 0.01
    while PUT not in second.paths:
        await asyncio.gather(client.with_timeout(0.2).put("a", ""), return_exceptions=True)


def test_an_endpoint_that_comes_up_later_in_another_cluster_gets_no_call():
    async def run():
        port, late = free_port(), Host(2)
        async with (
            asyncio.timeout(SECONDS),
            serving(Host(1)) as (first, _),
            AsyncClient([first, f"127.0.0.1:{port}"], timeout=SECONDS) as client,
        ):
            await client.put("a", "")
            async with serving(late, port):
                with pytest.raises(UnavailableError, match=MIXED):  # noqa: PT012
                    while True:
                        await client.put("a", "")
        assert PUT not in late.paths

    asyncio.run(run())


@pytest.mark.slow
@pytest.mark.parametrize("program", process.RELEASES)
def test_members_and_proxies_are_told_apart_with_and_without_users(tmp_path, program):
    with (
        Member(process.kvorum(), tmp_path / "a") as first,
        Member(program(), tmp_path / "b") as second,
        grpc_proxy(process.kvorum(), tmp_path, first.endpoint) as proxy,
    ):
        for user in ({}, {"user": "root", "password": "secret"}):
            for member in (first, second) if user else ():
                enable_root(member.endpoint)
            for own in (first.endpoint, proxy):
                client = Client([own, second.endpoint], timeout=SECONDS, **user)
                with client, pytest.raises(UnavailableError, match=MIXED):
                    client.put("a", "")
            with Client([first.endpoint, proxy], timeout=SECONDS, **user) as client:
                assert client.get("a") is None


@pytest.mark.long
def test_every_kind_of_call_fails_but_those_that_name_a_member(tmp_path):
    with (
        Member(process.kvorum(), tmp_path / "a") as first,
        Member(process.kvorum(), tmp_path / "b") as second,
    ):
        with Client([first.endpoint, second.endpoint], timeout=SECONDS) as client:
            for call in (
                lambda: client.get("a"),
                lambda: client.watch("a").__enter__(),
                lambda: client.leases.grant(10),
                lambda: client.lock("a").acquire(),
            ):
                with pytest.raises(UnavailableError, match=MIXED):
                    call()
            assert len({client.maintenance.status(each.endpoint).cluster_id for each in (first, second)}) == 2
        endpoints = [etcd3.Endpoint("127.0.0.1", each.client_port, secure=False) for each in (first, second)]
        with etcd3.MultiEndpointEtcd3Client(endpoints, failover=True) as old:
            for _ in range(3):
                with pytest.raises(etcd3.exceptions.ConnectionFailedError, match=MIXED):
                    old.put("a", "")


def test_a_client_follows_hosts_that_are_restored_one_by_one():
    async def run():
        ports, restored = (free_port(), free_port()), Host(2)
        async with (
            asyncio.timeout(SECONDS),
            AsyncClient([f"127.0.0.1:{port}" for port in ports], timeout=SECONDS) as client,
            AsyncExitStack() as first,
            AsyncExitStack() as second,
        ):

            async def put_until(condition):
                while not condition(*await asyncio.gather(client.put("a", ""), return_exceptions=True)):
                    pass

            await first.enter_async_context(serving(Host(1), ports[0]))
            await second.enter_async_context(serving(Host(1), ports[1]))
            await client.put("a", "")
            await first.aclose()
            await first.enter_async_context(serving(restored, ports[0]))
            await put_until(lambda result: MIXED in str(result))
            with pytest.raises(UnavailableError, match=MIXED) as raised:
                await client.put("a", "")
            assert is_outage(client, raised.value), "locks and leaders wait for the end of the restore"
            assert PUT not in restored.paths
            await second.aclose()
            await second.enter_async_context(serving(Host(2), ports[1]))
            await put_until(lambda _: restored.paths.count(PUT) > 1)

    asyncio.run(run())
