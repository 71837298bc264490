"""Kvorum as a discovery service for new clusters (``--enable-discovery-service``).

``GET|PUT /new?size=N`` creates a token and returns its URL, ``http://<this server>/<token>``. Members take
that URL as ``--discovery``. The keys below a token can be read and watched like v2 keys. A member can create
its own key once, or delete it. Other keys can't be reached in this way. There is no login: a client that
knows a token may use it. The keys are stored in the v2 tree below ``/_etcd/registry``, on all members of this
cluster, even without ``--enable-v2``.

Any client may create a token, so everything that a token costs is limited (base/limits.py,
``DISCOVERY_SERVICE_*``). A token and all keys below it expire after ``--discovery-service-ttl``.
"""

import re
import secrets
import time
from collections.abc import Callable, Coroutine
from http import HTTPStatus
from typing import Any, Final, final

from kvorum.errors import EtcdError
from kvorum.features.host import Host
from kvorum.features.v2 import limits
from kvorum.features.v2.key_request import parse_key_request
from kvorum.features.v2.keys import KeyOperations
from kvorum.features.v2.responses import V2Responses
from kvorum.net.http1.forms import read_form
from kvorum.net.http1.router import NOT_FOUND
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.server.v2.store import REGISTRY, Outcome
from kvorum.storage.v2.errors import KEY_NOT_FOUND, V2Error
from kvorum.storage.v2.event import NodeView
from kvorum.storage.v2.paths import PREFIX, STORE_PREFIX
from kvorum.storage.v2.request import V2Request

DISCOVERY_SERVICE_DEFAULT_SIZE: Final = 3
"""Cluster size if the client requests none (etcd's own service: the same)."""
DISCOVERY_SERVICE_KEYS_PER_TOKEN: Final = 200
"""Members that may register under one token: four times the largest cluster, because some register too
late."""

_STORED: Final = STORE_PREFIX + REGISTRY
_TOKEN: Final = re.compile(r"/([0-9a-f]{32})(/.*)?\Z")
_MEMBER: Final = re.compile(r"/[0-9a-f]{1,16}\Z")
_HOST: Final = re.compile(r"[A-Za-z0-9\-._:\[\]]{1,255}\Z")
_NUMBER: Final = re.compile(r"[0-9]{1,9}\Z")


@final
class RateLimiter:
    def __init__(self, burst: int, seconds_per_token: float, clock: Callable[[], float]) -> None:
        self._burst: Final = burst
        self._rate: Final = 1 / seconds_per_token
        self._clock: Final = clock
        self._left = float(burst)
        self._at = clock()

    def take(self) -> bool:
        """Take one permit. Returns False if there is none."""
        now = self._clock()
        self._left = min(self._burst, self._left + (now - self._at) * self._rate)
        self._at = now
        if self._left < 1:
            return False
        self._left -= 1
        return True


@final
class DiscoveryService:
    """Creates tokens, and serves the keys below them."""

    def __init__(self, host: Host, responses: V2Responses) -> None:
        self._v2: Final = host.node.v2
        self._responses: Final = responses
        self._keys: Final = KeyOperations(self._v2, responses, host.log)
        self._config: Final = host.config
        self._rate_limiter: Final = RateLimiter(
            limits.DISCOVERY_SERVICE_BURST, limits.DISCOVERY_SERVICE_SECONDS_PER_TOKEN, host.node.timers.time
        )
        self._registering: Final[dict[str, dict[HttpRequest, None]]] = {}
        """The registrations that wait for the log, by directory."""

    def install(self, http: HttpServer) -> None:
        body_bytes = 4 * limits.DISCOVERY_SERVICE_VALUE_BYTES
        http.route(("GET", "PUT", "POST"), "/new", self.new, max_body_bytes=body_bytes)
        http.route("*", "/", self.below_token, max_body_bytes=body_bytes)

    # --- tokens -------------------------------------------------------------------------------------------

    async def new(self, request: HttpRequest) -> HttpResponse:
        try:
            wanted = read_form(request).get("size", str(DISCOVERY_SERVICE_DEFAULT_SIZE))
        except ValueError as error:
            return error_response(HTTPStatus.BAD_REQUEST, str(error))
        largest = limits.DISCOVERY_SERVICE_MAX_SIZE
        if not _NUMBER.match(wanted) or not 0 < int(wanted) <= largest:
            return error_response(HTTPStatus.BAD_REQUEST, f"size must be a number from 1 to {largest}")
        # Directories without a TTL are left by members that registered too late.
        if sum(1 for node in self._tokens() if node.expiration) >= limits.DISCOVERY_SERVICE_TOKENS:
            text = "there are too many tokens; wait until some have expired"
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, text)
        if not self._rate_limiter.take():
            text = "too many new tokens; try again in a moment"
            return error_response(HTTPStatus.TOO_MANY_REQUESTS, text, (("Retry-After", "1"),))
        token = secrets.token_hex(16)
        try:
            await self._create_token(token, int(wanted))
        except (EtcdError, V2Error) as error:
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, f"unable to generate token: {error}")
        return HttpResponse(200, f"{self._base(request)}/{token}".encode())

    async def _create_token(self, token: str, size: int) -> None:
        ends = time.time_ns() + self._config.discovery_service_ttl
        directory = V2Request("PUT", f"{_STORED}/{token}")
        directory.dir, directory.prev_exist, directory.expiration = True, False, ends
        await self._v2.do(directory)
        await self._v2.do(V2Request("PUT", f"{_STORED}/{token}/_config/size", str(size)))

    def _tokens(self) -> list[NodeView]:
        try:
            return self._v2.get(_STORED).node.nodes or []
        except V2Error:
            return []

    def _base(self, request: HttpRequest) -> str:
        """Return this server's URL, with the host that the client used."""
        scheme = "https" if request.extra_info("ssl_object") is not None else "http"
        host = request.header("host") or ""
        return f"{scheme}://{host if _HOST.match(host) else self._config.advertise_client_urls[0].address}"

    # --- keys below a token -------------------------------------------------------------------------------

    def below_token(
        self, request: HttpRequest
    ) -> Coroutine[Any, Any, HttpResponse | None] | HttpResponse | None:
        """Answer a request for ``/<token>`` or a key below it. Other paths get 404."""
        found = _TOKEN.match(request.path)
        if found is None:
            return NOT_FOUND
        token, rest = found[1], found[2] or ""
        request.path = f"{PREFIX}{REGISTRY}{request.path}"
        try:
            parsed, no_value = parse_key_request(request, time.time_ns())
        except V2Error as error:
            return self._responses.outcome(request, error)
        if request.method in ("GET", "HEAD"):
            return self._keys.run(request, parsed, no_value)
        if request.method not in ("PUT", "DELETE") or not _MEMBER.match(rest):
            return error_response(HTTPStatus.METHOD_NOT_ALLOWED, "Method Not Allowed")
        return self._change(request, parsed, f"{_STORED}/{token}")

    def _change(
        self, request: HttpRequest, parsed: V2Request, directory: str
    ) -> Coroutine[Any, Any, HttpResponse] | HttpResponse | None:
        """Create or delete a member's key. No other change is possible."""
        if len(parsed.val.encode("utf-8", "surrogateescape")) > limits.DISCOVERY_SERVICE_VALUE_BYTES:
            return error_response(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "too long for a member's URLs")
        change = V2Request(request.method, parsed.path, parsed.val)
        if request.method == "PUT":
            try:
                token = self._v2.get(directory).node
            except V2Error:
                missing = V2Error(KEY_NOT_FOUND, directory.removeprefix(STORE_PREFIX), self._v2.index)
                return self._responses.outcome(request, missing)
            waiting = self._registering.get(directory, ())
            if len(token.nodes or ()) + len(waiting) >= DISCOVERY_SERVICE_KEYS_PER_TOKEN:
                return error_response(HTTPStatus.FORBIDDEN, "too many members have registered")
            change.prev_exist = False
            change.expiration = token.expiration  # if the token expires meanwhile, the key expires, too
            self._register(request, change, directory)
            return None
        return self._keys.run(request, change, False)

    def _register(self, request: HttpRequest, change: V2Request, directory: str) -> None:
        """Propose a member's key, and count it until it is answered."""
        waiting = self._registering.setdefault(directory, {})

        def answer(outcome: Outcome) -> None:
            waiting.pop(request, None)
            if not waiting:
                self._registering.pop(directory, None)
            request.respond(self._responses.outcome(request, outcome))

        request.free_content()
        waiting[request] = None
        self._v2.propose(change, answer)
