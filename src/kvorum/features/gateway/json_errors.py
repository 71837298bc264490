"""gRPC errors as JSON.

The body has the fields of grpc-gateway's first version, which etcd 3.5 uses, and those of the second one.
"""

import json
from typing import Final

from kvorum import errors
from kvorum.net.http1.types import APPLICATION_JSON, HttpResponse

_HTTP_STATUS: Final = {
    errors.CANCELLED: 499, errors.INVALID_ARGUMENT: 400, errors.DEADLINE_EXCEEDED: 504,
    errors.NOT_FOUND: 404, errors.ALREADY_EXISTS: 409, errors.PERMISSION_DENIED: 403,
    errors.UNAUTHENTICATED: 401, errors.RESOURCE_EXHAUSTED: 429, errors.FAILED_PRECONDITION: 400,
    errors.ABORTED: 409, errors.OUT_OF_RANGE: 400, errors.UNIMPLEMENTED: 501, errors.UNAVAILABLE: 503,
}  # fmt: skip
"""HTTP status by gRPC code; 500 for the others."""


def error_text(code: int, message: str) -> bytes:
    body = {"error": message, "code": code, "message": message, "details": []}
    return json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode()


def error_line(code: int, message: str) -> bytes:
    """Return the last line of a stream that has failed."""
    return b'{"error":%b}\n' % error_text(code, message)


def stream_error_response(code: int, message: str) -> HttpResponse:
    """Return the response of a stream that has failed before its first answer."""
    return HttpResponse(_HTTP_STATUS.get(code, 500), error_line(code, message), (APPLICATION_JSON,))


def error_response(code: int, message: str) -> HttpResponse:
    headers: tuple[tuple[str, str], ...] = (APPLICATION_JSON,)
    if code == errors.UNAUTHENTICATED:
        headers = (APPLICATION_JSON, ("WWW-Authenticate", message))
    return HttpResponse(_HTTP_STATUS.get(code, 500), error_text(code, message), headers)
