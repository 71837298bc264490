"""Serves the console on the client port, below ``/console/``.

The member only relays the requests to another process (``process.py``). So a search or a hostile
value cannot block the member's loop or use up its memory. The first request starts that process, and it ends
when it has been idle for a while. It calls the member through a private Unix socket, as a client without any
rights.
"""

import asyncio
import os
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing
from tempfile import TemporaryDirectory
from typing import Final, final

from kvorum.api.ports import Ports
from kvorum.base.host_port import join_host_port
from kvorum.base.limits import HTTP1_REQUEST_SECONDS
from kvorum.base.urls import Url, is_loopback
from kvorum.config.settings import Config
from kvorum.console import (
    BROWSER_HEADER,
    HOST_HEADER,
    LOGIN_HEADER,
    ROOT,
    SCHEME_HEADER,
    TICKET_HEADER,
    limits,
)
from kvorum.net.http1.client import HttpClient, Response
from kvorum.net.http1.router import NOT_FOUND
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.sockets import ListeningSocket
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsInfo
from kvorum.runtime.helpers import process
from kvorum.telemetry.logging import Logger

_TO_CONSOLE: Final = HttpResponse(302, b"", (("Location", ROOT),))
_REQUEST_HEADERS: Final = {
    "Host": HOST_HEADER,
    "Origin": "Origin",
    LOGIN_HEADER: LOGIN_HEADER,
    TICKET_HEADER: TICKET_HEADER,
}
"""The headers that the process gets, with their names there."""
_CONNECTION_HEADERS: Final = ("connection", "content-length", "date", "transfer-encoding")
"""The headers of an answer that the browser does not get."""
_VISIT: Final = re.compile(rb"GET /(?:console\S*)? HTTP/1\.1\r\nHost: ([\w.:\[\]-]{1,260})\r\n")
"""The beginning of a browser's request for the console."""
_ADVICE: Final = """
This member requires a client certificate. To open its console, run this on your machine, with your own files:

    {command}

A browser that has such a certificate can also open {endpoint}{root}, if this port serves the console.
"""


@final
class MemberConsole:
    """The routes of the console.

    Without ``--console``, only listeners on loopback answer them, and only if they have the JSON gateway. A
    port of ``--listen-client-http-urls`` has no other way to the keys, so it may lack all protection.
    """

    def __init__(
        self, config: Config, ports: Ports, tls: ServerTls | None, tls_info: TlsInfo, log: Logger
    ) -> None:
        self._ports: Final = ports
        self._log: Final = log
        self._tls: Final = tls
        self._tls_info: Final = tls_info
        self._is_everywhere: Final = config.is_given("console")
        self._urls: Final = [
            url
            for url in ports.http_urls
            if not url.is_unix
            and (self._is_everywhere or (config.enable_grpc_gateway and is_loopback(url.host)))
        ]
        self._process: Final = _ConsoleProcess(_arguments(config, tls_info), ports, log)
        self._has_http_ports: Final = bool(config.listen_client_http_urls)
        self._client: Final = HttpClient(keep_alive=False)
        self._open_requests = 0
        self._idle_timer: asyncio.TimerHandle | None = None

    @property
    def address(self) -> str:
        """The address for a browser, or "" if no port serves the console."""
        return _origin(self._urls[0]) + ROOT if self._urls else ""

    @property
    def command(self) -> str:
        """The command for a console with a client certificate, or "" if no port requires one."""
        urls = [url for url in self._ports.client_urls if url.secure and not url.is_unix]
        return _command(_origin(urls[0])) if urls and self._tls_info.asks_for_certificates else ""

    def install(self) -> None:
        http = self._ports.http
        http.route("*", ROOT, self._relay, max_body_bytes=limits.CALL_BYTES, long_poll=True, stream_body=True)
        http.route("*", ROOT.rstrip("/"), lambda request: self._redirect(request) or NOT_FOUND)
        self._ports.access.home_page = self._redirect
        self._ports.connection_limit.add(lambda: self._open_requests)
        if self._tls is not None and self.command:
            self._tls.advice = self._advice

    def announce(self) -> None:
        if self.address:
            self._log.info("serving the console", address=self.address)
        if self.command:
            self._log.info("the console needs a client certificate", command=self.command)

    async def stop(self) -> None:
        """End the process. Call this when the client ports are closed."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._client.close()
        self._process.stop()
        await self._process.wait_stopped()

    def _advice(self, request: bytes) -> bytes:
        """Return the page for a browser that uses plain HTTP. Without a certificate, it can get no other."""
        if not (visit := _VISIT.match(request)) or b"text/html" not in request:
            return b""
        origin = f"https://{visit[1].decode()}"
        # A stranger learns no address.
        command = _command("ADVERTISED_URL" if self._has_http_ports else origin)
        return _ADVICE.format(command=command, endpoint=origin, root=ROOT).encode()

    def _is_served(self, request: HttpRequest) -> bool:
        if self._is_everywhere:
            return True
        own = request.extra_info("sockname")
        return (
            isinstance(own, tuple)
            and is_loopback(own[0])
            and any(url.port == str(own[1]) for url in self._urls)
        )

    def _redirect(self, request: HttpRequest) -> HttpResponse | None:
        return _TO_CONSOLE if self._is_served(request) else None

    async def _relay(self, request: HttpRequest) -> HttpResponse | None:
        if not self._is_served(request):
            return NOT_FOUND
        request.extra_head = b""  # --cors does not open the console to other pages
        if request.method not in ("GET", "POST"):
            return error_response(405, "Method Not Allowed", (("Allow", "GET, POST"),))
        if self._open_requests >= limits.RELAYED_REQUESTS:
            return error_response(503, "The console has too many open requests. Close some of its pages.")
        self._count_requests(+1)
        try:
            try:
                url = await self._process.url()
            except OSError:
                return error_response(503, "The console cannot start. The member's log has the reason.")
            async with await self._ask(url, request) as answer:
                await _pass_on(answer, request)
        except OSError:
            request.abort()  # an error could suggest that a write has not happened
        finally:
            self._count_requests(-1)
        return None

    async def _ask(self, url: Url, request: HttpRequest) -> Response:
        found = ((name, request.header(given)) for given, name in _REQUEST_HEADERS.items())
        headers = [(name, value) for name, value in found if value is not None]
        headers.append((BROWSER_HEADER, request.peer))
        headers.append((SCHEME_HEADER, "https" if request.extra_info("ssl_object") else "http"))
        target = request.target.decode("latin-1")
        request.free_content()
        return await self._client.open(request.method, url, target, headers=headers, body=_pieces(request))

    def _count_requests(self, more: int) -> None:
        self._open_requests += more
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        if not self._open_requests:
            self._idle_timer = asyncio.get_running_loop().call_later(limits.IDLE_SECONDS, self._process.stop)


@final
class _ConsoleProcess:
    """The process, and its two sockets to the member. ``_url`` is set while it accepts requests."""

    def __init__(self, arguments: list[str], ports: Ports, log: Logger) -> None:
        self._arguments: Final = arguments
        self._ports: Final = ports
        self._log: Final = log
        self._task: asyncio.Task[None] | None = None
        self._url: Url | None = None
        self._starting: Final = asyncio.Lock()
        self._next_start = 0.0

    async def url(self) -> Url:
        """Return where the process listens, and start it if necessary. Raises OSError."""
        async with self._starting:
            self._stop_if_unreachable()
            if self._url is None:
                loop = asyncio.get_running_loop()
                await self.wait_stopped()
                await asyncio.sleep(self._next_start - loop.time())
                self._next_start = loop.time() + limits.RESTART_SECONDS
                self._task = loop.create_task(self._run())
                await asyncio.sleep(0)  # the first step of the task binds the sockets
            if self._url is None:
                raise OSError("the console has not started")
            return self._url

    def stop(self) -> None:
        if self._task is not None and self._url is not None:
            self._url = None
            self._task.cancel()

    async def wait_stopped(self) -> None:
        """Wait until the process has ended, and its sockets are removed."""
        if self._task is not None:
            await asyncio.wait([self._task])

    def _stop_if_unreachable(self) -> None:
        """Kill the process if a cleaner of temporary files has removed its socket."""
        if self._url is not None and not os.path.exists(self._url.address):
            self.stop()

    async def _run(self) -> None:
        async with AsyncExitStack() as stack:
            try:
                folder = stack.enter_context(TemporaryDirectory(prefix="kvorum-", ignore_cleanup_errors=True))
                endpoint, url = Url("unix", f"{folder}/member"), Url("unix", f"{folder}/console")
                stack.callback(self._ports.serve_privately(endpoint).stop_accepting)
                descriptor = stack.enter_context(
                    closing(ListeningSocket(url, reuse_port=False))
                ).socket.fileno()
                self._url = url  # requests wait in the socket's queue while the process starts
                arguments = [str(descriptor), endpoint.address, *self._arguments]
                child = await stack.enter_async_context(
                    process.start_now("kvorum.features.console.process", arguments, [descriptor])
                )
                while text := await child.stderr.read(limits.FAULT_BYTES):
                    self._log.warn("the console reports a fault", error=text.decode(errors="replace").strip())
                self._url = None
                self._log.warn("the console has ended; the next request starts it again")
            except OSError as error:
                self._url = None
                self._log.warn(
                    "the console cannot start; it needs a writable, short TMPDIR", error=str(error)
                )


def _origin(url: Url) -> str:
    host = "localhost" if url.host in ("", "0.0.0.0", "::") else url.host  # noqa: S104 - nothing is bound
    return f"{url.scheme}://{join_host_port(host, url.port)}"


def _command(endpoint: str) -> str:
    return f"kvorum console --endpoints {endpoint} --cacert ca.crt --cert client.crt --key client.key"


def _separate_grpc_url(config: Config) -> str:
    """Return an advertised URL if a browser's port may lack gRPC or TLS, otherwise ""."""
    is_same = not config.listen_client_http_urls and all(url.secure for url in config.listen_client_urls)
    urls = () if is_same else config.advertise_client_urls
    return next((str(url) for url in urls if url.secure), "")


def _arguments(config: Config, tls: TlsInfo) -> list[str]:
    """Return the flags of the process. It never gets the member's certificate, which may name a user."""
    arguments = [f"--name={config.name}"]
    if config.listen_client_http_urls:
        arguments.append(f"--grpc-url={config.advertise_client_urls[0]}")
    if tls.asks_for_certificates:
        arguments.append("--asks-for-certificates")
    if config.console_read_only:
        arguments.append("--read-only")
    if config.client_cert_auth:  # the v2 user of a certificate may have fewer permissions than a guest
        arguments.append("--no-v2-guest")
        arguments.append(f"--certificate-endpoint={_separate_grpc_url(config)}")
    if any(url.secure for url in config.advertise_client_urls):
        arguments.append(f"--cacert={tls.trusted_ca_file}")
    return arguments


async def _pieces(request: HttpRequest) -> AsyncIterator[bytes]:
    """Yield a body as it arrives. A few whole ones would push other requests out of the port's buffers."""
    keep_alive, request.keep_alive = request.keep_alive, False  # after an early answer, the rest is not read
    while piece := await _next_piece(request):
        yield piece
    request.keep_alive = keep_alive


async def _next_piece(request: HttpRequest) -> bytes:
    async with asyncio.timeout(HTTP1_REQUEST_SECONDS):  # the server sets no time for the body of a long poll
        return await request.read()


async def _pass_on(answer: Response, request: HttpRequest) -> None:
    """Send an answer no faster than the browser reads it. Raises OSError if the process ends."""
    headers = [
        (name.title(), value) for name, value in answer.head.headers if name not in _CONNECTION_HEADERS
    ]
    request.begin(HttpResponse(answer.status, b"", headers))
    writable = asyncio.Event()
    request.on_writable = writable.set
    while piece := await answer.read():
        writable.clear()
        if not request.send(piece):
            await writable.wait()
    request.end()
