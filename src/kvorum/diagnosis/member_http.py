"""HTTP/1.1 requests to members, for ``/metrics`` and the v2 API.

Each request has its own connection. It is never repeated, and redirects are not followed.
"""

import asyncio
from contextlib import closing
from contextvars import ContextVar
from typing import Final, NamedTuple, final

from kvorum.base.urls import Url
from kvorum.client import Tls
from kvorum.client.address import Address
from kvorum.client.security import context_for, server_name_of
from kvorum.client.transport.session import MORE_FIELDS
from kvorum.diagnosis import limits
from kvorum.net import forward_proxy
from kvorum.net.http1.client import HttpClient, renewal
from kvorum.net.http1.client_connection import Headers, ResponseHead
from kvorum.net.http1.forms import FORM_TYPE
from kvorum.net.http2.frames import encode_fields
from kvorum.net.tls.dial import ClientTls
from kvorum.telemetry.closed_connections import PROBE_MARK

TIMEOUT: Final = "timeout"
_MORE_HEADERS: Final[ContextVar[Headers]] = ContextVar("more_headers", default=())


@final
class NoResponseError(Exception):
    """A member has not responded. ``is_uncertain``: a write was sent, so it may have happened."""

    def __init__(
        self, message: str, *, is_uncertain: bool, reason: str = "", has_connected: bool = True
    ) -> None:
        super().__init__(message)
        self.is_uncertain: Final = is_uncertain
        self.reason: Final = reason
        self.has_connected: Final = has_connected
        """Whether the address has accepted a connection, even if TLS has then failed."""


@final
class MemberResponse(NamedTuple):
    """A response. If it is longer than HTTP_BYTES, ``body`` is its beginning."""

    status: int
    head: ResponseHead
    body: bytearray
    is_complete: bool
    certificate: bytes = b""
    """That of the member, as DER. It is empty without TLS."""


def call_with(fields: list[tuple[str, str]]) -> None:
    """Add header fields to all requests and gRPC calls of the current task."""
    _MORE_HEADERS.set(fields)
    MORE_FIELDS.set(encode_fields(fields))


async def request(
    address: Address,
    tls: Tls | None,
    method: str,
    target: str,
    timeout_seconds: float,
    *,
    headers: Headers = (),
    form: str = "",
) -> MemberResponse:
    """Return a member's response. The caller must have escaped ``target``, ``headers`` and ``form``.

    Raises:
        NoResponseError: There is no response.
    """
    headers = (*headers, ("User-Agent", PROBE_MARK), *_MORE_HEADERS.get())
    if form:
        headers = (*headers, ("Content-Type", FORM_TYPE))
    client, has_connected = None, bool(address.path)

    async def connect(
        protocol: asyncio.Protocol, host: str, port: int, local: tuple[str, int] | None = None
    ) -> asyncio.Transport:
        nonlocal has_connected
        transport = await forward_proxy.connect(protocol, host, port, local)
        has_connected = True
        return transport

    try:
        # Loading the machine's CA certificates can take seconds, which says nothing about the member.
        security = await _security(address, tls)
        async with asyncio.timeout(timeout_seconds) as deadline:
            progress = renewal(deadline, timeout_seconds)
            scheme = ("unix" if address.path else "http") + ("s" if security else "")
            url = Url(scheme, address.path or address.authority)
            with closing(HttpClient(tls=security, connect_seconds=None, connect=connect)) as client:
                response = await client.open(method, url, target, headers=headers, body=form.encode())
                secured = response.connection.extra_info("ssl_object")
                certificate = secured.getpeercert(True) if secured else b""
                body = bytearray()
                while len(body) <= limits.HTTP_BYTES and (piece := await response.read()):
                    body += piece
                    if len(body) % limits.HTTP_PROGRESS_BYTES < len(piece):
                        progress()
    except (OSError, ValueError) as error:
        is_uncertain = bool(client and client.has_connected and method != "GET")
        reason = str(error) or TIMEOUT
        message = f"no response over HTTP ({reason})"
        raise NoResponseError(
            message, is_uncertain=is_uncertain, reason=reason, has_connected=has_connected
        ) from None
    is_complete = len(body) <= limits.HTTP_BYTES
    del body[limits.HTTP_BYTES :]
    return MemberResponse(response.status, response.head, body, is_complete, certificate)


async def _security(address: Address, tls: Tls | None) -> ClientTls | None:
    if address.secured is False or not (address.secured or tls):
        return None
    tls = tls or Tls()
    context = await asyncio.to_thread(context_for, tls, "http/1.1")
    context.set_alpn_protocols(["http/1.1", PROBE_MARK])  # members do not count its refusals
    security = ClientTls.of(context)
    security.domain = tls.server_name or server_name_of(address, context)
    return security
