"""HTTP/1.1 requests to members, for ``/metrics`` and the v2 API.

Each request has its own connection. It is never repeated, and redirects are not followed.
"""

import asyncio
import sys
from collections.abc import Sequence
from typing import Final, final

import httptools

from kvorum.client import Tls
from kvorum.client.address import Address
from kvorum.client.security import context_of, server_name_of
from kvorum.console import limits
from kvorum.console.calls import ConsoleError


@final
class MemberResponse:
    """A response, as ``httptools`` parses it. The names of headers are in lower case."""

    def __init__(self) -> None:
        self.status = 0
        self.headers: Final[dict[bytes, bytes]] = {}
        self.body: Final = bytearray()
        self.is_complete = False
        """False if the response is longer than HTTP_BYTES. ``body`` is then its beginning."""

    def on_header(self, name: bytes, value: bytes) -> None:
        """Keep a header."""
        self.headers[name.lower()] = value

    def on_body(self, piece: bytes) -> None:
        """Keep a piece of the body."""
        self.body.extend(piece)

    def on_message_complete(self) -> None:
        """Note the end."""
        self.is_complete = True


async def request(
    address: Address,
    tls: Tls | None,
    method: str,
    target: str,
    timeout_seconds: float,
    *,
    headers: Sequence[str] = (),
    form: str = "",
) -> MemberResponse:
    """Return a member's response. The caller must have escaped ``target``, ``headers`` and ``form``.

    Raises:
        ConsoleError: There is no response. The kind is "uncertain" if a write was sent.
    """
    lines = [f"{method} {target} HTTP/1.1", f"Host: {address.authority}", *headers]
    if form:
        lines += ["Content-Type: application/x-www-form-urlencoded", f"Content-Length: {len(form)}"]
    writer = None
    try:
        async with asyncio.timeout(timeout_seconds):
            reader, writer = await _connect(address, tls)
            writer.write("\r\n".join((*lines, "", form)).encode())
            return await _read(reader)
    except (OSError, ValueError, httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
        kind = "unavailable" if writer is None or method == "GET" else "uncertain"
        raise ConsoleError(kind, f"no answer over HTTP ({str(error) or 'timeout'})") from None
    finally:
        if writer is not None:
            writer.transport.abort()


async def _connect(address: Address, tls: Tls | None) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    context = name = None
    if address.secured is not False and (context := await asyncio.to_thread(context_of, tls, [address])):
        context.set_alpn_protocols(["http/1.1"])
        name = (tls or Tls()).server_name or server_name_of(address, context)
    if not address.path:
        return await asyncio.open_connection(address.host, address.port, ssl=context, server_hostname=name)
    if sys.platform != "win32":
        return await asyncio.open_unix_connection(address.path, ssl=context, server_hostname=name)
    raise OSError("asyncio has no Unix sockets on Windows")


async def _read(reader: asyncio.StreamReader) -> MemberResponse:
    response = MemberResponse()
    parser = httptools.HttpResponseParser(response)
    left = limits.HTTP_BYTES
    while left and not response.is_complete:
        if not (piece := await reader.read(left)):
            raise ConnectionError("the member has closed the connection")
        left -= len(piece)
        parser.feed_data(piece)
    response.status = parser.get_status_code()
    return response
