"""The routing rules of Go's ``http.ServeMux``, which etcd's clients can observe.

A path that ends in ``/`` matches everything below it, and the longest match wins. Other paths match exactly.
A path that contains ``//``, ``.`` or ``..`` is redirected to its clean form. ``/tree`` is redirected to
``/tree/`` if only that exists.
"""

import posixpath
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final, final
from urllib.parse import quote

from kvorum.net.calls import Chain, Interceptors
from kvorum.net.http1.forms import unescape
from kvorum.net.http1.types import (
    NO_SNIFF,
    TEXT_PLAIN,
    HttpRequest,
    HttpResponse,
    error_response,
)

type Handler = Callable[[HttpRequest], Coroutine[Any, Any, HttpResponse | None] | HttpResponse | None]

NOT_FOUND: Final = HttpResponse(404, b"404 page not found\n", (TEXT_PLAIN, NO_SNIFF))


@final
class Route:
    """A handler, its interceptors, and how its requests are read."""

    __slots__ = ("chain", "handler", "long_poll", "max_body_bytes", "stream_body")

    def __init__(self, handler: Handler, *, max_body_bytes: int, long_poll: bool, stream_body: bool) -> None:
        self.handler: Final = handler
        self.max_body_bytes: Final = max_body_bytes
        self.long_poll: Final = long_poll
        self.stream_body: Final = stream_body
        self.chain: Chain | None = None


type _Path = dict[str, Route]
"""The routes of one path by method; ``*`` stands for every other method."""


def _choose(routes: _Path, method: str) -> Route | HttpResponse:
    route = routes.get(method) or routes.get("*")
    if route is None:
        return error_response(405, "Method Not Allowed", (("Allow", ",".join(routes)),))
    return route


@final
class Router:
    def __init__(self) -> None:
        self._exact: dict[str, _Path] = {}
        self._prefixes: dict[str, _Path] = {}
        self._longest = 0
        """The length of the longest prefix."""
        self._aliases: dict[str, str] = {}
        self._interceptors: Interceptors | None = None
        self.fallback: Callable[[HttpRequest], HttpResponse] | None = None
        """Answers instead of 404 while the server's routes are not registered yet."""

    def intercept(self, interceptors: Interceptors) -> None:
        """Set the interceptors of all routes, present and future."""
        self._interceptors = interceptors
        for path, entry in self._exact.items():
            for route in entry.values():
                route.chain = interceptors.of_route(path)

    def add(self, methods: str | Iterable[str], path: str, route: Route) -> None:
        assert path.startswith("/"), path
        if self._interceptors is not None:
            route.chain = self._interceptors.of_route(path)
        entry = self._exact.setdefault(path, {})
        for method in (methods,) if isinstance(methods, str) else methods:
            assert method not in entry, f"{method} {path} is taken"
            entry[method] = route
        if path.endswith("/"):
            self._prefixes[path] = entry
            self._longest = max(self._longest, len(path))

    def add_alias(self, prefix: str, target: str) -> None:
        """Serve the paths below ``prefix`` like those below ``target``; both end with a slash."""
        self._aliases[prefix] = target

    @property
    def paths(self) -> list[str]:
        """The paths of all routes, sorted."""
        return sorted(self._exact)

    @property
    def routes(self) -> list[tuple[str, str]]:
        """All routes as (method, path), sorted; the method ``*`` stands for every other one."""
        return sorted((method, path) for path, entry in self._exact.items() for method in entry)

    def resolve(self, request: HttpRequest) -> Route | HttpResponse:
        """Set the request's path and query, and return its route. Without a route, return the answer.

        Raises:
            ValueError: the request target is not a valid URL.
        """
        target = request.target.decode("utf-8", "surrogateescape")
        raw_path, question, request.query_string = target.partition("?")
        entry = self._exact.get(raw_path)
        if entry is not None and "//" not in raw_path:
            request.path = raw_path
            return _choose(entry, request.method)
        return self._resolve_slowly(request, raw_path, question)

    def _resolve_slowly(self, request: HttpRequest, raw_path: str, question: str) -> Route | HttpResponse:
        if not raw_path.startswith("/"):
            if request.method == "CONNECT":
                request.path = raw_path
                return NOT_FOUND
            if raw_path == "*" and request.method == "OPTIONS":
                return HttpResponse(200, b"", ())
            raw_path = path_of_absolute(raw_path)
        path = unescape(raw_path) if "%" in raw_path else raw_path
        for prefix, target in self._aliases.items():
            if path.startswith(prefix):
                path = target + path.removeprefix(prefix)
        request.path = path
        if ("//" in path or "/." in path) and (clean := clean_path(path)) != path:
            return redirect(request.method, clean, question + request.query_string)
        entry = self._exact.get(path)
        if entry is not None:
            return _choose(entry, request.method)
        if path + "/" in self._prefixes:
            return redirect(request.method, path + "/", question + request.query_string)
        end = self._longest
        while (end := path.rfind("/", 0, end)) >= 0:
            entry = self._prefixes.get(path[: end + 1])
            if entry is not None:
                return _choose(entry, request.method)
        return NOT_FOUND if self.fallback is None else self.fallback(request)


def path_of_absolute(target: str) -> str:
    """Return the path of a target with a scheme and a host. Raises ValueError for any other target."""
    scheme, colon, rest = target.partition("://")
    if not colon or scheme.lower() not in ("http", "https"):
        raise ValueError("invalid request target")
    return "/" + rest.partition("/")[2]


def clean_path(path: str) -> str:
    """Return the path without ``//``, ``.`` and ``..``, keeping a slash at its end (Go's ``cleanPath``)."""
    clean = posixpath.normpath("/" + path.lstrip("/"))
    return clean + "/" if path.endswith("/") and clean != "/" else clean


def redirect(method: str, path: str, query: str) -> HttpResponse:
    """Return a redirect after which clients keep the method and the body, as Go's ``ServeMux`` sends it."""
    location = quote(path, safe="/$&+,:;=@!~*'()", errors="surrogateescape") + query
    if method not in ("GET", "HEAD"):
        return HttpResponse(307, b"", (("Location", location),))
    from html import escape  # noqa: PLC0415 - redirects are rare

    body = f'<a href="{escape(location)}">Temporary Redirect</a>.\n\n'.encode()
    return HttpResponse(307, body, (("Content-Type", "text/html; charset=utf-8"), ("Location", location)))
