"""Replaces TLS between members. A handshake only takes time, and nothing is encrypted."""

import asyncio
from typing import Final, cast, final


@final
class SimulatedTls:
    """What the peer client uses of ``ClientTls``."""

    def __init__(self) -> None:
        self.handshake_seconds = 0.001

    async def new_handshake(self, _server_name: str, _address: str) -> _Handshake:
        return _Handshake(self.handshake_seconds)


@final
class _Handshake(asyncio.Protocol):
    def __init__(self, seconds: float) -> None:
        self._seconds: Final = seconds
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    async def secured(self, protocol: asyncio.Protocol) -> None:
        """Wait, then hand the connection to a protocol. Raises ConnectionError."""
        try:
            await asyncio.sleep(self._seconds)
        except asyncio.CancelledError:
            self._transport.abort()
            raise
        if self._transport.is_closing():
            raise ConnectionError("EOF")
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
