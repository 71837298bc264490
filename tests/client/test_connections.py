"""The connections of the client: how they are named, replaced and closed."""

import asyncio

import anyio
import pytest

from kvorum.client import AsyncClient
from kvorum.client.address import parse_address
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving


def test_renewals_leave_a_connection_that_has_died_in_silence() -> None:
    """A firewall has forgotten it. A PING would show that only after the end of the lease."""
    renewals: list[Served] = []

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("LeaseGrant"):
            served.reply(stream, pb.LeaseGrantResponse(ID=7, TTL=3))
        elif path.endswith("LeaseRevoke"):
            served.reply(stream, pb.LeaseRevokeResponse())
        elif renewals:
            served.reply(stream, pb.LeaseKeepAliveResponse(ID=7, TTL=60), status=None)
        else:
            served.silent = True
            renewals.append(served)

    async def run() -> None:
        async with (
            serving(answer) as (endpoint, _),
            AsyncClient(endpoint) as client,
            client.lease(3) as lease,
        ):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(3.3):
                    await lease.wait_lost()

    asyncio.run(run())


def test_a_cancel_scope_of_anyio_closes_the_connections() -> None:
    """anyio cancels each wait until the scope has ended, also those of ``close``."""

    async def run() -> None:
        async with serving(lambda served, stream, _: served.reply(stream, pb.PutResponse())) as served:
            endpoint, connections = served
            with anyio.CancelScope() as scope:
                async with AsyncClient(endpoint) as client:
                    await client.put("a", "b")
                    scope.cancel()
                    await asyncio.Event().wait()
            async with asyncio.timeout(5):
                await connections[0].closed.wait()

    asyncio.run(run())


@pytest.mark.parametrize("text", ["a", "a:1", "http://[::1]:2", "https://a:3", "unix:a:4", "unixs:///a/b"])
def test_an_endpoint_is_named_with_its_scheme(text: str) -> None:
    """A call that names a member otherwise would open another connection, and perhaps without TLS."""
    assert parse_address(parse_address(text).endpoint) == parse_address(text)
