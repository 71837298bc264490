"""``/v2/auth``: users, roles, and whether authentication is enabled.

Source of behaviour: etcd 3.4.23 ``v2http/client_auth.go``, ``v2auth/auth.go``.
"""

import posixpath
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, final

from kvorum.api.v2_auth.credentials import OPERATION_ERRORS, Credentials, V2Access
from kvorum.api.v2_auth.errors import NOT_AUTHORISED, MessageError, internal_error
from kvorum.api.v2_auth.go_json import first_value
from kvorum.api.v2_auth.users import Role, User, auth_error, with_roles_json
from kvorum.base.steps import Steps
from kvorum.features.v2.limits import V2_USER_LIST_BYTES
from kvorum.features.v2.responses import V2Responses, method_not_allowed
from kvorum.net.http1.forms import FormError, read_form
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse
from kvorum.server.reads.long_reads import LongReads

PREFIX: Final = "/v2/auth"
_ONE: Final = ("GET", "PUT", "DELETE")
_ALL: Final = ("GET",)
_BAD_JSON: Final = "Invalid JSON in request body."
_STEP_BYTES: Final = 8192
_STEP_TEXTS: Final = 100
"""The JSON that is written in one step, in about a millisecond."""

type Operation = Callable[[HttpRequest, str], Awaitable[HttpResponse]]


@final
class AuthHandlers:
    def __init__(
        self, responses: V2Responses, credentials: Credentials, access: V2Access, reads: LongReads
    ) -> None:
        self._reads: Final = reads
        self._responses: Final = responses
        self._credentials: Final = credentials
        self._access: Final = access

    def install(self, http: HttpServer) -> None:
        """Register the routes for all methods. As in etcd, the path is checked before the method."""
        for slash in ("", "/"):
            http.route("*", f"{PREFIX}/users{slash}", partial(self._route, self._list_users, self._one_user))
            http.route("*", f"{PREFIX}/roles{slash}", partial(self._route, self._list_roles, self._one_role))
        http.route("*", PREFIX + "/enable", self.enable)

    async def enable(self, request: HttpRequest) -> HttpResponse:
        """Handle ``/enable``: GET returns the state, PUT enables authentication, DELETE disables it."""
        return await self._run_as_root(request, _ONE, self._enable, "", reading_is_free=True)

    async def _route(self, every: Operation, one: Operation, request: HttpRequest) -> HttpResponse:
        pieces = posixpath.normpath(request.path[len(PREFIX) :]).split("/")
        if len(pieces) == 2:
            return await self._run_as_root(request, _ALL, every, "")
        if len(pieces) != 3:
            return MessageError(400, "Invalid path").response()
        return await self._run_as_root(request, _ONE, one, pieces[2])

    async def _run_as_root(
        self,
        request: HttpRequest,
        methods: tuple[str, ...],
        operation: Operation,
        name: str,
        *,
        reading_is_free: bool = False,
    ) -> HttpResponse:
        """Run an operation if the user is root. Errors become the response."""
        if request.method not in methods:
            return method_not_allowed(methods)
        try:
            self._credentials.check_complete()
            if not (reading_is_free and request.method == "GET") and not await self._access.is_root(request):
                return MessageError(NOT_AUTHORISED.status, self._access.refusal).response()
            if request.method != "GET":
                await self._confirm(request)
            return await operation(request, name)
        except OPERATION_ERRORS as error:
            return self._responses.refusal(error)

    async def _confirm(self, request: HttpRequest) -> None:
        """Check the permission again. A follower that is behind may have outdated users."""
        await self._credentials.catch_up()
        if not await self._access.is_root(request):
            raise MessageError(NOT_AUTHORISED.status, self._access.refusal)

    async def _in_steps(self, request: HttpRequest, begin: Callable[[], Iterator[str]]) -> HttpResponse:
        """Return a response with the pieces of JSON from ``begin``. Other requests run between them."""
        pieces = await self._reads.finish(request.peer, lambda: _gather(begin()))
        body = pieces[0] if len(pieces) == 1 else pieces
        return HttpResponse(200, body, (APPLICATION_JSON, self._responses.cluster))

    # --- users --------------------------------------------------------------------------------------------

    async def _list_users(self, request: HttpRequest, name: str) -> HttpResponse:
        _check_form(request)
        return await self._in_steps(request, self._all_users)

    def _all_users(self) -> Iterator[str]:
        credentials = self._credentials
        names = credentials.user_names()
        yield '{"users":[' if names else '{"users":null'
        for count, user in enumerate(_existing(credentials.user, names)):
            yield "," if count else ""
            yield from with_roles_json(user, _existing(credentials.role, user.roles or ()))
        yield "]}" if names else "}"

    async def _one_user(self, request: HttpRequest, name: str) -> HttpResponse:
        credentials = self._credentials
        if request.method == "DELETE":
            await credentials.delete_user(name)
            return self._responses.json("")
        if request.method == "GET":
            user = credentials.user(name)
            _check_form(request)
            return await self._in_steps(
                request, lambda: with_roles_json(user, map(credentials.role, user.roles or ()))
            )
        try:
            wanted = User.from_fields(first_value(request.body))
        except ValueError:
            raise MessageError(400, _BAD_JSON) from None
        if wanted.name != name:
            raise MessageError(400, "User JSON name does not match the name in the URL")
        user, is_new = await credentials.put_user(wanted, partial(self._confirm, request))
        return self._responses.json(replace(user, password="").to_json() + "\n", 201 if is_new else 200)

    # --- roles --------------------------------------------------------------------------------------------

    async def _list_roles(self, request: HttpRequest, name: str) -> HttpResponse:
        _check_form(request)
        return await self._in_steps(request, self._all_roles)

    def _all_roles(self) -> Iterator[str]:
        yield '{"roles":['
        for count, role in enumerate(_existing(self._credentials.role, self._credentials.role_names())):
            yield ("," if count else "") + role.to_json()
        yield "]}"

    async def _one_role(self, request: HttpRequest, name: str) -> HttpResponse:
        credentials = self._credentials
        if request.method == "DELETE":
            await credentials.delete_role(name)
            return self._responses.json("")
        if request.method == "GET":
            return self._responses.json(credentials.role(name).to_json() + "\n")
        try:
            wanted = Role.from_fields(first_value(request.body))
        except ValueError:
            raise MessageError(400, _BAD_JSON) from None
        if wanted.name != name:
            raise MessageError(400, "Role JSON name does not match the name in the URL")
        if all(part is None or part.is_empty for part in (wanted.grant, wanted.revoke)):
            await credentials.create_role(wanted)
            return self._responses.json(wanted.to_json() + "\n", 201)
        if not wanted.permissions.is_empty:
            raise MessageError(400, "Role JSON contains both permissions and grant/revoke")
        changed = await credentials.update_role(wanted, partial(self._confirm, request))
        return self._responses.json(changed.to_json() + "\n")

    # --- authentication on and off ------------------------------------------------------------------------

    async def _enable(self, request: HttpRequest, name: str) -> HttpResponse:
        credentials = self._credentials
        if request.method == "GET":
            return self._responses.json(f'{{"enabled":{"true" if credentials.enabled else "false"}}}\n')
        if request.method == "PUT":
            await credentials.enable()
        else:
            await credentials.disable()
        return self._responses.json("")


def _existing[T](find: Callable[[str], T], names: Iterable[str]) -> Iterator[T]:
    """Yield the users or roles with these names, except those that are deleted or cannot be parsed."""
    for name in names:
        with suppress(MessageError, ValueError):
            yield find(name)


def _gather(texts: Iterator[str]) -> Steps[deque[bytes]]:
    """Return the texts and a newline as the body of a response. Raises MessageError if it is too large."""
    pieces: deque[bytes] = deque()
    piece = bytearray()
    size = 0
    for count, text in enumerate(texts, 1):
        piece += text.encode("utf-8", "surrogateescape")
        if len(piece) > _STEP_BYTES or not count % _STEP_TEXTS:
            size += len(piece)
            if size > V2_USER_LIST_BYTES:
                raise auth_error(500, f"The response would have more than {V2_USER_LIST_BYTES} bytes.")
            pieces.append(bytes(piece))
            piece.clear()
            yield
    pieces.append(bytes(piece) + b"\n")
    return pieces


def _check_form(request: HttpRequest) -> None:
    """Refuse a broken query. As in etcd, this comes after the lookup."""
    try:
        read_form(request)
    except FormError:
        raise internal_error() from None
