"""The client side of TLS handshakes, for connections to other members.

The steps that may read certificates run in a thread, because OpenSSL decodes the keys of all certificates
before it checks any. One made-up key can take 0.2 s, and a server may send any number.
"""

import asyncio
import ssl
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final, cast, final

from kvorum.net.tls.channel import Channel
from kvorum.net.tls.contexts import check_pairs, client_context
from kvorum.net.tls.go_error_texts import explain
from kvorum.net.tls.info import TlsInfo
from kvorum.net.tls.transport import TlsTransport
from kvorum.runtime.system.changing_files import FileSource
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.tasks import lanes
from kvorum.telemetry.logging import Logger


class HandshakeError(ConnectionError):
    """The server's certificate is wrong, or the server refuses ours. The text is Go's."""


@final
class ClientTls:
    """The certificate and authorities for outgoing connections. `load` creates one from files."""

    def __init__(self, source: Callable[[], FileSource[ssl.SSLContext]]) -> None:
        self.domain = ""
        """If not empty, every server's certificate must be for this name, instead of its host."""
        self._make: Final = source
        self._steps: Final[dict[str, asyncio.Future[bool]]] = {}
        """The step that runs in a thread for each address. A slow server delays no other one."""
        self._source: FileSource[ssl.SSLContext] | None = None

    @staticmethod
    def load(info: TlsInfo, log: Logger) -> ClientTls:
        """Load the files, and reload them when they change. Raises TlsError if they cannot be used."""
        cert_file, key_file = info.client_files

        def failed(error: Exception) -> None:
            log.warn("failed to create client certificate", cert_file=cert_file, key_file=key_file,
                     error=error)  # fmt: skip

        files = (cert_file, key_file, info.trusted_ca_file)
        tls = ClientTls(lambda: FileSource(files, lambda: client_context(info, is_monitored=True), failed))
        if not info.empty:
            check_pairs(info)
        if any(files):
            tls.source()  # report errors now; only the machine's own authorities are loaded later
        return tls

    @staticmethod
    def of(context: ssl.SSLContext) -> ClientTls:
        """Return a ClientTls for a fixed context, without files."""
        return ClientTls(lambda: FileSource((), lambda: context, lambda error: None))

    @property
    def is_loaded(self) -> bool:
        """Whether a context exists. Without files, it is made only for the first connection."""
        return self._source is not None

    def source(self) -> FileSource[ssl.SSLContext]:
        """Return the source of contexts. Raises TlsError if files cannot be used."""
        if self._source is None:
            self._source = self._make()
        return self._source

    async def new_handshake(self, server_name: str, address: str) -> ClientHandshake:
        """Return the protocol for a new connection to ``address``. ``server_name`` is that server's host."""
        context, step = await self.source().fresh(), partial(self._step, address)
        return ClientHandshake(context, self.domain or server_name, step)

    async def _step(self, address: str, channel: Channel, data: bytes) -> bool:
        """Continue a handshake in a thread, after the other steps for this server. Raises OSError."""
        while address in self._steps:
            await asyncio.wait((self._steps[address],))
        try:
            step = in_own_thread(partial(channel.handshake, data), "kvorum-handshake", daemon=True)
        except RuntimeError as error:  # the machine has too many processes
            raise OSError(str(error)) from error
        self._steps[address] = step
        step.add_done_callback(asyncio.Future.exception)  # a connection that has ended does not read it
        step.add_done_callback(lambda _: self._steps.pop(address))
        await asyncio.wait((step,))  # a cancellation cannot stop the thread
        return step.result()


@final
class ClientHandshake(asyncio.Protocol):
    """A connection during its handshake: connect it, then await `secured`."""

    def __init__(
        self,
        context: ssl.SSLContext,
        server_name: str,
        step: Callable[[Channel, bytes], Coroutine[Any, Any, bool]],
    ) -> None:
        """Raises ValueError for an invalid server name. A dot at its end is ignored, as in Go."""
        name = server_name.removesuffix(".") if context.check_hostname else server_name
        self._channel: Final = Channel(context, server_side=False, server_name=name)
        self._run_step: Final = step
        self._step: asyncio.Task[bool] | None = None
        self._transport: asyncio.Transport | None = None
        self._done: Final[asyncio.Future[None]] = asyncio.get_running_loop().create_future()

    async def secured(self, protocol: asyncio.Protocol) -> None:
        """Wait for the handshake, then hand the connection to a protocol. Raises HandshakeError."""
        transport = self._transport
        assert transport is not None, "not connected yet"
        try:
            await self._done
        except asyncio.CancelledError:
            transport.abort()
            raise
        if transport.is_closing():  # the last write has failed
            raise HandshakeError("EOF")
        transport.resume_reading()  # first, because the session may pause it again
        TlsTransport(transport, self._channel, {}, lanes().consensus).start(protocol)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._finish_step(partial(self._channel.handshake, b""))

    def data_received(self, data: bytes) -> None:
        """Continue the handshake in a thread. Nothing is read meanwhile."""
        assert self._transport is not None
        if not self._done.done():
            self._transport.pause_reading()
            self._step = asyncio.create_task(self._run_step(self._channel, data))
            self._step.add_done_callback(self._step_ended)

    def eof_received(self) -> bool:
        self._fail("EOF")
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail("EOF" if exc is None else explain(exc, server_side=False))
        if self._step is not None:
            self._step.cancel()  # it may still wait for a thread

    def _step_ended(self, step: asyncio.Future[bool]) -> None:
        self._step = None
        if not step.cancelled():
            step.exception()  # a failed connection does not read it
            self._finish_step(step.result)

    def _finish_step(self, result: Callable[[], bool]) -> None:
        """Send the output of a step. ``result`` returns whether the handshake is complete."""
        assert self._transport is not None
        channel = self._channel
        if self._done.done() or self._transport.is_closing():
            return
        try:
            is_done = result()
        except ssl.SSLError as error:
            self._transport.write(channel.take_output())
            self._fail(explain(error, server_side=False))
            return
        except OSError as error:
            self._fail(str(error))
            return
        output = channel.take_output()
        if output:
            self._transport.write(output)
        if not is_done:
            self._transport.resume_reading()
        else:
            self._done.set_result(None)  # reading stays paused until `secured` has set the protocol

    def _fail(self, reason: str) -> None:
        if not self._done.done():
            self._done.set_exception(HandshakeError(reason))
            self._done.exception()  # mark it as retrieved, as no task may be waiting
            if self._transport is not None:
                self._transport.close()
