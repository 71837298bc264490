"""Requests to discovery services, with redirects and an HTTP proxy. Each one uses a new connection.

Through a proxy, plain requests contain the full URL (RFC 9112 §3.2.2), and TLS uses a tunnel (RFC 9110
§9.3.6, CONNECT).
"""

import asyncio
import ssl
import string
from collections.abc import Callable
from contextlib import closing
from http.client import responses
from typing import Final, final
from urllib.parse import SplitResult, quote_from_bytes, urljoin, urlsplit

from kvorum.base.golang import quote
from kvorum.base.host_port import join_host_port
from kvorum.base.urls import Url
from kvorum.client.security import trusting
from kvorum.cluster.discovery.errors import UnavailableError
from kvorum.net.host_names import Connect, connect
from kvorum.net.http1.client import ClientResponse, HttpClient
from kvorum.net.http1.client_connection import NotSentError
from kvorum.net.http1.forms import FORM_TYPE
from kvorum.telemetry.redaction import shown_value

DISCOVERY_REDIRECTS: Final = 10
"""Redirects that one request follows (etcd ``client/v2``: ``DefaultCheckRedirect``)."""
DISCOVERY_RESPONSE_BYTES: Final = 1024 * 1024
"""Longest response of a discovery service: ten thousand members (etcd: no bound)."""

_PORTS: Final = {"http": 80, "https": 443}
_REDIRECT: Final = 3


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

    async def request(
        self, method: str, url: str, *, form: str = "", timeout_seconds: float
    ) -> ClientResponse:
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
                location = answer.header("location")
                if not location:
                    raise UnavailableError("location header not set")
                try:
                    url = urljoin(url, location)
                except ValueError:
                    raise UnavailableError(f"location header not valid URL: {location}") from None
        raise UnavailableError("too many redirects")

    async def _exchange(self, method: str, url: SplitResult, form: str) -> ClientResponse:
        if url.scheme not in _PORTS or not url.hostname:
            raise UnavailableError(f"unsupported protocol scheme {quote(url.scheme)}")
        headers = [("Host", url.netloc.rpartition("@")[2]), ("Connection", "close")]
        if form:
            headers.append(("Content-Type", FORM_TYPE))
        server, target = url, url._replace(scheme="", netloc="")
        dial: Connect = connect
        if self._proxy is not None and url.scheme == "https":
            dial = self._tunnel
        elif self._proxy is not None:
            server, target = self._proxy, url
        raw_path = target._replace(fragment="").geturl().encode("latin-1", "replace")
        path = quote_from_bytes(raw_path, string.punctuation) or "/"
        try:
            with closing(self._client(server, dial)) as client:
                answer = await client.open(method, _origin(server), path, headers=headers, body=form.encode())
                return ClientResponse(answer.head, await answer.read_all(DISCOVERY_RESPONSE_BYTES))
        except NotSentError as error:
            raise UnavailableError(str(error)) from None
        except (OSError, ValueError) as error:
            raise UnavailableError(f"{method} {url.geturl()}: {error}") from None

    async def _tunnel(
        self, protocol: asyncio.Protocol, host: str, port: int, local: tuple[str, int] | None = None
    ) -> asyncio.Transport:
        """Connect to a host through the proxy. Raises OSError."""
        assert self._proxy is not None
        proxy, address = _origin(self._proxy), join_host_port(host, str(port))
        with closing(self._client(self._proxy, connect)) as client:
            answer = await client.open("CONNECT", proxy, address, headers=[("Host", address)])
            if answer.status // 100 != 2:
                status = f"{answer.status} {responses.get(answer.status, '')}"
                raise NotSentError(f"dial tcp {proxy.address}: {status}")
            return answer.connection.hand_over(protocol)

    def _client(self, server: SplitResult, dial: Connect) -> HttpClient:
        tls = self._tls() if server.scheme == "https" else None
        return HttpClient(tls=tls, connect_seconds=None, connect=dial)


def _origin(url: SplitResult) -> Url:
    """Return scheme, host and port. Raises ValueError for an invalid port."""
    return Url(url.scheme, join_host_port(url.hostname or "", str(url.port or _PORTS[url.scheme])))
