"""The routes of the console, and the checks before them.

The files of the pages are public. Each call needs the access key, which the command prints in its address.
So other users of the machine cannot use the console's certificate or its route to the cluster. Pages send the
key and the login in headers. Cookies would also go to every other port of the same host.
"""

import secrets
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from importlib.resources import files
from pathlib import PurePath
from typing import Final, TypeAlias, final

from kvorum.client import AsyncClient, EtcdError, prefix
from kvorum.client.address import Address
from kvorum.console import changes, keys, limits
from kvorum.console.calls import Answer, CallArguments, ConsoleError, console_error, encode
from kvorum.console.logins import Logins, UserClient, readable_ranges
from kvorum.console.members import list_members
from kvorum.logging import Logger
from kvorum.rpc.http1 import HttpServer
from kvorum.rpc.http1_types import APPLICATION_JSON, HttpRequest, HttpResponse

ROOT: Final = "/console/"
_CALLS: Final = f"{ROOT}api/"
_LOGIN_HEADER: Final = "Console-Login"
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

_Handler: TypeAlias = Callable[[HttpRequest], Awaitable[Answer | HttpResponse]]
_KeyCall: TypeAlias = Callable[[AsyncClient, CallArguments], Awaitable[Answer]]


@final
class ConsoleServer:
    """Serves the pages and their calls. ``http`` has the protocol for a listening socket."""

    def __init__(self, logins: Logins, endpoints: Sequence[Address], log: Logger, *, read_only: bool) -> None:
        self._logins: Final = logins
        self._endpoints: Final = endpoints
        self._read_only: Final = read_only
        self.access_key: Final = secrets.token_urlsafe(16)
        self.http: Final = HttpServer(log, gate=self._check)
        self._add_files()
        reads: dict[str, _Handler] = {
            "about": self._about,
            "login": self._log_in,
            "logout": self._log_out,
            "readable": self._readable,
            "members": self._members,
            "changes": self._changes,
            "list": partial(self._about_keys, keys.list_branch),
            "get": partial(self._about_keys, keys.get),
            "history": partial(self._about_keys, keys.history),
        }
        for name, handler in reads.items():
            self._add_call(name, handler, writes=False)
        self._add_call("put", partial(self._about_keys, keys.put), writes=True)
        self._add_call("delete", partial(self._about_keys, keys.delete), writes=True)

    def _add_files(self) -> None:
        pages = {"/": HttpResponse(302, b"", (("Location", ROOT),))}
        for file in files(__package__).joinpath("static").iterdir():
            if kind := _TYPES.get(PurePath(file.name).suffix):
                pages[ROOT + file.name] = HttpResponse(200, file.read_bytes(), (("Content-Type", kind),))
        pages[ROOT] = pages[f"{ROOT}index.html"]
        pages[ROOT.rstrip("/")] = pages["/"]
        missing = HttpResponse(404, b"404 page not found\n")
        self.http.route(
            ("GET", "HEAD"), "/", lambda request: pages.get(request.path, missing), max_body_bytes=0
        )

    def _add_call(self, name: str, handler: _Handler, *, writes: bool) -> None:
        async def answer(request: HttpRequest) -> HttpResponse:
            try:
                if writes and self._read_only:
                    raise ConsoleError("read_only", "the console runs with --read-only")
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
        if origin is not None and origin.partition("://")[2] != request.header("Host"):
            return _refusal(ConsoleError("origin", "the call comes from a page of another origin"))
        given = (request.header("Authorization") or "").encode()
        if not secrets.compare_digest(given, f"Bearer {self.access_key}".encode()):
            return _refusal(ConsoleError("access", "the access key is missing or wrong"))
        return None

    def _user(self, request: HttpRequest) -> UserClient:
        return self._logins.find(request.header(_LOGIN_HEADER))

    async def _about(self, request: HttpRequest) -> Answer:
        return {
            "endpoints": [str(address) for address in self._endpoints],
            "read_only": self._read_only,
            "user": self._user(request).name,
        }

    async def _log_in(self, request: HttpRequest) -> Answer:
        call = CallArguments(request.body)
        if not (name := call.text("user")):
            raise ConsoleError("invalid", "the user is empty")
        login_id = await self._logins.begin(name, call.text("password"))
        await self._log_out(request)
        return {"login": login_id}

    async def _log_out(self, request: HttpRequest) -> Answer:
        await self._logins.end(request.header(_LOGIN_HEADER) or "")
        return {}

    async def _readable(self, request: HttpRequest) -> Answer:
        return {"ranges": await readable_ranges(self._user(request))}

    async def _members(self, request: HttpRequest) -> Answer:
        return await list_members(self._user(request).client, self._endpoints)

    async def _changes(self, request: HttpRequest) -> HttpResponse:
        watched = prefix(CallArguments(request.body).data("prefix"))
        messages = changes.follow(self._user(request).client, watched)
        return HttpResponse(200, messages, (("Content-Type", "application/x-ndjson"),))

    async def _about_keys(self, call: _KeyCall, request: HttpRequest) -> Answer:
        return await call(self._user(request).client, CallArguments(request.body))


def _json(status: int, answer: Answer) -> HttpResponse:
    return HttpResponse(status, encode(answer), (APPLICATION_JSON,))


def _refusal(error: ConsoleError) -> HttpResponse:
    return _json(error.status, error.answer)
