"""A small HTTP/1.1 client for discovery services. Each request uses a new connection.

The client that members use among each other (``cluster/peer/client.py``) supports neither HTTP proxies nor
redirects, which public services need. Speed does not matter here. Through a proxy, plain requests contain the
full URL (RFC 9112 §3.2.2), and TLS uses a tunnel (RFC 9110 §9.3.6, CONNECT).
"""

import asyncio
import errno
import os
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol, final
from urllib.parse import SplitResult, urljoin, urlsplit

import httptools

from kvorum.base.golang import quote
from kvorum.client.security import trusting
from kvorum.cluster.discovery.errors import UnavailableError
from kvorum.telemetry.redaction import shown_value

DISCOVERY_REDIRECTS: Final = 10
"""Redirects that one request follows (etcd ``client/v2``: ``DefaultCheckRedirect``)."""
DISCOVERY_ANSWER_BYTES: Final = 1024 * 1024
"""Longest response of a discovery service: ten thousand members (etcd: no bound)."""

_FORM: Final = "application/x-www-form-urlencoded"
_PORTS: Final = {"http": 80, "https": 443}
_REDIRECT: Final = 3
_PIECE_BYTES: Final = 65_536


@final
@dataclass(frozen=True)
class HttpAnswer:
    """A complete response. Header names are in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes


def parse_proxy(text: str) -> SplitResult | None:
    """Parse ``--discovery-proxy``, with or without ``http://``. Returns None for an empty text.

    Raises:
        ValueError: The text is not a valid proxy address. The message is etcd's.
    """
    if not text:
        return None
    proxy = urlsplit(text if text.startswith("http") and "://" in text else f"http://{text}")
    try:
        known = proxy.port is None or proxy.port > 0
    except ValueError:
        known = False
    if not known or not proxy.hostname or proxy.scheme not in _PORTS:
        raise ValueError(f"invalid proxy address {quote(shown_value('discovery-proxy', text))}")
    return proxy


class HttpRequester(Protocol):
    """Sends HTTP requests. `DiscoveryClient` implements it; tests use simulated ones."""

    async def request(self, method: str, url: str, *, form: str = "", timeout_seconds: float) -> HttpAnswer:
        """Send a request and return the complete response. Raises UnavailableError or TimeoutError."""


@final
class DiscoveryClient:
    """An HTTP client that follows redirects and supports a proxy."""

    def __init__(
        self,
        proxy: SplitResult | None = None,
        tls: Callable[[], ssl.SSLContext] = trusting,
    ) -> None:
        """Create a client.

        Args:
            proxy: The HTTP proxy, or None.
            tls: Returns the TLS context for ``https`` URLs. The default trusts the system's CAs.
        """
        self._proxy: Final = proxy
        self._tls: Final = tls

    async def request(self, method: str, url: str, *, form: str = "", timeout_seconds: float) -> HttpAnswer:
        """Send a request, with ``form`` as its body unless it is empty, and return the complete response.

        Raises:
            UnavailableError: The server does not respond, or does not use HTTP.
            TimeoutError: The response was not complete in time.
        """
        async with asyncio.timeout(timeout_seconds):
            for _ in range(DISCOVERY_REDIRECTS + 1):
                answer = await self._exchange(method, urlsplit(url), form)
                if answer.status // 100 != _REDIRECT:
                    return answer
                location = answer.headers.get("location")
                if not location:
                    raise UnavailableError("location header not set")
                try:
                    url = urljoin(url, location)
                except ValueError:
                    raise UnavailableError(f"location header not valid URL: {location}") from None
        raise UnavailableError("too many redirects")

    async def _exchange(self, method: str, url: SplitResult, form: str) -> HttpAnswer:
        if url.scheme not in _PORTS or not url.hostname:
            raise UnavailableError(f"unsupported protocol scheme {quote(url.scheme)}")
        try:
            reader, writer = await self._connect(url)
        except (OSError, ValueError) as error:
            raise UnavailableError(f"dial tcp {_address(self._proxy or url)}: {_reason(error)}") from None
        try:
            writer.write(self._head(method, url, form) + form.encode())
            return await _read(reader)
        except (OSError, httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            raise UnavailableError(f"{method} {url.geturl()}: {_reason(error)}") from None
        finally:
            writer.close()

    async def _connect(self, url: SplitResult) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection for requests to this URL. Raises OSError or ValueError."""
        assert url.hostname is not None, "_exchange checks it"
        proxy = self._proxy
        if proxy is None:
            context = self._tls() if url.scheme == "https" else None
            return await asyncio.open_connection(url.hostname, _port(url), ssl=context)
        reader, writer = await asyncio.open_connection(
            proxy.hostname, _port(proxy), ssl=self._tls() if proxy.scheme == "https" else None
        )
        if url.scheme == "https":
            try:
                await _tunnel(reader, writer, f"{url.hostname}:{_port(url)}")
                await writer.start_tls(self._tls(), server_hostname=url.hostname)
            except BaseException:
                writer.close()
                raise
        return reader, writer

    def _head(self, method: str, url: SplitResult, form: str) -> bytes:
        target = url._replace(scheme="", netloc="", fragment="").geturl() or "/"
        if self._proxy is not None and url.scheme == "http":
            target = url._replace(fragment="").geturl()
        lines = [f"{method} {target} HTTP/1.1", f"Host: {_address(url)}", "Connection: close"]
        if form:
            lines += [f"Content-Type: {_FORM}", f"Content-Length: {len(form.encode())}"]
        return ("\r\n".join(lines) + "\r\n\r\n").encode("latin-1", "replace")


def _address(url: SplitResult) -> str:
    """Return the host and port of a URL, without its user and password."""
    return url.netloc.rpartition("@")[2]


def _port(url: SplitResult) -> int:
    return url.port or _PORTS[url.scheme]


async def _tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, address: str) -> None:
    """Make the proxy connect to an address. Raises OSError."""
    writer.write(f"CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n\r\n".encode())
    try:
        head = await reader.readuntil(b"\r\n\r\n")
    except (asyncio.IncompleteReadError, asyncio.LimitOverrunError):
        raise ConnectionError("the proxy does not answer with HTTP") from None
    status = head.partition(b"\r\n")[0].decode("latin-1").partition(" ")[2]
    if not status.startswith("2"):
        raise ConnectionError(status or "the proxy does not answer with HTTP")


@final
class _Reading:
    """Collects what ``httptools`` parses."""

    def __init__(self) -> None:
        self.headers: Final[dict[str, str]] = {}
        self.body: Final = bytearray()
        self.complete = False

    def on_header(self, name: bytes, value: bytes) -> None:
        self.headers.setdefault(name.decode("latin-1").lower(), value.decode("latin-1"))

    def on_body(self, piece: bytes) -> None:
        self.body.extend(piece)
        if len(self.body) > DISCOVERY_ANSWER_BYTES:
            raise ConnectionError(f"response body is longer than {DISCOVERY_ANSWER_BYTES} bytes")

    def on_message_complete(self) -> None:
        self.complete = True


async def _read(reader: asyncio.StreamReader) -> HttpAnswer:
    """Read a response. Raises OSError or HttpParserError."""
    reading = _Reading()
    parser = httptools.HttpResponseParser(reading)
    seen = 0
    while not reading.complete:
        piece = await reader.read(_PIECE_BYTES)
        if not piece:
            framed = "content-length" in reading.headers or "transfer-encoding" in reading.headers
            if not seen or framed:
                raise ConnectionError("EOF" if not seen else "unexpected EOF")
            break
        seen += len(piece)
        if seen - len(reading.body) > DISCOVERY_ANSWER_BYTES:
            raise ConnectionError("response headers are too long")
        try:
            parser.feed_data(piece)
        except httptools.HttpParserCallbackError as error:
            raise error.__context__ or error from None
    return HttpAnswer(parser.get_status_code(), reading.headers, bytes(reading.body))


def _reason(error: Exception) -> str:
    if isinstance(error, OSError) and error.errno is not None and error.errno in errno.errorcode:
        return f"connect: {os.strerror(error.errno).lower()}"
    return str(error)
