"""Access by host and origin for all HTTP/1.1 routes: ``--host-whitelist``, ``--cors``, and foreign web pages.

``AccessController`` implements etcd's two flags (``embed/serve.go``, ``accessController``). ``BrowserGuard``
adds a protection that etcd lacks: it refuses requests that a foreign web page makes a browser send.

Any page can make its visitor's browser send requests to a member on loopback or in the visitor's network. It
can also make its own host name resolve to the member (DNS rebinding, CVE-2018-5702); then it can read the
answers, too. Such a request is refused unless ``--cors`` or ``--host-whitelist`` allows its origin or host.
With TLS any host is allowed, because the browser has found the name in the server's certificate.

Only browsers are refused. They are recognized by headers that a page's script can neither set nor remove:

* Browsers send ``Origin`` with every request that isn't a GET or HEAD, and whenever the page may read the
  answer.
* With other requests they send ``Sec-Fetch-Site`` to localhost, and ``Accept-Language`` to any host.

No client, proxy or probe of etcd sends these headers, so its ``Host`` may be anything: the name of a load
balancer, ``host.docker.internal``, or a name that a gRPC library derives from its target. There are two
exceptions. Many WebSocket libraries send their target as ``Origin``, and ``fetch()`` outside browsers, as in
Node.js, sends ``Accept-Language``.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Final, final

from kvorum.base.golang import quote
from kvorum.base.urls import is_ip_address, is_loopback
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.tls.identity import TransportInfo

ANY: Final = "*"

_ORIGIN: Final = b"origin"
_SITE: Final = b"sec-fetch-site"
_MODE: Final = b"sec-fetch-mode"
_LANGUAGE: Final = b"accept-language"
BROWSER_MARKS: Final = frozenset((_ORIGIN, _SITE, _MODE, _LANGUAGE))
_HARMLESS: Final = ("/health", "/livez", "/readyz", "/version", "/metrics")
"""Endpoints for probes and dashboards. They expose no data."""
_CREATES: Final = "/new"
"""The only route whose GET request changes data (the discovery service)."""
_NOT_FOR_OTHER_PAGES: Final = b"Cache-Control: no-store\r\nVary: Origin\r\n"
"""Headers for browsers. A page could read an answer from their cache, without a request that names it."""


@final
class BrowserGuard:
    """Refuses requests that foreign web pages make browsers send.

    Args:
        origins: allowed origins (``--cors``); ``*`` for all. Empty if the flag is not given.
        hosts: allowed host names (``--host-whitelist``); ``*`` for all. Empty if the flag is not given.
        own_hosts: names that the member advertises.
    """

    def __init__(
        self, origins: Collection[str] = (), hosts: Collection[str] = (), own_hosts: Iterable[str] = ()
    ) -> None:
        self._origins: Final = _as_browsers_send(origins)
        self._hosts: Final = frozenset((*hosts, *own_hosts))
        self._any_origin: Final = ANY in self._origins
        self._any_host: Final = ANY in self._hosts

    def refusal(self, request: HttpRequest) -> HttpResponse | None:
        """Return an error response if a foreign page caused the request, otherwise None."""
        marks = {name: value for name, value in request.headers if name in BROWSER_MARKS}
        if self._any_origin or not _may_be_browser(request):
            return None
        authority = request.header("host") or ""
        if request.path.startswith(_HARMLESS):
            return None
        # A script can set X-Forwarded-Proto, but browsers name the site only over TLS and to localhost.
        has_tls = _has_tls(request) or (_SITE in marks and request.header("x-forwarded-proto") == "https")
        if _ORIGIN in marks:
            origin = marks[_ORIGIN].decode("latin-1")
            if len(marks) == 1 and self._is_websocket_library(request, origin, authority):
                return None
            return None if self._allows_origin(origin, authority, has_tls) else _foreign_origin(origin)
        if _SITE in marks:
            is_visit = marks.get(_MODE) == b"navigate" and request.path != _CREATES
            if marks[_SITE] == b"cross-site" and not is_visit:
                return _foreign_origin("of another site")
        elif request.path == _CREATES:  # Firefox names no site to ::ffff:127.0.0.1
            return _foreign_origin("of an unknown site")
        host = host_of(authority)
        return None if has_tls or self._allows_host(host) else _foreign_host(host)

    def allows(self, origin: str, authority: str, connection: TransportInfo) -> bool:
        """Return whether a gRPC call with this ``Origin`` may be answered."""
        return self._any_origin or self._allows_origin(origin, authority, _has_tls(connection))

    def _is_websocket_library(self, request: HttpRequest, origin: str, authority: str) -> bool:
        """Return whether a program names its target as the origin. No page can set a handshake's headers."""
        target = host_of(origin.rpartition("://")[2].rstrip("/")).lower()
        return (
            _is_websocket(request)
            and not _is_mozilla(request)
            and (target == host_of(authority).lower() or target in self._hosts)
        )

    def _allows_origin(self, origin: str, authority: str, has_tls: bool) -> bool:
        if origin in self._origins:
            return True
        _, _, page = origin.partition("://")
        if is_loopback(host_of(page)):
            return True
        return page.lower() == authority.lower() and (has_tls or self._allows_host(host_of(authority)))

    def _allows_host(self, host: str) -> bool:
        """Return whether the host is a name of this member, not a foreign name that resolves to it."""
        return self._any_host or host in self._hosts or is_loopback(host) or is_ip_address(host)


@final
class AccessController:
    """Checks ``Host``, adds CORS headers and answers OPTIONS. An empty list, or ``*``, allows everything.

    ``Host`` is checked over plain HTTP only. If a DNS name was rebound to a member's address, browsers send
    that name as ``Host`` (CVE-2018-5702). An IP address cannot be rebound, so unlike in etcd it need not be
    listed: probes use the address of a pod, which is not known in advance.
    """

    def __init__(
        self,
        cors: Iterable[str] = (),
        host_whitelist: Iterable[str] = (),
        browsers: BrowserGuard | None = None,
    ) -> None:
        self._browsers: Final = browsers
        self._origins: Final = _as_browsers_send(cors)
        self._hosts: Final = frozenset(host_whitelist)
        self._any_origin: Final = not self._origins or ANY in self._origins
        self._any_host: Final = not self._hosts or ANY in self._hosts
        self._any_origin_head: Final = _cors_head(ANY)
        self.home_page: Callable[[HttpRequest], HttpResponse | None] = lambda _: None
        """May answer a browser that opens ``/``. Other clients get what the routes answer."""
        self.private_socket = ""
        """The path of the console's Unix socket. Requests there may have any ``Host``."""

    def __call__(self, request: HttpRequest) -> HttpResponse | None:
        """Return an error response if the request is refused, otherwise None. OPTIONS is answered here."""
        if not self._any_host and not _has_tls(request):
            host = host_of(request.header("host") or "")
            if not (host in self._hosts or is_ip_address(host) or self._is_private(request)):
                return error_response(421, _unknown_host(host))
        is_marked = any(name in BROWSER_MARKS for name, _ in request.headers)
        if is_marked and self._browsers is not None:
            refusal = self._browsers.refusal(request)
            if refusal is not None:
                return refusal
        if self._any_origin:
            request.extra_head = self._any_origin_head
        else:
            origin = request.header("origin") or ""
            if origin in self._origins:
                request.extra_head = _cors_head(origin)
        if is_marked:
            request.extra_head += _NOT_FOR_OTHER_PAGES
            if (request.method, request.path) == ("GET", "/") and "text/html" in (
                request.header("accept") or ""
            ):
                return self.home_page(request)
        if request.method == "OPTIONS":
            return HttpResponse(200, b"", ())
        return None

    def _is_private(self, request: HttpRequest) -> bool:
        return bool(self.private_socket) and request.extra_info("sockname") == self.private_socket


def refuse_browsers(request: HttpRequest) -> HttpResponse | None:
    """Return an error response for a browser on the peer port, whose requests need no credentials."""
    if _may_be_browser(request) and not request.path.startswith(_HARMLESS):
        return error_response(403, "This port is for other members, not for browsers. Use the client port.")
    return None


def _may_be_browser(request: HttpRequest) -> bool:
    """Return whether a request has the marks of a browser, other than those of ``fetch()`` in a program."""
    marks = BROWSER_MARKS.intersection(name for name, _ in request.headers)
    if _ORIGIN in marks or _SITE in marks:
        return True
    if _LANGUAGE not in marks or _MODE in marks:  # browsers send the mode only together with the site
        return False
    would_have_origin = request.method not in ("GET", "HEAD") or _is_websocket(request)
    return not would_have_origin and not _is_fetch_of_program(request)


def _is_fetch_of_program(request: HttpRequest) -> bool:
    """Return whether a GET without ``Origin`` comes from a program, and not from a page with a rebound name.

    A script can set the language and drop the referrer. Chromium does not let it set ``User-Agent``. Firefox
    does, but adds ``Priority``, and puts ``Connection`` after ``User-Agent``, where Node.js has it before.
    """
    names = [name for name, _ in request.headers]
    if request.header("accept-language") != "*" or b"user-agent" not in names or _is_mozilla(request):
        return False
    has_late_connection = (b"connection", b"keep-alive") in request.headers[names.index(b"user-agent") :]
    return not (has_late_connection or b"priority" in names or b"referer" in names)


def _is_websocket(request: HttpRequest) -> bool:
    return (request.header("upgrade") or "").lower() == "websocket"


def _is_mozilla(request: HttpRequest) -> bool:
    return (request.header("user-agent") or "").startswith("Mozilla/")


def host_of(authority: str) -> str:
    """Return the host without its port. Returns the input if it has no port or is a bare IPv6 address."""
    if authority.startswith("["):
        name, bracket, rest = authority[1:].partition("]")
        return name if bracket and (not rest or rest.startswith(":")) else authority
    name, colon, _ = authority.partition(":")
    return name if colon and authority.count(":") == 1 else authority


def _as_browsers_send(origins: Iterable[str]) -> frozenset[str]:
    """Return the origins, also without their default ports. ``--cors`` needs them, browsers omit them."""
    given = frozenset(origins)
    return given | {each.removesuffix(":443" if each.startswith("https:") else ":80") for each in given}


def _has_tls(connection: TransportInfo) -> bool:
    return connection.extra_info("ssl_object") is not None


def _foreign_origin(origin: str) -> HttpResponse:
    text = (
        f"A web page ({quote(origin)}) made a browser send this request.\n"
        "Allow its origin with --cors if it should."
    )
    return error_response(403, text)


def _foreign_host(host: str) -> HttpResponse:
    text = (
        f"A browser sent this request to {quote(host)}, which is not a name of this member: a web page may"
        " have made the name resolve to it (CVE-2018-5702).\n"
        f"Allow the name with --host-whitelist {quote(host)} if it should, and add the other names that"
        " clients use, such as localhost. IP addresses are always allowed."
    )
    return error_response(421, text)


def _cors_head(origin: str) -> bytes:
    return (
        "Access-Control-Allow-Headers: accept, content-type, authorization\r\n"
        "Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n"
        f"Access-Control-Allow-Origin: {origin}\r\n"
    ).encode("latin-1")


def _unknown_host(host: str) -> str:
    return (
        f"The Host header {quote(host)} is not allowed: HTTP without TLS is checked against "
        "--host-whitelist, so that a rebound DNS name cannot speak for a browser (CVE-2018-5702).\nAdd the "
        f"name with --host-whitelist {quote(host)}, or use TLS."
    )
