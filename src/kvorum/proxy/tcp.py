"""The TCP gateway, ``kvorum gateway start``: forwards connections to working endpoints.

It forwards bytes without interpreting them, including TLS. An endpoint that refuses a connection is excluded
until a probe, every ``--retry-delay``, succeeds. The gateway reads each side only as fast as the other side
accepts data, so a slow client costs two buffers. Source of behaviour: etcd ``server/proxy/tcpproxy``.
"""

import asyncio
import secrets
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, cast, final

from kvorum.base import limits
from kvorum.net import host_names
from kvorum.net.connection_limit import connections_allowed
from kvorum.net.sockets import keep_alive, silent_seconds
from kvorum.proxy.limits import GATEWAY_CONNECT_SECONDS, GATEWAY_CONNECTIONS, GATEWAY_PIECE_BYTES
from kvorum.proxy.load_balancer import GatewayEndpoint, LoadBalancer
from kvorum.telemetry.logging import Logger

_DEFAULT_RETRY_SECONDS: Final = 300.0
"""etcd's meaning of a delay of zero."""


@final
class Gateway:
    """The listener and its connections. ``listening`` is a non-blocking socket, which ``run`` closes."""

    def __init__(
        self, listening: socket.socket, remotes: Sequence[GatewayEndpoint], retry_seconds: float, log: Logger
    ) -> None:
        self._listening: Final = listening
        self._remotes: Final = LoadBalancer(remotes, secrets.randbelow)
        self._retry_seconds: Final = retry_seconds or _DEFAULT_RETRY_SECONDS
        self._interval: Final = f"{self._retry_seconds:g}s"
        self._log: Final = log
        self._connections: Final[set[asyncio.Task[None]]] = set()
        self._silent: Final[dict[Pair, float]] = {}
        """The connections whose clients may not have sent anything, with the times at which they began."""
        self._free_slots: Final = asyncio.Semaphore(min(GATEWAY_CONNECTIONS, connections_allowed() // 2))

    async def run(self) -> None:
        """Accept connections until cancelled, then close all of them."""
        endpoints = [remote.address for remote in self._remotes.all]
        self._log.info("ready to proxy client requests", endpoints=endpoints)
        loop = asyncio.get_running_loop()
        watching = loop.create_task(self._monitor())
        try:
            while True:
                accepted = await self._accept(loop)
                try:
                    await self._take_slot()
                except BaseException:
                    accepted.close()
                    raise
                task = loop.create_task(self._forward(accepted))
                self._connections.add(task)
                task.add_done_callback(self._ended)
        finally:
            watching.cancel()
            self._listening.close()
            for task in list(self._connections):
                task.cancel()
            await asyncio.gather(watching, *self._connections, return_exceptions=True)

    # --- within -------------------------------------------------------------------------------------------

    async def _accept(self, loop: asyncio.AbstractEventLoop) -> socket.socket:
        while True:
            try:
                accepted, _ = await loop.sock_accept(self._listening)
            except OSError as error:
                self._log.warn("accept failed", error=error)
                await asyncio.sleep(limits.ACCEPT_PAUSE_SECONDS)
            else:
                return accepted

    async def _take_slot(self) -> None:
        """Wait for room, or make it. Only a connection without any bytes is known to carry no watch."""
        while True:
            if self._free_slots.locked():
                self._close_oldest_silent()
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.ACCEPT_PAUSE_SECONDS):
                    await self._free_slots.acquire()
                return

    def _close_oldest_silent(self) -> None:
        before = asyncio.get_running_loop().time() - limits.UNUSED_CONNECTION_SECONDS
        while self._silent and self._silent[pair := next(iter(self._silent))] <= before:
            del self._silent[pair]
            if not pair.near.has_received:
                self._log.warn("closed a silent connection to make room", limit="open_files")
                pair.abort()
                return

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._connections.discard(task)
        self._free_slots.release()

    async def _forward(self, accepted: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            out = await self._connected(loop)
        except BaseException:
            accepted.close()
            raise
        if out is None:
            accepted.close()
            return
        pair = Pair(loop)
        since = loop.time() - silent_seconds(accepted)
        try:
            with host_names.handing_over(accepted):
                await loop.connect_accepted_socket(lambda: pair.near, accepted)
            with host_names.handing_over(out):
                await loop.create_connection(lambda: pair.far, sock=out)
            self._silent[pair] = since
            await pair.over
        except OSError:
            pass  # one side has closed; the other one is closed below
        finally:
            self._silent.pop(pair, None)
            pair.abort()
            if pair.far.transport is None:
                out.close()

    async def _connected(self, loop: asyncio.AbstractEventLoop) -> socket.socket | None:
        while (remote := self._remotes.pick()) is not None:
            try:
                return await _dial(loop, remote)
            except OSError as error:
                remote.active = False
                self._log.warn(
                    "deactivated endpoint", address=remote.address, interval=self._interval, error=error
                )
        return None

    async def _monitor(self) -> None:
        while True:
            await asyncio.sleep(self._retry_seconds)
            await asyncio.gather(*(self._probe(one) for one in self._remotes.all if not one.active))

    async def _probe(self, remote: GatewayEndpoint) -> None:
        try:
            (await _dial(asyncio.get_running_loop(), remote)).close()
        except OSError as error:
            self._log.warn(
                "failed to activate endpoint (stay inactive for another interval)",
                address=remote.address,
                interval=self._interval,
                error=error,
            )
        else:
            remote.active = True
            self._log.info("activated", address=remote.address)


async def _dial(loop: asyncio.AbstractEventLoop, remote: GatewayEndpoint) -> socket.socket:
    """Connect to an endpoint. Raises OSError."""
    try:
        async with asyncio.timeout(GATEWAY_CONNECT_SECONDS):
            connected = await host_names.open_socket(remote.host, remote.port)
            keep_alive(connected)
            return connected
    except TimeoutError:
        raise OSError(f"dial tcp {remote.address}: i/o timeout") from None


@final
class Pair:
    """The two sides of one forwarded connection. ``over`` is resolved when both have closed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.over: Final[asyncio.Future[None]] = loop.create_future()
        self.near: Final = _Side(self)
        self.far: Final = _Side(self)
        self.near.other, self.far.other = self.far, self.near

    def abort(self) -> None:
        for side in (self.near, self.far):
            if side.transport is not None and not side.is_lost:
                side.transport.abort()


@final
class _Side(asyncio.Protocol):
    """One side of the connection. It forwards what it reads to the other side."""

    __slots__ = ("_pair", "early", "has_received", "is_lost", "other", "transport")

    def __init__(self, pair: Pair) -> None:
        self._pair: Final = pair
        self.early: list[bytes] = []
        self.has_received = False
        self.is_lost = False
        self.other: _Side
        self.transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Write the bytes that the other side has received before this connection existed."""
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=GATEWAY_PIECE_BYTES)
        other = self.other
        if other.transport is not None and not other.transport.is_closing():
            other.transport.resume_reading()  # before the write, which may pause it again
        if other.early:
            self.transport.write(b"".join(other.early))
            other.early.clear()
        if other.is_lost:
            self.transport.close()

    def data_received(self, data: bytes) -> None:
        """Forward the data. Before the other side is connected, keep the first data and stop reading."""
        self.has_received = True
        if self.other.transport is not None:
            if not self.other.transport.is_closing():
                self.other.transport.write(data)
            return
        self.early.append(data)
        if self.transport is not None:
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        """Close both directions when one ends, as etcd's gateway does."""
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        """Close the other side as well, after its buffer is written."""
        self.is_lost = True
        if self.other.is_lost and not self._pair.over.done():
            self._pair.over.set_result(None)
        if self.other.transport is not None:
            self.other.transport.close()

    def pause_writing(self) -> None:
        """Stop reading from the other side, because this side does not accept data fast enough."""
        if self.other.transport is not None and not self.other.transport.is_closing():
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.other.transport is not None and not self.other.transport.is_closing():
            self.other.transport.resume_reading()
