"""The errors of the v2 API that are not about a key."""

from typing import Final, final

from kvorum.base.go_json import json_string
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.net.http1.types import APPLICATION_JSON, HttpResponse
from kvorum.storage.v2.errors import RAFT_INTERNAL, V2Error


@final
class MessageError(Exception):
    """An error with the body ``{"message": ...}``."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(status, message)
        self.status: Final = status
        self.message: Final = message

    def response(self, more: tuple[tuple[str, str], ...] = ()) -> HttpResponse:
        """Return the response. ``more`` are headers whose names sort after Content-Type."""
        body = f'{{"message":{json_string(self.message)}}}'.encode()
        return HttpResponse(self.status, body, (APPLICATION_JSON, *more))


def internal_error() -> MessageError:
    """Return the error for a failure that the client didn't cause."""
    return MessageError(500, "Internal Server Error")


NOT_AUTHORISED: Final = MessageError(401, "Insufficient credentials")


def too_many_requests() -> HttpResponse:
    """Return the response to a client beyond its rate limit. The body is that of etcd's overload."""
    error = V2Error(RAFT_INTERNAL, ERR_REQUEST_TOO_MANY_REQUESTS.message)
    return HttpResponse(429, error.to_json() + b"\n", (APPLICATION_JSON, ("Retry-After", "1")))
