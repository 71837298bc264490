"""Very many calls that begin in one turn of the event loop."""

import asyncio
import select
import socket

import pytest

from kvorum.client import AsyncClient, limits
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving


def answer(served: Served, stream_id: int, path: str) -> None:
    served.reply(stream_id, pb.RangeResponse())


def test_the_member_gets_the_first_calls_before_the_turn_ends() -> None:
    async def has_bytes(served: Served) -> bool:
        poll = select.poll()
        poll.register(served.transport.get_extra_info("socket"), select.POLLIN)
        return bool(poll.poll(5000))  # blocks the loop, so that the turn does not end

    async def run() -> None:
        async with serving(answer) as (endpoint, connections), AsyncClient(endpoint) as client:
            await client.get("a")
            calls = [client.get("a") for _ in range(limits.CALLS_PER_WRITE)]
            assert (await asyncio.gather(*calls, has_bytes(connections[0])))[-1]

    asyncio.run(run())


def test_calls_on_a_broken_connection_log_no_warnings(caplog: pytest.LogCaptureFixture) -> None:
    """asyncio warns of each write after the fifth one that has failed."""

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            transport = (await client._session.channel.reach(None, None))._transport
            await client.get("a")
            assert transport is not None
            transport.get_extra_info("socket").shutdown(socket.SHUT_WR)
            await asyncio.gather(*(client.get("a") for _ in range(10)))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvorum.client.transport.connection.CALLS_PER_WRITE", 1)
        asyncio.run(run())
    assert not caplog.messages
