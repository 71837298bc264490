"""The routes of the console, and the checks before them.

The files of the pages are public. Each call needs the access key, which the command prints in its address.
So other users of the machine cannot use the console's certificate or its route to the cluster. Pages send the
key and the login in headers. Cookies would also go to every other port of the same host.

The console of a member has no access key. Its callers reach the API on the same port anyway.
"""

import asyncio
import os
import secrets
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Final, final

from kvorum.client import EtcdError
from kvorum.console import (
    BROWSER_HEADER,
    CONSOLE_FIELD,
    HOST_HEADER,
    LOGIN_HEADER,
    ROOT,
    SCHEME_HEADER,
    TICKET_HEADER,
    limits,
    streams,
    table,
)
from kvorum.console.calls import Answer, CallArguments, ConsoleError, console_error, decode, encode
from kvorum.console.clusters import PageCall, ShownCluster
from kvorum.console.logins import permissions_of
from kvorum.console.tickets import WriteTickets
from kvorum.diagnosis import member_http
from kvorum.net.http1.server import timed_server
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse
from kvorum.runtime.system import kept_files
from kvorum.telemetry.logging import Logger

_CALLS: Final = f"{ROOT}api/"
_TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_HEADERS: Final = (
    b"Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self';"
    b" connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none';"
    b" require-trusted-types-for 'script'; trusted-types 'none'\r\n"
    b"Cache-Control: no-store\r\n"
    b"Cross-Origin-Opener-Policy: same-origin\r\n"
    b"Cross-Origin-Resource-Policy: same-origin\r\n"
    b"Referrer-Policy: same-origin\r\n"
    b"X-Content-Type-Options: nosniff\r\n"
)
"""For all answers. The policy forbids the pages to parse strings as HTML, so values cannot become code."""

type _Handler = Callable[[HttpRequest], Awaitable[Answer | HttpResponse]]


@final
class ConsoleServer:
    """Serves the pages and their calls. ``http`` has the protocol for a listening socket."""

    def __init__(
        self,
        clusters: Sequence[ShownCluster],
        access_key: str | None,
        certificate_endpoint: str | None = None,
    ) -> None:
        """With a ``certificate_endpoint``, the login offers ``kvorum console``. "" is the page's address."""
        self._certificate_endpoint: Final = certificate_endpoint
        self._clusters: Final = {cluster.name: cluster for cluster in clusters}
        self.access_key: Final = access_key
        self.http: Final = timed_server(Logger([_Stderr()]), gate=self._check)
        self._tickets: Final = WriteTickets()
        self._add_files()
        self._add_call("ticket", self._issue_ticket)
        self._add_call("clusters", self._names)
        self._add_call("about", self._about)
        self._add_call("quorum", self._quorum)
        self._add_call("login", self._log_in)
        self._add_call("logout", self._log_out)
        for calls, writes in ((table.READS, False), (table.WRITES, True)):
            for name, handler in calls.items():
                self._add_call(name, partial(self._answer, handler, writes=writes), writes=writes)
        for name, file_handler in table.FILES.items():
            self._add_call(name, partial(self._send_file, file_handler))

    async def close(self) -> None:
        await self.http.stop(0)
        for cluster in self._clusters.values():
            await cluster.logins.close()

    def _add_files(self) -> None:
        pages = dict(_static_files())
        pages["/"] = HttpResponse(302, b"", (("Location", ROOT),))
        pages[ROOT] = pages[f"{ROOT}index.html"]
        pages[ROOT.rstrip("/")] = pages["/"]
        missing = HttpResponse(404, b"404 page not found\n")
        self.http.route(
            ("GET", "HEAD"), "/", lambda request: pages.get(request.path, missing), max_body_bytes=0
        )

    def _add_call(self, name: str, handler: _Handler, *, writes: bool = False) -> None:
        async def answer(request: HttpRequest) -> HttpResponse:
            fields = [CONSOLE_FIELD]
            if self.access_key is None and (browser := request.header(BROWSER_HEADER)):
                fields.append((BROWSER_HEADER, browser))
            member_http.call_with(fields)
            try:
                if ticket := request.header(TICKET_HEADER):
                    self._tickets.use(ticket)
                if writes and self._cluster(request).read_only:
                    raise ConsoleError("read_only", "the console is read-only")
                result = await handler(request)
            except ConsoleError as error:
                return _refusal(error)
            except EtcdError as error:
                return _refusal(console_error(error, writes=writes))
            return result if isinstance(result, HttpResponse) else _json(200, result)

        # As a long poll, a call ends when its page is closed.
        self.http.route("POST", _CALLS + name, answer, max_body_bytes=limits.CALL_BYTES, long_poll=True)

    def _check(self, request: HttpRequest) -> HttpResponse | None:
        """Refuse a call without the access key, or from a foreign page. This runs before the body is read."""
        request.extra_head = _HEADERS
        if not request.path.startswith(_CALLS):
            return None
        origin = request.header("Origin")
        host = request.header(HOST_HEADER if self.access_key is None else "Host")
        if origin is not None and origin.partition("://")[2] != host:
            return _refusal(ConsoleError("origin", "the call comes from a page of another origin"))
        given = (request.header("Authorization") or "").encode()
        if self.access_key is not None and not secrets.compare_digest(
            given, f"Bearer {self.access_key}".encode()
        ):
            return _refusal(ConsoleError("access", "the access key is missing or wrong"))
        return None

    def _cluster(self, request: HttpRequest) -> ShownCluster:
        """Return the cluster that the query names, or the first one."""
        name = request.query().get("cluster", list(self._clusters))[0]
        if name not in self._clusters:
            raise ConsoleError("invalid", "the console has no cluster with this name")
        return self._clusters[name]

    def _call(self, request: HttpRequest) -> PageCall:
        cluster = self._cluster(request)
        user = cluster.logins.find(request.header(LOGIN_HEADER))
        body, request.body = request.body, b""  # a stream would keep it for hours
        has_key = self.access_key is not None
        return PageCall(decode(body), cluster, user, has_access_key=has_key, origin=_origin_of(request))

    async def _issue_ticket(self, request: HttpRequest) -> Answer:
        return {"ticket": self._tickets.issue()}

    async def _names(self, request: HttpRequest) -> Answer:
        endpoint = self._certificate_endpoint
        return {"clusters": list(self._clusters)} | (
            {} if endpoint is None else {"certificate_endpoint": endpoint}
        )

    async def _about(self, request: HttpRequest) -> Answer:
        cluster = self._cluster(request)
        user = cluster.logins.find(request.header(LOGIN_HEADER))
        return {
            "cluster": cluster.name,
            "read_only": cluster.read_only,
            "user": user.name,
            "kvorumctl": (await cluster.verified_shell(user, _origin_of(request))).ctl(),
        } | await permissions_of(user)

    async def _quorum(self, request: HttpRequest) -> Answer:
        return {"is_lost": await self._cluster(request).quorum.is_lost()}

    async def _log_in(self, request: HttpRequest) -> Answer:
        call = CallArguments(decode(request.body))
        if not (name := call.text("user")):
            raise ConsoleError("invalid", "the user is empty")
        cluster = self._cluster(request)
        login_id = await cluster.quorum.unless_lost(cluster.logins.start(name, call.text("password")))
        await self._log_out(request)
        return {"login": login_id}

    async def _log_out(self, request: HttpRequest) -> Answer:
        await self._cluster(request).logins.stop(request.header(LOGIN_HEADER) or "")
        return {}

    async def _answer(
        self, handler: table.CallHandler, request: HttpRequest, *, writes: bool
    ) -> Answer | HttpResponse:
        result = handler(self._call(request))
        if isinstance(result, AsyncGenerator):
            lines = streams.lines(result, writes=writes)
            return HttpResponse(200, lines, (("Content-Type", "application/x-ndjson"),))
        return await result or {}

    async def _send_file(self, handler: table.FileHandler, request: HttpRequest) -> HttpResponse:
        pieces = handler(self._call(request))
        first = await anext(pieces, b"")  # until now, an error can be the answer

        async def content() -> AsyncGenerator[bytes]:
            async with aclosing(pieces):
                try:
                    yield first
                    async for piece in pieces:
                        yield piece
                        await asyncio.sleep(0)  # asyncio logs writes until it has reported a lost connection
                except ConsoleError, EtcdError:
                    request.abort()  # so that the browser does not save a part

        return HttpResponse(200, content(), (("Content-Type", "application/octet-stream"),))


@final
class _Stderr:
    """The log, which has only faults of the console itself. ``FdOutput`` does not work on Windows."""

    def write(self, level: int, line: bytes) -> None:
        with suppress(OSError):
            os.write(2, line)


def _origin_of(request: HttpRequest) -> str:
    """Return the address at which the caller reaches a member's console."""
    return request.header("Origin") or f"{request.header(SCHEME_HEADER)}://{request.header(HOST_HEADER)}"


def _static_files() -> Iterator[tuple[str, HttpResponse]]:
    for name, content in kept_files.read_folder(os.path.join(os.path.dirname(__file__), "static")):
        if kind := _TYPES.get(os.path.splitext(name)[1]):
            yield ROOT + name, HttpResponse(200, content, (("Content-Type", kind),))


def _json(status: int, answer: Answer) -> HttpResponse:
    return HttpResponse(status, encode(answer), (APPLICATION_JSON,))


def _refusal(error: ConsoleError) -> HttpResponse:
    return _json(error.status, error.answer)
