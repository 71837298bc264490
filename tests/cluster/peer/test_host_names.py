"""The socket of a connection that ends while it is made is closed exactly once."""

import asyncio
import gc
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from typing import cast

import pytest
import uvloop

from kvorum.net import host_names


@pytest.mark.parametrize("make_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_a_connection_that_is_cancelled_when_it_is_made(
    make_loop: Callable[[], asyncio.AbstractEventLoop],
) -> None:
    """A second close raises EBADF here. In a member, it could close a file of another thread."""

    async def connect(server: socket.socket) -> None:
        class Cancelling(asyncio.Protocol):
            def connection_made(self, transport: asyncio.BaseTransport) -> None:
                connecting.cancel()

        connecting = asyncio.create_task(host_names.connect(Cancelling(), *server.getsockname()))
        with pytest.raises(asyncio.CancelledError):
            await connecting

    with socket.create_server(("127.0.0.1", 0)) as server, asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(connect(server))
        with server.accept()[0] as accepted:
            accepted.settimeout(20)
            assert accepted.recv(1) == b""


def test_a_connection_that_is_reset_when_it_is_made() -> None:
    """A peer that reset a connection before the ClientHello could end the member with SIGABRT."""

    async def connect(server: socket.socket) -> None:
        class Greeting(asyncio.Protocol):
            def connection_made(self, transport: asyncio.BaseTransport) -> None:
                server.close()  # resets the connections that it has not accepted
                cast("asyncio.Transport", transport).write(b"hello")

        transport = await host_names.connect(Greeting(), *server.getsockname())
        assert transport.is_closing()
        await asyncio.sleep(0)
        others = [os.open(os.devnull, os.O_RDONLY) for _ in range(8)]
        del transport
        gc.collect()
        for descriptor in others:
            os.close(descriptor)  # fails if the socket object has closed this number once more

    with socket.create_server(("127.0.0.1", 0)) as server:
        uvloop.run(connect(server))


_COUNT_THREADS = """
import socket, psutil, uvloop
from kvorum.net import host_names

with socket.create_server(("127.0.0.1", 0)) as server:
    uvloop.run(host_names.open_socket(*server.getsockname())).close()
print(psutil.Process().num_threads())
"""


def test_a_connection_to_an_address_starts_no_thread() -> None:
    """uvloop ends the process if it cannot start its threads."""
    done = subprocess.run([sys.executable, "-c", _COUNT_THREADS], capture_output=True, text=True, check=True)
    assert int(done.stdout) == 1
