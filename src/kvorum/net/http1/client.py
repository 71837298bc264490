"""`HttpClient` sends HTTP/1.1 requests: to members, proxies and discovery services.

``request`` waits for the complete answer, with a limit on time and size. ``open`` returns as soon as the
headers of the answer are there. Its body is then read piece by piece (`Response.read`), or passed to a
function as it arrives (`Response.into`, for streams of messages). The body of a request is bytes, or pieces
with or without a known total size. With ``keep_alive``, a connection is used again for the next request to
the same address.

A kept connection can break before the answer comes, as peers close idle connections. The peer may have
carried out the request by then. So the client uses a kept connection only for requests that it may repeat:
those whose method only reads, and those that the caller marks as ``repeatable``. Every other request gets a
new connection and is sent once.
"""

import asyncio
import errno
import os
import ssl
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Final, final

from kvorum.base import limits
from kvorum.base.host_port import join_host_port
from kvorum.base.urls import Url, parse_url
from kvorum.net.host_names import Connect, connect
from kvorum.net.http1.client_connection import (
    ClientConnection,
    Deadline,
    Headers,
    NotSentError,
    PortClosedError,
    RequestError,
    ResponseHead,
    Sink,
)
from kvorum.net.sockets import keep_alive
from kvorum.net.tls.dial import ClientHandshake, ClientTls, HandshakeError
from kvorum.runtime import failpoint

PEER_IDLE_CONNECTIONS: Final = 4
"""Kept-alive connections to one address that wait for the next request."""

type Body = bytes | AsyncIterator[bytes]

SAFE_METHODS: Final = frozenset(("GET", "HEAD", "OPTIONS"))
"""Methods that change nothing at the peer (RFC 9110 section 9.2.1)."""
_PIECE_BYTES: Final = 64 * 1024
"""A longer body of a transfer is sent in such pieces, so that its progress shows."""
_EARLY_BYTES: Final = 4096
"""Bytes of a body that are kept before its first use. `Response.into` passes all of them on in one turn."""


@final
class ClientResponse:
    def __init__(self, head: ResponseHead, body: bytes) -> None:
        self.head: Final = head
        self.status: Final = head.status
        self.body: Final = body

    def header(self, name: str) -> str:
        return self.head.header(name)


@final
class Response:
    """An answer whose body is still arriving. It must be closed; ``async with`` does so."""

    def __init__(self, client: HttpClient, key: Url, connection: ClientConnection) -> None:
        self._client: Final = client
        self._key: Final = key
        self.connection: Final = connection
        self.head = ResponseHead(0, ())
        self.ended: Final[asyncio.Future[BaseException | None]] = asyncio.get_running_loop().create_future()
        """Resolved with None when the body is complete, or with the error that prevented it."""
        self._pieces: Final[deque[bytes]] = deque()
        self._size = 0
        self._bound = _EARLY_BYTES
        self._has_paused = False
        self._arrived: asyncio.Future[None] | None = None

    async def __aenter__(self) -> Response:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    @property
    def status(self) -> int:
        return self.head.status

    def header(self, name: str) -> str:
        return self.head.header(name)

    async def read(self) -> bytes:
        """Return the next piece of the body, or b"" at its end. Raises OSError if the rest does not come."""
        self._bound = limits.PEER_STREAM_BUFFER_BYTES
        while not self._pieces:
            if self.ended.done():
                if (error := self.ended.result()) is not None:
                    raise RequestError(str(error)) from error
                return b""
            self._arrived = asyncio.get_running_loop().create_future()
            await self._arrived
        piece = self._pieces.popleft()
        self._size -= len(piece)
        if self._size <= self._bound:
            self._resume()
        return piece

    async def read_all(self, max_bytes: int, progress: Callable[[], None] = lambda: None) -> bytes:
        """Return the rest of the body. Raises OSError if it does not come or is longer than ``max_bytes``."""
        pieces: list[bytes] = []
        size = 0
        while piece := await self.read():
            progress()
            size += len(piece)
            if size > max_bytes:
                raise RequestError(f"response body is longer than {max_bytes} bytes")
            pieces.append(piece)
        return b"".join(pieces)

    def into(self, sink: Sink) -> None:
        """Pass the body to ``sink``: the pieces received so far, then each new piece as it arrives.

        If the sink raises, the connection is dropped, and ``ended`` contains the error.
        """
        if not self.ended.done():
            self.connection.sink = sink
        self._resume()
        while self._pieces:
            try:
                sink(self._pieces.popleft())
            except Exception as error:
                self.connection.fail(error)

    def close(self) -> None:
        """Keep the connection for the next request if possible, else drop it."""
        self._resume()
        self._client.release(self._key, self.connection)

    def take(self, piece: bytes) -> None:
        """Add a piece of the body. The connection calls this."""
        self._pieces.append(piece)
        self._size += len(piece)
        if self._size > self._bound and not self._has_paused:
            self._has_paused = True
            self.connection.pause()
        self._wake()

    def end(self, error: BaseException | None) -> None:
        """Note that the body is complete, or why it is not. The connection calls this."""
        if not self.ended.done():
            self.ended.set_result(error)
        self._wake()

    def _resume(self) -> None:
        if self._has_paused:
            self._has_paused = False
            self.connection.resume()

    def _wake(self) -> None:
        if self._arrived is not None and not self._arrived.done():
            self._arrived.set_result(None)


@final
class HttpClient:
    """An HTTP/1.1 client with a pool of connections.

    Args:
        tls: for ``https`` and ``unixs`` URLs.
        keep_alive: whether connections are used again.
        idle_seconds: for how long an unused connection is kept.
        connect_seconds: longest wait for a connection. A TLS handshake has its own limit after that.
        local_host: the local IP address of connections; empty for the kernel's choice.
        connect: opens a TCP connection.
        keeps_dialing: whether a connection attempt outlives a request that may be repeated, and serves the
            next one. Otherwise no request succeeds whose timeout is shorter than a TLS handshake.
    """

    def __init__(
        self,
        *,
        tls: ClientTls | ssl.SSLContext | None = None,
        keep_alive: bool = True,
        idle_seconds: float = limits.PEER_IDLE_SECONDS,
        connect_seconds: float | None = limits.PEER_CONNECT_SECONDS,
        local_host: str = "",
        connect: Connect = connect,
        keeps_dialing: bool = False,
    ) -> None:
        self._keeps_dialing: Final = keeps_dialing
        self._dialing: Final[dict[Url, asyncio.Task[ClientConnection | str]]] = {}
        """For each address, an attempt for the next request: that of an earlier one, or of ``redial``."""
        self._connect_tcp: Final = connect
        self._tls: Final = ClientTls.of(tls) if isinstance(tls, ssl.SSLContext) else tls
        self._keep_alive: Final = keep_alive
        self._idle_seconds: Final = idle_seconds
        self._connect_seconds: Final = connect_seconds
        self._local: Final = (local_host, 0) if local_host else None
        self._idle: Final[dict[Url, list[ClientConnection]]] = {}
        self._open: Final[dict[ClientConnection, None]] = {}
        """Connections with a running exchange, and idle ones."""
        self._closing: Final[dict[ClientConnection, None]] = {}
        """Dropped connections whose transports are not closed yet."""
        self._closed: Final = asyncio.Event()
        self.has_connected = False
        """Whether any request may have been sent."""

    async def get(
        self, url: Url | str, path: str, *, headers: Headers = (), timeout_seconds: float = 5.0
    ) -> ClientResponse:
        return await self.request("GET", url, path, headers=headers, timeout_seconds=timeout_seconds)

    async def post(
        self,
        url: Url | str,
        path: str,
        body: Body = b"",
        *,
        headers: Headers = (),
        timeout_seconds: float = 5.0,
        repeatable: bool = False,
    ) -> ClientResponse:
        return await self.request(
            "POST",
            url,
            path,
            headers=headers,
            body=body,
            timeout_seconds=timeout_seconds,
            repeatable=repeatable,
        )

    async def request(
        self,
        method: str,
        url: Url | str,
        path: str,
        *,
        headers: Headers = (),
        body: Body = b"",
        size: int | None = None,
        timeout_seconds: float = 5.0,
        max_bytes: int = limits.PEER_RESPONSE_BYTES,
        repeatable: bool = False,
        is_transfer: bool = False,
    ) -> ClientResponse:
        """Send a request and wait for the complete answer.

        Args:
            method: the method.
            url: the member's URL: scheme and address.
            path: the path and query, escaped.
            headers: headers besides Content-Length and Transfer-Encoding. Host defaults to the URL's.
            body: bytes, or pieces.
            size: the total size of the pieces; without it they are sent chunked.
            timeout_seconds: limit for the whole exchange.
            max_bytes: longest accepted answer.
            repeatable: whether the peer may carry out the request twice.
            is_transfer: whether a body may be large. The time then begins again with each piece.

        Raises:
            NotSentError: there was no connection; the peer has not received the request.
            OSError: no complete answer arrived in time. The text is one line.
        """
        until = Deadline(timeout_seconds, is_transfer)
        try:
            response = await self.open(
                method, url, path, headers=headers, body=body, size=size, repeatable=repeatable, until=until
            )
            async with response:
                whole = await response.read_all(max_bytes, until.progress)
        except OSError as error:
            if until.has_expired or isinstance(error, TimeoutError):
                raise RequestError(f"{method} {url}{path}: context deadline exceeded") from error
            raise
        return ClientResponse(response.head, whole)

    async def open(
        self,
        method: str,
        url: Url | str,
        path: str,
        *,
        headers: Headers = (),
        body: Body = b"",
        size: int | None = None,
        stall_seconds: float = limits.PEER_SNAPSHOT_STALL_SECONDS,
        answer_seconds: float | None = None,
        repeatable: bool = False,
        until: Deadline | None = None,
    ) -> Response:
        """Send a request and wait for the headers of the answer. The caller reads the body.

        Args:
            method, url, path, headers, body, size, repeatable: as for `request`.
            stall_seconds: longest wait for the peer to read more of the body.
            answer_seconds: longest wait from the end of the body to the headers of the answer; None for no
                limit.
            until: the deadline of the whole exchange, including the body of the answer.

        Raises:
            OSError: as for `request`.
        """
        key = _parsed_url(url) if isinstance(url, str) else url
        may_retry = isinstance(body, bytes) and (repeatable or method in SAFE_METHODS)
        while True:
            if failpoint.enabled and failpoint.listed("peerUnreachable", key.address):
                raise NotSentError(f"dial tcp {key.address}: connect: no route to host")
            connection = self._take_idle(key) if may_retry else None
            is_fresh = connection is None
            if connection is None:
                may_continue = may_retry and (self._keeps_dialing or key in self._dialing)
                dial = self._continue_dialing if may_continue else self._connect
                async with asyncio.timeout_at(None if until is None else until.when):
                    connection = await dial(key)
            connection.set_deadline(until)
            response = Response(self, key, connection)
            connection.begin(response.take, response.end)
            try:
                head = _request_head(method, key, path, headers, body, size)
                if isinstance(body, bytes) and len(body) <= _PIECE_BYTES:
                    connection.write(head + body)  # one packet, so that the peer wakes up only once
                else:
                    connection.write(head)
                    await _send(connection, body, size, stall_seconds, until)
                if answer_seconds is None:
                    response.head = await connection.head()
                else:
                    async with asyncio.timeout(answer_seconds):
                        response.head = await connection.head()
            except OSError:
                is_broken = connection.failure is not None and not connection.answered
                self._drop(connection)
                if is_fresh or not is_broken or (until is not None and until.has_expired):
                    raise
            except BaseException:
                self._drop(connection)
                raise
            else:
                return response

    def release(self, key: Url, connection: ClientConnection) -> None:
        """Take back a connection. It is kept for the next request if possible, else dropped."""
        idle = self._idle.setdefault(key, [])
        if self._keep_alive and connection.usable and len(idle) < PEER_IDLE_CONNECTIONS:
            connection.set_deadline(Deadline(self._idle_seconds))
            idle.append(connection)
        else:
            self._drop(connection)

    def redial(self) -> None:
        """Replace the kept connections, because their names or addresses may lead elsewhere by now.

        Each one serves until the new attempt has ended, so that a slow handshake fails no request.
        """
        for key, idle in self._idle.items():
            if idle and key not in self._dialing:
                self._dialing[key] = asyncio.create_task(self._attempt(key))

    def close(self) -> None:
        """Drop every connection. Running exchanges fail."""
        while self._dialing:
            self._dialing.popitem()[1].cancel()
        self._idle.clear()
        for connection in list(self._open):
            self._drop(connection)

    async def wait_closed(self) -> None:
        with suppress(TimeoutError):  # aborted transports close in the next turn; do not wait for others
            async with asyncio.timeout(limits.PEER_CLOSE_SECONDS):
                while self._closing:
                    self._closed.clear()
                    await self._closed.wait()

    # --- within -------------------------------------------------------------------------------------------

    def _take_idle(self, key: Url) -> ClientConnection | None:
        idle, is_replaced = self._idle.get(key), key in self._dialing and self._dialing[key].done()
        while idle:
            if (connection := idle.pop()).usable and not is_replaced:
                return connection
            self._drop(connection)
        return None

    async def _continue_dialing(self, key: Url) -> ClientConnection:
        """Race a new attempt against that of an earlier request, and leave the older one to the next request.

        The earlier one may hang, because a proxy can accept a connection before its server listens.
        """
        earlier = self._dialing.pop(key, None)
        if earlier is not None and earlier.done():
            if not isinstance(result := earlier.result(), str) and not result.failure:
                return result
            earlier = None
        attempts = [*([earlier] if earlier else []), asyncio.create_task(self._attempt(key))]
        try:
            await asyncio.wait(attempts, return_when=asyncio.FIRST_COMPLETED)
            result = attempts.pop(0 if attempts[0].done() else 1).result()
        except asyncio.CancelledError:
            if self._dialing.setdefault(key, attempts[0]) is attempts[0]:
                del attempts[0]
            raise
        finally:
            for surplus in attempts:
                if not surplus.cancel() and not isinstance(unused := surplus.result(), str):
                    self._drop(unused)
        if isinstance(result, str):
            raise NotSentError(result)
        return result

    async def _attempt(self, key: Url) -> ClientConnection | str:
        """Return a connection, or why it has failed. A task and its error would form a reference cycle."""
        try:
            return await self._connect(key)
        except OSError as error:
            return str(error)

    async def _connect(self, key: Url) -> ClientConnection:
        try:
            async with asyncio.timeout(self._connect_seconds) as deadline:
                connection = await self._dial(key, deadline)
        except TimeoutError as timeout:
            raise NotSentError(f"dial tcp {key.address}: i/o timeout") from timeout
        except (ValueError, OverflowError) as invalid:  # an invalid host name, or a port out of range
            raise NotSentError(f"dial tcp {key.address}: {invalid}") from invalid
        except (HandshakeError, NotSentError) as refusal:
            raise NotSentError(str(refusal)) from refusal
        except OSError as error:
            error.__traceback__ = None  # a cycle: its frames refer to the error
            text = f"dial tcp {key.address}: {_reason(error)}"
            if isinstance(error, ConnectionRefusedError):
                raise PortClosedError(text) from error
            raise NotSentError(text) from error
        self.has_connected = True
        if connection.failure is None:
            self._open[connection] = None
        return connection

    async def _dial(self, key: Url, deadline: asyncio.Timeout) -> ClientConnection:
        """Connect, with a TLS handshake if the scheme needs it.

        The handshake gets more time, as in etcd. The peer's kernel accepts a connection, but a handshake
        needs the peer itself, which may be busy or starting.
        """
        loop = asyncio.get_running_loop()
        host = key.host or "localhost"
        connection = ClientConnection(loop, partial(self._lost, key), key.address)
        handshake: ClientHandshake | None = None
        if key.secure:
            if self._tls is None:
                raise HandshakeError(f"dial {key}: no TLS configuration")
            handshake = await self._tls.new_handshake(host, key.address)
        first: asyncio.Protocol = handshake or connection
        try:
            if key.is_unix:
                if sys.platform == "win32":
                    raise NotSentError("asyncio has no Unix sockets on Windows")
                await loop.create_unix_connection(lambda: first, key.address)
            else:
                transport = await self._connect_tcp(first, host, int(key.port or 80), self._local)
                keep_alive(transport.get_extra_info("socket"))
        except asyncio.CancelledError:
            if handshake is not None:  # uvloop closes the transport without telling its protocol
                handshake.connection_lost(None)
            raise
        if handshake is not None:
            deadline.reschedule(loop.time() + limits.TLS_HANDSHAKE_SECONDS)
            await handshake.secured(connection)
        return connection

    def _drop(self, connection: ClientConnection) -> None:
        if connection in self._open:
            del self._open[connection]
            self._closing[connection] = None
        connection.fail(RequestError("connection closed"))

    def _lost(self, key: Url, connection: ClientConnection) -> None:
        if connection in self._idle.get(key, []):
            self._idle[key].remove(connection)
        self._open.pop(connection, None)
        self._closing.pop(connection, None)
        self._closed.set()


@lru_cache(maxsize=16)  # a member sends most requests to its few peers
def _parsed_url(url: str) -> Url:
    return parse_url(url)


def _request_head(method: str, url: Url, path: str, headers: Headers, body: Body, size: int | None) -> bytes:
    host = "localhost" if url.is_unix else url.address
    if not host.isascii():  # an internationalized name, which has just been found
        host = join_host_port(url.host.encode("idna").decode(), url.port)
    lines = [f"{method} {path} HTTP/1.1"]
    if "Host" not in dict(headers):
        lines.append(f"Host: {host}")
    lines += [f"{name}: {value}" for name, value in headers]
    if not isinstance(body, bytes) and size is None:
        lines.append("Transfer-Encoding: chunked")
    elif not isinstance(body, bytes) or body or method not in ("GET", "CONNECT"):
        lines.append(f"Content-Length: {len(body) if isinstance(body, bytes) else size}")
    assert not any("\r" in line or "\n" in line for line in lines), "a header is one line"
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


def _reason(error: OSError) -> str:
    """Return why a connection failed, in Go's words for errors of the kernel."""
    is_of_windows = hasattr(error, "winerror")  # ``os.strerror`` knows none of its socket errors
    if error.errno is not None and error.errno in errno.errorcode and not is_of_windows:
        return f"connect: {os.strerror(error.errno).lower()}"
    return error.strerror or str(error)


def renewal(deadline: asyncio.Timeout, seconds: float | None) -> Callable[[], None]:
    """Return a function that starts a timeout again, so that it limits only the time without progress."""
    return partial(_renew, deadline, seconds)


def _renew(deadline: asyncio.Timeout, seconds: float | None) -> None:
    if seconds is not None and not deadline.expired():
        deadline.reschedule(asyncio.get_running_loop().time() + seconds)


async def _send(
    connection: ClientConnection, body: Body, size: int | None, stall_seconds: float, until: Deadline | None
) -> None:
    """Send a long body, no faster than the peer reads. Raises OSError."""
    if not isinstance(body, bytes):
        async with asyncio.timeout_at(None if until is None else until.when):  # the source may hang, too
            await _send_pieces(connection, body, size, stall_seconds)
    elif until is None or not until.is_transfer:
        connection.write(body)
    else:
        for at in range(0, len(body), _PIECE_BYTES):
            if connection.answered:
                connection.spoiled = True
                return
            connection.write(body[at : at + _PIECE_BYTES])
            await connection.drain(stall_seconds)
            until.progress()


async def _send_pieces(
    connection: ClientConnection, body: AsyncIterator[bytes], size: int | None, stall_seconds: float
) -> None:
    sent = 0
    async for piece in body:
        if connection.answered:
            connection.spoiled = True
            return  # the peer has answered early; the answer decides
        sent += len(piece)
        if piece:
            connection.write(piece if size is not None else b"%x\r\n%b\r\n" % (len(piece), piece))
            await connection.drain(stall_seconds)
    if size is None:
        connection.write(b"0\r\n\r\n")
    elif sent != size:
        raise RequestError(f"http: ContentLength={size} with Body length {sent}")
