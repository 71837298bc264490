"""``/v2/keys``: reads, writes and long polls.

A local read is answered at once. Writes are answered by a callback, without a task or a future. A quorum
read needs a task. So does a request with a password, because the password is checked in a thread. Source:
etcd 3.4.23 ``v2http/client.go`` (keysHandler), ``v2_server.go``.
"""

import time
from collections.abc import Callable, Coroutine
from typing import Any, Final, final

from kvorum.api.v2_auth.credentials import UpToDate, V2Access
from kvorum.api.v2_auth.errors import too_many_requests
from kvorum.errors import ERR_REQUEST_TOO_LARGE, EtcdError
from kvorum.features.v2.key_request import parse_key_request
from kvorum.features.v2.long_polls import LongPolls
from kvorum.features.v2.responses import KEYS, V2Responses
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.server.v2.store import Done, V2Server
from kvorum.storage.v2.errors import UNAUTHORIZED, V2Error
from kvorum.storage.v2.paths import PREFIX
from kvorum.storage.v2.request import V2Request
from kvorum.telemetry.logging import Logger

METHODS: Final = ("HEAD", "GET", "PUT", "POST", "DELETE")
type IsAllowed = Callable[[], bool]
"""Returns whether the user of a request has permission now."""

_REFUSED: Final = V2Error(UNAUTHORIZED, "Insufficient credentials")


@final
class KeyOperations:
    """Runs requests for keys after their checks."""

    def __init__(self, v2: V2Server, responses: V2Responses, log: Logger) -> None:
        self._v2: Final = v2
        self._responses: Final = responses
        self._polls: Final = LongPolls(v2, responses, log)
        self.check_undisputed: Final[Callable[[], None]] = v2.check_undisputed

    def guard_polls(self, access: V2Access) -> None:
        """Check the permissions of long polls again whenever users or roles change."""
        access.when_narrowed(self._polls.end_forbidden)

    async def _list(self, request: HttpRequest, parsed: V2Request, is_allowed: IsAllowed) -> HttpResponse:
        """Answer a read of very many nodes."""
        try:
            listing = await self._v2.list(request, parsed, KEYS)
        except (V2Error, EtcdError) as error:
            return self._responses.outcome(request, error)
        if not is_allowed():  # the permission was revoked while the read waited
            return self._responses.outcome(request, _REFUSED)
        return self._responses.listing(request, *listing)

    def run(
        self,
        request: HttpRequest,
        parsed: V2Request,
        no_value: bool,
        is_allowed: IsAllowed = lambda: True,
    ) -> Coroutine[Any, Any, HttpResponse] | HttpResponse | None:
        """Run a request. Returns the response, a coroutine for it, or None if a callback responds later.

        ``is_allowed`` is called again after a long read, and for a long poll whenever users or roles change.
        """
        request.free_content()
        v2, responses = self._v2, self._responses
        if parsed.method != "GET" and parsed.method != "HEAD":
            v2.propose(parsed, self._answer_to(request, no_value))
            return None
        if parsed.quorum and parsed.method == "GET":  # it ignores ``wait``, as in etcd
            if v2.is_long(parsed.path, parsed.recursive):
                return self._list(request, parsed, is_allowed)
            v2.quorum_get(parsed.path, parsed.recursive, parsed.sorted, self._answer_to(request, False))
            return None
        try:
            if parsed.wait:
                self._polls.begin(request, parsed, is_allowed)
                return None
            event = v2.get_if_short(parsed.path, parsed.recursive, parsed.sorted)
        except V2Error as error:
            return responses.outcome(request, error)
        return self._list(request, parsed, is_allowed) if event is None else responses.outcome(request, event)

    def _answer_to(self, request: HttpRequest, no_value: bool) -> Done:
        return lambda outcome: request.respond(self._responses.outcome(request, outcome, no_value))


@final
class KeysHandler:
    def __init__(
        self,
        keys: KeyOperations,
        responses: V2Responses,
        access: V2Access,
        up_to_date: UpToDate,
        max_form_bytes: int,
    ) -> None:
        keys.guard_polls(access)
        self._keys: Final = keys
        self._responses: Final = responses
        self._access: Final = access
        self._is_open: Final = access.is_open
        self._up_to_date: Final = up_to_date
        self._max_form_bytes: Final = max_form_bytes
        """The size of a decoded form from which its values cannot fit into a log entry."""

    def __call__(
        self, request: HttpRequest
    ) -> Coroutine[Any, Any, HttpResponse | None] | HttpResponse | None:
        """Handle a request. Returns the same as ``KeyOperations.run``."""
        body = request.body
        if len(body) > self._max_form_bytes and len(body) - 2 * body.count(b"%") > self._max_form_bytes:
            return self._responses.outcome(request, ERR_REQUEST_TOO_LARGE())  # decoding it would take long
        try:
            parsed, no_value = parse_key_request(request, time.time_ns())
        except V2Error as error:
            return self._responses.outcome(request, error)
        if parsed.quorum and parsed.method == "GET":
            request.is_linearizable = True
            return self._after_quorum(request, parsed)
        return self._run(request, parsed, no_value)

    def _run(
        self, request: HttpRequest, parsed: V2Request, no_value: bool
    ) -> Coroutine[Any, Any, HttpResponse | None] | HttpResponse | None:
        if not self._is_open():
            return self._checked(request, parsed, no_value)
        if parsed.wait:
            key = request.path[len(PREFIX) :]
            is_allowed = self._access.check_without_password(request, key, recursive=parsed.recursive)
            return self._keys.run(request, parsed, no_value, is_allowed)
        return self._keys.run(request, parsed, no_value, self._is_open)

    async def _after_quorum(self, request: HttpRequest, parsed: V2Request) -> HttpResponse | None:
        """Catch up, then read locally. Permissions and the size of a directory may change meanwhile."""
        try:
            await self._up_to_date()
            self._keys.check_undisputed()
        except (V2Error, EtcdError) as error:
            return self._responses.outcome(request, error)
        parsed.quorum = parsed.wait = False  # etcd ignores ``wait`` here
        answer = self._run(request, parsed, no_value=False)
        return await answer if isinstance(answer, Coroutine) else answer

    async def _checked(self, request: HttpRequest, parsed: V2Request, no_value: bool) -> HttpResponse | None:
        key = request.path[len(PREFIX) :]
        is_allowed = await self._access.check_of_key(request, key, recursive=parsed.recursive)
        if not is_allowed():
            return self._responses.outcome(request, V2Error(UNAUTHORIZED, self._access.refusal))
        if request.chain is not None and not request.chain.authorized(request, b"", b"", None):
            return too_many_requests()
        answer = self._keys.run(request, parsed, no_value, is_allowed)
        return await answer if isinstance(answer, Coroutine) else answer
