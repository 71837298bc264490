"""The client does not flood a server that hangs up with connections."""

import asyncio
from contextlib import suppress

import pytest

from kvorum.client import AsyncClient, EtcdError, limits
from kvorum.net.http2 import frames
from tests.support.counting.idle_clock import run_with_idle_clock


@pytest.mark.parametrize("last_bytes", [b"", frames.goaway_frame(0, 0)], ids=["closes", "GOAWAY"])
@pytest.mark.parametrize("timeout", [0.05, 5])
def test_the_client_pauses_if_a_server_hangs_up_after_its_settings(last_bytes, timeout) -> None:
    """A proxy without a member behind it may do that."""
    accepted = []

    class HangsUp(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, data):
            accepted.append(asyncio.get_running_loop().time())
            self.transport.write(frames.frame(frames.SETTINGS, 0, 0, b"") + last_bytes)
            self.transport.close()

    async def write(client) -> None:
        while True:
            with suppress(EtcdError):
                await client.put("a", "1")

    async def run() -> None:
        async with (
            await asyncio.get_running_loop().create_server(HangsUp, "127.0.0.1", 0) as server,
            AsyncClient(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", timeout=timeout) as client,
        ):
            writing = asyncio.create_task(write(client))
            while len(accepted) < 4 and not writing.done():
                await asyncio.wait([writing], timeout=0.1)
            writing.cancel()

    run_with_idle_clock(run())
    assert accepted[3] - accepted[0] >= 3 * min(timeout, limits.FIRST_RETRY_SECONDS) * 0.9
