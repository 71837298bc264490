"""Parsing requests for ``/v2/keys``, compared with etcd's errors."""

import tracemalloc
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.base import limits
from kvorum.features.v2.key_request import expiration_of, parse_key_request
from kvorum.net.http1 import forms
from kvorum.net.http1.types import HttpRequest
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.paths import store_path
from kvorum.storage.v2.request import V2Request

NOW = 1_700_000_000_000_000_000
FORM = "application/x-www-form-urlencoded"


class NoExchange:
    """An exchange without a client, for requests that are only parsed."""

    def respond(self, request: HttpRequest, response: object) -> None:
        raise AssertionError("not answered")

    def begin(self, request: HttpRequest, response: object) -> None:
        raise AssertionError("not answered")

    def send(self, request: HttpRequest, piece: bytes) -> bool:
        raise AssertionError("not answered")

    def note_unsent(self, request: HttpRequest, size: int) -> None:
        raise AssertionError("not answered")

    def end(self, request: HttpRequest, piece: bytes = b"") -> None:
        raise AssertionError("not answered")

    def take_over(self, request: HttpRequest, protocol: object) -> bool:
        raise AssertionError("not answered")

    async def read_body(self, request: HttpRequest, max_bytes: int) -> bytes:
        raise AssertionError("not streamed")

    def extra_info(self, name: str) -> None:
        return None

    def attached(self, make: object) -> Any:
        raise AssertionError

    def abort(self) -> None:
        raise AssertionError("no connection")


def request_of(
    method: str, query: str = "", body: bytes = b"", kind: str | None = FORM, path: str = "/v2/keys/a"
) -> HttpRequest:
    request = HttpRequest(NoExchange())
    request.method, request.path, request.query_string, request.body = method, path, query, body
    if kind is not None:
        request.headers.append((b"content-type", kind.encode()))
    return request


def parsed(method: str, query: str = "", body: bytes = b"", kind: str | None = FORM) -> V2Request:
    return parse_key_request(request_of(method, query, body, kind), NOW)[0]


def refusal(method: str, query: str = "", body: bytes = b"", kind: str | None = FORM) -> tuple[int, str]:
    with pytest.raises(V2Error) as caught:
        parsed(method, query, body, kind)
    return caught.value.code, caught.value.cause


def test_a_put_takes_its_value_from_the_body() -> None:
    put = parsed("PUT", body=b"value=Hello+world%21")
    assert (put.method, put.path, put.val, put.expiration) == ("PUT", "/1/a", "Hello world!", 0)


def test_every_parameter_is_read() -> None:
    put = parsed(
        "PUT",
        "prevIndex=7&recursive=1&sorted=t&dir=TRUE&quorum=True&stream=T",
        b"prevValue=x&noValueOnSuccess=true&ttl=5&prevExist=true&refresh=false&waitIndex=9",
    )
    assert (put.prev_index, put.since, put.prev_value, put.prev_exist, put.refresh) == (
        7,
        9,
        "x",
        True,
        False,
    )
    assert put.recursive
    assert put.sorted
    assert put.dir
    assert put.quorum
    assert put.stream
    assert put.expiration == NOW + 5_000_000_000


def test_no_value_on_success_is_returned_separately() -> None:
    for query, wanted in (("noValueOnSuccess=true", True), ("noValueOnSuccess=0", False), ("", False)):
        assert parse_key_request(request_of("PUT", query, b"value=x"), NOW)[1] is wanted


def test_the_body_precedes_the_query_and_the_first_value_counts() -> None:
    assert parsed("PUT", "value=query", b"value=body&value=late").val == "body"
    assert parsed("PUT", "value=query&value=late").val == "query"


@pytest.mark.parametrize("method", ["GET", "HEAD", "DELETE"])
def test_the_body_of_other_methods_is_ignored(method: str) -> None:
    assert not parsed(method, body=b"dir=nonsense&value=x").val


@pytest.mark.parametrize("kind", [None, "application/json", "multipart/form-data; boundary=x", "text/plain"])
def test_a_body_of_another_type_is_ignored(kind: str | None) -> None:
    assert not parsed("PUT", body=b"value=x", kind=kind).val


def test_a_type_with_parameters_and_in_capitals_is_a_form() -> None:
    for kind in (
        "Application/X-WWW-Form-URLencoded",
        FORM + "; charset=utf-8",
        FORM + " ;",
        FORM + ';a="b;c"',
    ):
        assert parsed("PUT", body=b"value=x", kind=kind).val == "x", kind


@pytest.mark.parametrize(
    ("query", "code", "cause"),
    [
        ("prevIndex=x", 203, 'invalid value for "prevIndex"'),
        ("prevIndex=", 203, 'invalid value for "prevIndex"'),
        ("prevIndex=-1", 203, 'invalid value for "prevIndex"'),
        ("prevIndex=1_000", 203, 'invalid value for "prevIndex"'),
        ("prevIndex=18446744073709551616", 203, 'invalid value for "prevIndex"'),
        ("waitIndex=1e3", 203, 'invalid value for "waitIndex"'),
        ("recursive=yes", 209, 'invalid value for "recursive"'),
        ("recursive", 209, 'invalid value for "recursive"'),
        ("sorted=2", 209, 'invalid value for "sorted"'),
        ("wait=tRUE", 209, 'invalid value for "wait"'),
        ("dir=%20true", 209, 'invalid value for "dir"'),
        ("quorum=x", 209, 'invalid value for "quorum"'),
        ("stream=x", 209, 'invalid value for "stream"'),
        ("wait=true", 209, '"wait" can only be used with GET requests'),
        ("prevValue=", 201, '"prevValue" cannot be empty'),
        ("noValueOnSuccess=x", 209, 'invalid value for "noValueOnSuccess"'),
        ("ttl=abc", 202, 'invalid value for "ttl"'),
        ("ttl=-1", 202, 'invalid value for "ttl"'),
        ("prevExist=x", 209, "invalid value for prevExist"),
        ("prevExist=", 209, "invalid value for prevExist"),
        ("refresh=x", 209, "invalid value for refresh"),
        ("refresh=true&value=x&ttl=5", 211, "A value was provided on a refresh"),
        ("refresh=true", 212, "No TTL value set"),
        ("refresh=true&ttl=", 212, "No TTL value set"),
        ("a=%zz", 210, 'invalid URL escape "%zz"'),
        ("a=%4", 210, 'invalid URL escape "%4"'),
        ("a=%0a%\n1", 210, 'invalid URL escape "%\\n1"'),
        ("a=%\r1", 210, 'invalid URL escape "%\\r1"'),
        ("a;b", 210, "invalid semicolon separator in query"),
    ],
)
def test_refusals(query: str, code: int, cause: str) -> None:
    assert refusal("PUT", query) == (code, cause)
    if "=" in query:
        assert refusal("POST", body=query.encode()) == (code, cause)


def test_the_first_failed_check_in_etcds_order_determines_the_error() -> None:
    assert refusal("PUT", "refresh=x&ttl=x&prevValue=&wait=x&prevIndex=x") == (
        203,
        'invalid value for "prevIndex"',
    )
    assert refusal("PUT", "refresh=x&ttl=x&prevValue=") == (201, '"prevValue" cannot be empty')
    assert refusal("PUT", "prevIndex=x&a=%") == (210, 'invalid URL escape "%"')


@pytest.mark.parametrize(
    "kind", [FORM.upper(), f"{FORM} ; charset=UTF-8", f"{FORM};", f'{FORM}; a="b', FORM + "; a=b" * 300]
)
def test_a_form_is_read_whatever_the_parameters_of_its_type_are(kind: str) -> None:
    assert refusal("PUT", body=b"ttl=x", kind=kind) == refusal("PUT", "ttl=x")


@pytest.mark.parametrize(
    "kind", [";", "a b", "a/", "a/b c", f"{FORM} charset=utf-8", f"{FORM}, {FORM}", f"{FORM}\xa0"]
)
def test_a_malformed_content_type_is_refused_and_not_taken_for_text(kind: str) -> None:
    assert refusal("PUT", kind=kind) == (210, "mime: invalid media type")
    assert parsed("GET", kind=kind).path == "/1/a"


def test_too_many_pairs_are_refused_before_they_cost_anything() -> None:
    assert refusal("PUT", body=b"a&" * limits.HTTP1_FORM_PAIRS) == (
        210,
        f"more than {limits.HTTP1_FORM_PAIRS} form values",
    )
    assert parsed("PUT", body=b"a&" * (limits.HTTP1_FORM_PAIRS - 2) + b"value=x").val == "x"


@pytest.mark.interpreted
def test_a_broken_escape_is_not_searched_among_all_of_a_long_value(monkeypatch: pytest.MonkeyPatch) -> None:
    pattern, searched = forms._BROKEN_ESCAPE, []

    def search(text: bytes, start: int = 0) -> object:
        searched.append(len(text) - start)
        return pattern.search(text, start)

    monkeypatch.setattr(forms, "_BROKEN_ESCAPE", SimpleNamespace(search=search))
    broken = b"value=" + b"%41" * 200_000 + b"%zz"
    assert refusal("PUT", body=broken) == (210, 'invalid URL escape "%zz"')
    assert 0 < sum(searched) < 100_000


def test_a_form_is_not_decoded_beyond_its_first_error() -> None:
    body = b"dir=%zz&value=" + b"x+" * 500_000
    tracemalloc.start()
    try:
        assert refusal("PUT", body=body) == (210, 'invalid URL escape "%zz"')
        assert tracemalloc.get_traced_memory()[1] < 2 * len(body), "one copy, to split it into pairs"
    finally:
        tracemalloc.stop()


@given(st.binary(max_size=40))
def test_values_survive_percent_encoding(value: bytes) -> None:
    body = b"value=" + b"".join(b"%%%02x" % byte for byte in value)
    assert parsed("PUT", body=body).val.encode("utf-8", "surrogateescape") == value


@given(st.binary(max_size=40))
def test_random_bytes_are_a_form_or_an_error(data: bytes) -> None:
    with suppress(V2Error):
        assert parsed("PUT", data.decode("latin-1").replace("?", ""), data).path == "/1/a"


@pytest.mark.parametrize(
    ("path", "wanted"),
    [
        ("/v2/keys", "/1"),
        ("/v2/keys/", "/1"),
        ("/v2/keys/a/b", "/1/a/b"),
        ("/v2/keys/a/b/", "/1/a/b"),
        ("/v2/keys/_hidden", "/1/_hidden"),
        ("/v2/keys/.hidden", "/1/.hidden"),
        ("/v2/keys/a..b", "/1/a..b"),
        ("/v2/keys/.a\0b/%0%1/c/..", "/1/.a\0b/%0%1"),
    ],
)
def test_paths(path: str, wanted: str) -> None:
    assert store_path(path) == wanted


def test_ttls_overflow_like_in_go() -> None:
    assert expiration_of(0, NOW) == NOW
    assert expiration_of(1 << 63, NOW) == NOW
    assert expiration_of((1 << 64) - 1, NOW) == NOW - 1_000_000_000
    assert expiration_of(10_000_000_000, NOW) < 0


@given(
    st.lists(st.sampled_from([b"%", b"4", b"1", b"=", b"x", b"\n", b"%41", b"%3D"])).map(b"".join),
    st.integers(1, 5),
)
def test_a_value_is_decoded_in_pieces_as_at_once(value: bytes, piece_bytes: int) -> None:
    def outcome() -> str:
        try:
            return parse_key_request(request_of("PUT", "", b"value=" + value), NOW)[0].val
        except V2Error as error:
            return error.to_json().decode()

    at_once = outcome()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvorum.net.http1.forms._PIECE_BYTES", piece_bytes)
        assert outcome() == at_once
