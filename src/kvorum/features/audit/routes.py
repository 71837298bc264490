"""Writes the audit lines of HTTP requests that are not gRPC calls."""

from http import HTTPStatus
from typing import ClassVar, Final, final

from kvorum.api.caller import Callers
from kvorum.api.http.v3_users import basic_auth
from kvorum.errors import EtcdError
from kvorum.features.audit import lines
from kvorum.features.audit.file import AuditFile
from kvorum.net.calls import CallRecord, Interceptor
from kvorum.net.http1.types import HttpRequest
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.event import V2Event
from kvorum.storage.v2.paths import STORE_PREFIX, store_path

_KEYS: Final = "v2/keys"
_DISCOVERY: Final = "discovery"
ROUTES: Final = {
    "/v2/keys": _KEYS,
    "/v2/auth/users": "v2/users",
    "/v2/auth/roles": "v2/roles",
    "/v2/auth/enable": "v2/auth",
    "/v2/members": "v2/members",
    "/members/promote": "peer/promote",
    "/new": "discovery/new",
    "": _DISCOVERY,
}
"""The routes that can change something, without a final slash, and their names in the lines."""
V2_LINE: Final = b',"call":"v2/'
_READS: Final = ("GET", "HEAD")
_REFUSALS: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


@final
class AuditedRoute(Interceptor):
    """The interceptor of one of ``ROUTES``. The ``subject`` of a request is the name in its login."""

    sees_every_begin: ClassVar[bool] = True
    sees_every_end: ClassVar[bool] = True

    def __init__(self, file: AuditFile, callers: Callers, route: str) -> None:
        self._file: Final = file
        self._callers: Final = callers
        self._route: Final = route

    def begin(self, call: CallRecord, message: bytes) -> bool:
        """Record the caller and the login, because the handler frees the headers."""
        assert isinstance(call, HttpRequest)
        self._callers.of(call)
        call.subject = (basic_auth(call.header("authorization") or "") or ("", ""))[0]
        return True

    def end(self, call: CallRecord) -> None:
        """Write the line for a response, or with the status 0 for a client that has left."""
        if isinstance(call, HttpRequest) and call.subject is not None:
            self._write(call, call.subject, is_late=False)

    def end_late(self, call: CallRecord) -> None:
        """Write a second line if the request has taken effect after all."""
        if isinstance(call, HttpRequest) and call.subject is not None:
            self._write(call, call.subject, is_late=True)

    def _write(self, request: HttpRequest, login: str, *, is_late: bool) -> None:
        route, status = self._route, request.code
        name = ROUTES[route]
        if request.method in _READS and route != "/new" and status not in _REFUSALS:
            return
        succeeded = HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES
        if (is_late and not succeeded) or (name == _DISCOVERY and status == HTTPStatus.NOT_FOUND):
            return
        fields = lines.caller_fields(self._callers.of(request))
        fields += lines.text_field("call", f"{name} {request.method}")
        if not request.user and status in _REFUSALS:
            fields += lines.text_field("login", login)
        if name == _KEYS:
            fields += _keys_of(request)
        elif name != _DISCOVERY:  # its paths contain tokens
            fields += lines.text_field("name", request.path[len(route) :].strip("/"))
        result = _success(request) if succeeded else _failure(request, status) if status else lines.ABANDONED
        self._file.add(fields + result + (lines.LATE if is_late else ""))


def _keys_of(request: HttpRequest) -> str:
    """Return the key of a request. The deletion of what may be a directory also has the range below it."""
    event = request.outcome if isinstance(request.outcome, V2Event) else None
    path = store_path(request.path) if event is None else event.node.key
    key = (path.removeprefix(STORE_PREFIX) or "/").encode("utf-8", "surrogateescape")
    if request.method != "DELETE":
        return lines.one_key(lines.READ if request.method in _READS else lines.PUT, key)
    objects = [lines.key_object(lines.DELETE, key)]
    if event is None or event.node.dir:
        objects.append(lines.key_object(lines.DELETE, key.rstrip(b"/") + b"/", key.rstrip(b"/") + b"0"))
    return lines.keys_field(objects, len(objects))


def _success(request: HttpRequest) -> str:
    event = request.outcome
    return lines.SUCCESS + (f',"index":{event.index}' if isinstance(event, V2Event) else "")


def _failure(request: HttpRequest, status: int) -> str:
    """Return the result of a request that has failed. The cause of a V2Error may contain values."""
    error = request.outcome
    text = error.message if isinstance(error, V2Error | EtcdError) else ""
    return f',"result":"{HTTPStatus(status).phrase.replace(" ", "")}"{lines.text_field("error", text)}'
