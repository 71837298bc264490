"""A TLS session on a connection, as an asyncio transport.

It has no buffer of its own. Written bytes are encrypted at once and wait in the connection's buffer, so its
limits and pauses apply as without TLS. Received bytes are decrypted and delivered once per read. A read with
very many records takes turns with other connections. A protocol that pauses reading gets no more.
"""

import asyncio
import ssl
from collections.abc import Callable, Mapping
from typing import Any, Final, cast, final

from kvorum.net.paced_reading import PacedReading
from kvorum.net.tls.channel import Channel
from kvorum.net.tls.go_error_texts import explain
from kvorum.runtime.scheduler import Lane


@final
class TlsTransport(asyncio.Protocol):
    """The transport of an application protocol, on top of a connection whose handshake is complete.

    It has the needed methods of ``asyncio.Transport``, but not that base: a compiled class can have only one.
    """

    __slots__ = (
        "_channel", "_closing", "_failure", "_lost", "_on_lost", "_protocol", "_reading", "_session_info",
        "_transport",
    )  # fmt: skip

    def __init__(
        self,
        transport: asyncio.Transport,
        channel: Channel,
        session_info: Mapping[str, object],
        lane: Lane,
        on_lost: Callable[[], None] | None = None,
    ) -> None:
        """``session_info`` is added to the results of `get_extra_info`."""
        self._transport: Final = transport
        self._channel: Final = channel
        self._session_info: Final = session_info
        self._on_lost: Final = on_lost
        self._reading: Final = PacedReading(transport, lane, self._deliver_records)
        self._protocol: asyncio.Protocol | None = None
        self._closing = False
        self._lost = False
        self._failure: Exception | None = None

    def start(self, protocol: asyncio.Protocol) -> None:
        """Start the application protocol, and deliver the bytes that the peer sent after its handshake."""
        self._protocol = protocol
        self._transport.set_protocol(self)
        protocol.connection_made(cast("asyncio.Transport", self))
        self.data_received(b"")

    # --- what the connection calls ------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        if not self._closing:
            self._channel.add(data)
            self._reading.received()

    def eof_received(self) -> bool:
        """End the connection, with or without a close_notify: TLS has no half-closed connections."""
        if not self._closing and self._protocol is not None:
            self._protocol.eof_received()
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._lost:
            self._lost = self._closing = True
            if self._on_lost is not None:
                self._on_lost()
            self._reading.release()
            self._channel.leave_cache()
            protocol, self._protocol = self._protocol, None
            if protocol is not None:
                protocol.connection_lost(exc or self._failure)

    def pause_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.resume_writing()

    # --- what the application protocol calls ----------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._closing or not data:
            return
        try:
            output = self._channel.encrypt(data)
        except ssl.SSLError:
            self.abort()
            return
        self._transport.write(output)

    def writelines(self, parts: list[bytes | memoryview]) -> None:
        """Encrypt and send bytes without joining all of them."""
        if self._closing:
            return
        try:
            records = self._channel.records_of(parts)
        except ssl.SSLError:
            self.abort()
            return
        self._transport.writelines(records)

    def can_write_eof(self) -> bool:
        """Return False: TLS has no half-closed connections."""
        return False

    def close(self) -> None:
        """Send close_notify and all buffered bytes, then close the connection."""
        if not self._closing:
            self._closing = True
            self._channel.send_close_notify()
            self._flush()
            self._transport.close()

    def abort(self) -> None:
        self._closing = True
        self._transport.abort()

    def is_closing(self) -> bool:
        return self._closing or self._transport.is_closing()

    def pause_reading(self) -> None:
        self._reading.pause()

    def resume_reading(self) -> None:
        self._reading.resume()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the limits of the write buffer, in encrypted bytes."""
        self._transport.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        """Return the size of the write buffer, in encrypted bytes."""
        return self._transport.get_write_buffer_size()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast("asyncio.Protocol", protocol)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the session (``ssl_object``, ``sslcontext``, ...) or the connection."""
        if name in self._session_info:
            return self._session_info[name]
        if name == "ssl_object":
            return self._channel.session
        if name == "sslcontext":
            return self._channel.context
        return self._transport.get_extra_info(name, default)

    def _deliver_records(self) -> bool:
        """Decrypt and deliver some records. Returns whether there are more."""
        if self._closing:
            return False
        channel = self._channel
        try:
            plain = channel.decrypt()
        except ssl.SSLError as error:
            self._failure = ConnectionResetError(explain(error, server_side=channel.session.server_side))
            self._flush()  # the alert
            self._closing = True
            self._transport.close()
            return False
        if channel.may_have_output:
            self._flush()
        if plain and self._protocol is not None:
            self._protocol.data_received(plain)
        if channel.ended:
            if self._reading.is_paused:  # the protocol may have bytes left; as without TLS, the end waits
                return True
            self.eof_received()
            self.close()
        return channel.has_more

    def _flush(self) -> None:
        output = self._channel.take_output()
        if output:
            self._transport.write(output)
