"""Methods and options of embedded members that few programs use."""

import asyncio
from collections.abc import Iterator

import pytest

from kvorum.embed import LoopMember, Member

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared() -> Iterator[Member]:
    with Member() as member:
        yield member


def test_cleared_failpoints_stay_off_after_a_restart(shared: Member) -> None:
    shared.stop()
    shared.set_failpoint("raftBeforeSave", "panic")
    shared.clear_failpoints()
    with shared.start().client() as client:
        assert client.put("cleared", "yes").revision > 0


def test_clients_may_have_a_namespace(shared: Member) -> None:
    async def read() -> bytes:
        async with shared.async_client(namespace="tenant/") as client:
            return (await client.get("key")).value

    with shared.client(namespace="tenant/") as inside, shared.client() as outside:
        inside.put("key", "value")
        assert outside.get("tenant/key").value == asyncio.run(read()) == b"value"


def test_a_member_in_the_loop_may_keep_its_data_in_memory() -> None:
    async def use() -> int:
        async with LoopMember(in_memory=True, start_timeout=60) as etcd, etcd.async_client() as client:
            return (await client.put("key", "value")).revision

    assert [asyncio.run(use()) for _ in range(2)] == [2, 2]
