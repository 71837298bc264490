"""Looks up host names so that a name server which does not answer for one name delays no other lookup.

The event loop looks up two names at once (uvloop) or a few. A lookup without an answer takes ten seconds, and
goes on when its caller has given up. uvloop even ends the process if it cannot start its threads. Here each
lookup has its own thread, and concurrent lookups of the same name share one, as in Go. If that one is slow,
a new caller asks again, because the name server may work by now. All of them get the first result.
"""

import asyncio
import socket
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from math import inf
from typing import Any, Final, Protocol, cast

MAX_LOOKUPS: Final = 500
"""Host names looked up at the same time, each in a thread (Go: the same)."""


class Connect(Protocol):
    """``connect``, or what replaces it in the simulator."""

    async def __call__(
        self, protocol: asyncio.Protocol, host: str, port: int, local: tuple[str, int] | None = None
    ) -> asyncio.Transport:
        """Connect to a host. Raises OSError or ValueError."""
        ...


_NEXT_ADDRESS_SECONDS: Final = 0.3
"""How long a new connection waits for one address before it also tries the next (Go: the same)."""

_SHARED_SECONDS: Final = 1.0
"""For so long, new callers only wait for a lookup that is running."""

_running: Final[dict[tuple[object, ...], tuple[asyncio.Future[Any], float]]] = {}
"""By event loop, function and arguments: the result or exception, and when its newest thread has begun."""
_threads: Final[set[threading.Thread]] = set()


async def addresses(host: str, port: int) -> list[tuple[Any, ...]]:
    """Return the addresses of a TCP server, as ``socket.getaddrinfo`` does. Raises OSError or ValueError."""
    try:
        return socket.getaddrinfo(
            host, port, socket.AF_UNSPEC, socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST
        )
    except socket.gaierror:  # not an IP address
        return await look_up(socket.getaddrinfo, host, port, socket.AF_UNSPEC, socket.SOCK_STREAM)


def numeric_host(address: tuple[Any, ...]) -> str:
    """Return the IP address of a socket's address. A link-local one names its interface."""
    return f"{address[0]}%{address[3]}" if len(address) > 2 and address[3] else str(address[0])


async def connect(
    protocol: asyncio.Protocol, host: str, port: int, local: tuple[str, int] | None = None
) -> asyncio.Transport:
    """Connect to a host as ``open_socket`` does. Raises OSError or ValueError."""
    connected = await open_socket(host, port, local)
    with handing_over(connected):
        transport, _ = await asyncio.get_running_loop().create_connection(lambda: protocol, sock=connected)
    return transport


@contextmanager
def handing_over(connected: socket.socket) -> Iterator[None]:
    """Make sure that a socket is closed exactly once. The block gives it to the event loop.

    uvloop closes the descriptor itself. If the connection ends during the block, it leaves that number in the
    socket object. The garbage collector would close it again, when it belongs to another socket or file.
    """
    is_uvloop = not isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    try:
        yield
    except BaseException:
        if not is_uvloop:
            connected.close()
        raise
    finally:
        if is_uvloop:
            connected.detach()


async def open_socket(
    host: str,
    port: int,
    local: tuple[str, int] | None = None,
    created: Callable[[socket.socket], None] | None = None,
) -> socket.socket:
    """Connect to the first address of a host that accepts. Raises OSError or ValueError.

    If an address does not answer soon, the next one is tried at the same time, as in Go. Many hosts have an
    address for IPv6 that cannot be reached. ``created`` gets each socket before it connects.
    """
    waiting = deque(await addresses(host, port))
    running: dict[asyncio.Task[socket.socket], None] = {}
    failures: list[BaseException] = []
    try:
        while waiting or running:
            if waiting:
                running[asyncio.create_task(_try(waiting.popleft(), local, created))] = None
            soon = _NEXT_ADDRESS_SECONDS if waiting else None
            done, _ = await asyncio.wait(running, timeout=soon, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                del running[attempt]
                failure = attempt.exception()
                if failure is None:
                    return attempt.result()
                failures.append(failure)
        raise failures[0]
    finally:
        for attempt in running:
            attempt.cancel()
            attempt.add_done_callback(_close)


async def _try(
    found: tuple[Any, ...], local: tuple[str, int] | None, created: Callable[[socket.socket], None] | None
) -> socket.socket:
    family, kind, protocol, _, address = found
    connecting = socket.socket(family, kind, protocol)
    try:
        connecting.setblocking(False)
        if created is not None:
            created(connecting)
        if local is not None:
            connecting.bind(local)
        await _connect(connecting, address)
    except BaseException:
        connecting.close()
        raise
    return connecting


async def _connect(connecting: socket.socket, address: tuple[Any, ...]) -> None:
    """Connect a socket as ``sock_connect`` does. That of uvloop starts threads, even for an IP address."""
    loop = asyncio.get_running_loop()
    if isinstance(loop, asyncio.BaseEventLoop):
        await loop.sock_connect(connecting, (numeric_host(address), address[1]))
        return
    with suppress(BlockingIOError):
        connecting.connect(address)
    is_writable = asyncio.Event()
    loop.add_writer(connecting.fileno(), is_writable.set)
    try:
        await is_writable.wait()
    finally:
        loop.remove_writer(connecting.fileno())
    error = connecting.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if error:
        raise OSError(error, f"Connect call failed {address[:2]}")


def _close(attempt: asyncio.Task[socket.socket]) -> None:
    """Close the socket of an attempt that succeeded although it was no longer needed."""
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().close()


async def look_up[T](function: Callable[..., T], *arguments: object) -> T:
    """Call a function that may wait for a name server. Raises what it raises, or OSError."""
    loop = asyncio.get_running_loop()
    key = (loop, function, arguments)
    lookup, began = _running.get(key, (None, -inf))
    if lookup is None or lookup.done():
        lookup = loop.create_future()
        _start(key, lookup, function, arguments)
    elif loop.time() - began >= _SHARED_SECONDS and len(_threads) < MAX_LOOKUPS // 2:
        with suppress(OSError):
            _start(key, lookup, function, arguments)
    await asyncio.wait((lookup,))  # unlike `await lookup`, this does not cancel it for the other callers
    result = lookup.result()
    if isinstance(result, Exception):
        raise result
    return cast("T", result)


def _start[T](
    key: tuple[object, ...],
    lookup: asyncio.Future[Any],
    function: Callable[..., T],
    arguments: tuple[object, ...],
) -> None:
    if len(_threads) >= MAX_LOOKUPS:
        raise OSError("too many lookups of host names")
    thread = threading.Thread(target=_work, args=(key, lookup, function, arguments), daemon=True)
    _running[key] = lookup, lookup.get_loop().time()
    _threads.add(thread)
    try:
        thread.start()
    except RuntimeError as error:  # the machine has too many processes
        _running.pop(key, None)
        _threads.discard(thread)
        raise OSError(str(error)) from None


def _work[T](
    key: tuple[object, ...],
    lookup: asyncio.Future[Any],
    function: Callable[..., T],
    arguments: tuple[object, ...],
) -> None:
    result: T | Exception
    try:
        result = function(*arguments)
    except Exception as error:
        result = error
    _threads.discard(threading.current_thread())
    if _running.get(key, (None,))[0] is lookup:  # here, because the loop may be closed
        _running.pop(key, None)
    with suppress(RuntimeError):  # the loop is closed
        lookup.get_loop().call_soon_threadsafe(_finish, lookup, result)


def _finish(lookup: asyncio.Future[Any], result: object) -> None:
    if not lookup.done():
        lookup.set_result(result)
