"""Parses requests for ``/v2/keys``, with etcd's checks, order and error texts.

Parameters are taken from the query and the form, for all methods. A parameter that has no meaning for a
method is checked all the same. Source: etcd 3.4.23 ``v2http/client.go`` ``parseKeyRequest``.
"""

from typing import Final

from kvorum.base.golang import MAX_INT64, MAX_UINT64, GoSyntaxError, parse_bool
from kvorum.net.http1.forms import Form, FormError, read_form
from kvorum.net.http1.types import HttpRequest
from kvorum.storage.v2.errors import (
    INDEX_NAN,
    INVALID_FIELD,
    INVALID_FORM,
    PREV_VALUE_REQUIRED,
    REFRESH_TTL_REQUIRED,
    REFRESH_VALUE,
    TTL_NAN,
    V2Error,
)
from kvorum.storage.v2.paths import PREFIX, store_path
from kvorum.storage.v2.request import V2Request

V2_PATH_COST_BYTES: Final = 8 * 1024 * 1024
"""Number of a path's parts times its length. A snapshot has the path of each directory, so a request of 40 kB
could otherwise add 20,000 directories with 400 MB of paths (etcd: no bound)."""

_NANOSECONDS: Final = 1_000_000_000
_LONGEST_NUMBER: Final = len(str(MAX_UINT64))
_LONG_PATH: Final = 1024
_NOT_ASCII_FACTOR: Final = 8


def parse_key_request(request: HttpRequest, now_ns: int) -> tuple[V2Request, bool]:
    """Parse and check a request. Returns it, and whether ``noValueOnSuccess`` is set.

    ``now_ns`` is the current time in nanoseconds since 1970, for the TTL.

    Raises:
        V2Error: the request is invalid.
    """
    try:
        form = read_form(request) if request.query_string or request.method != "GET" else {}
    except FormError as error:
        raise V2Error(INVALID_FORM, str(error)) from None
    path = store_path(request.path)
    if len(path) > _LONG_PATH and _cost_of(path) > V2_PATH_COST_BYTES:
        raise V2Error(INVALID_FIELD, "the key has too many parts")
    parsed = V2Request(request.method, path, form.get("value", ""))
    if len(form) == ("value" in form):  # no other parameter
        return parsed, False
    return parsed, _take_parameters(parsed, form, now_ns)


def _cost_of(path: str) -> int:
    """Return the size of the paths of all directories. Characters beyond ASCII take much longer to store."""
    return path.count("/") * len(path) * (1 if path.isascii() else _NOT_ASCII_FACTOR)


def _take_parameters(parsed: V2Request, form: Form, now_ns: int) -> bool:
    """Copy the form's parameters into the request. Returns ``noValueOnSuccess``."""
    parsed.prev_index = _number(form, "prevIndex", INDEX_NAN)
    parsed.since = _number(form, "waitIndex", INDEX_NAN)
    parsed.recursive = _flag(form, "recursive")
    parsed.sorted = _flag(form, "sorted")
    parsed.wait = _flag(form, "wait")
    parsed.dir = _flag(form, "dir")
    parsed.quorum = _flag(form, "quorum")
    parsed.stream = _flag(form, "stream")
    if parsed.wait and parsed.method != "GET":
        raise V2Error(INVALID_FIELD, '"wait" can only be used with GET requests')
    parsed.prev_value = form.get("prevValue", "")
    if not parsed.prev_value and "prevValue" in form:
        raise V2Error(PREV_VALUE_REQUIRED, '"prevValue" cannot be empty')
    no_value = _flag(form, "noValueOnSuccess")
    has_ttl = bool(form.get("ttl"))
    if has_ttl:
        parsed.expiration = expiration_of(_number(form, "ttl", TTL_NAN), now_ns)
    if "prevExist" in form:
        parsed.prev_exist = _flag(form, "prevExist", "{}")
    if "refresh" in form:
        parsed.refresh = _flag(form, "refresh", "{}")
        if parsed.refresh and parsed.val:
            raise V2Error(REFRESH_VALUE, "A value was provided on a refresh")
        if parsed.refresh and not has_ttl:
            raise V2Error(REFRESH_TTL_REQUIRED, "No TTL value set")
    return no_value


def expiration_of(ttl_seconds: int, now_ns: int) -> int:
    """Return when a TTL ends. As with Go's 64-bit integers, a very large TTL overflows."""
    lasting = _int64(ttl_seconds * _NANOSECONDS)
    return _int64(now_ns + lasting)


def _int64(number: int) -> int:
    return (number + MAX_INT64 + 1) % (MAX_UINT64 + 1) - MAX_INT64 - 1


def _number(form: Form, name: str, code: int) -> int:
    """Parse a parameter like Go's ``ParseUint(s, 10, 64)``. Returns 0 if it is absent."""
    text = form.get(name)
    if text is None:
        return 0
    if text.isascii() and text.isdigit():
        digits = text.lstrip("0")
        if len(digits) <= _LONGEST_NUMBER and (number := int(digits or "0")) <= MAX_UINT64:
            return number
    raise V2Error(code, f'invalid value for "{name}"')


def _flag(form: Form, name: str, quoted: str = '"{}"') -> bool:
    text = form.get(name)
    if text is None:
        return False
    try:
        return parse_bool(text)
    except GoSyntaxError:
        raise V2Error(INVALID_FIELD, f"invalid value for {quoted.format(name)}") from None


def is_refresh(request: HttpRequest) -> bool:
    """Return whether a request only renews the TTL of a key, which is the lease of the v2 API."""
    if request.method != "PUT" or not request.path.startswith(PREFIX) or len(request.body) > 1024:
        return False
    if "refresh" not in request.query_string and b"refresh" not in request.body:
        return False
    try:
        return parse_key_request(request, 0)[0].refresh is True
    except V2Error:
        return False
