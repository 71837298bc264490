"""The socket at which a server answers the image's health check (``deploy/healthcheck``).

The check cannot use the client port, because it knows neither its address nor a client's credentials. The
socket is abstract, so that it needs no writable directory. Its name includes the mount namespace, because
containers can share a network. The server reads nothing from it, and writes "ok" or what is wrong.
"""

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

_RETRY_SECONDS: Final = 1.0

_tasks: Final[list[asyncio.Task[None]]] = []


def answer_health_checks(find_fault: Callable[[], Awaitable[str]] | None = None) -> None:
    """Answer until the event loop ends, if ``KVORUM_HEALTH_SOCKET`` is set.

    ``find_fault`` returns what is wrong, or "". Without it, the server is healthy while its loop runs.
    """
    if name := os.environ.get("KVORUM_HEALTH_SOCKET", ""):
        task = asyncio.get_running_loop().create_task(_answer(name, find_fault))
        _tasks.append(task)
        task.add_done_callback(_tasks.remove)


async def _answer(name: str, find_fault: Callable[[], Awaitable[str]] | None) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        try:
            listener.bind(f"\0{name}-{os.stat('/proc/self/ns/mnt').st_ino}")
        except OSError:  # the container's first server answers
            return
        listener.listen()
        listener.setblocking(False)
        while True:
            try:
                connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            except OSError:  # no descriptor is free
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            with connection, suppress(OSError):
                fault = await find_fault() if find_fault else ""
                connection.send((fault or "ok").encode())
