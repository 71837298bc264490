"""The parts of kvorumctl that need no server: parsing, tables, Go's JSON, sizes."""

import json
import threading
import time
from collections.abc import Iterator
from typing import Any, cast

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.base.duration import MILLISECOND, Duration
from kvorum.base.go_json import json_text
from kvorum.base.golang import GoSyntaxError, human_bytes, quote, unquote
from kvorum.base.key_range import prefix_end
from kvorum.errors import DEADLINE_EXCEEDED, UNAVAILABLE
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import CtlError
from kvorum.tools.cli.text_table import render
from kvorum.tools.ctl.client import address_of
from kvorum.tools.ctl.commands.endpoints import member_list
from kvorum.tools.ctl.commands.leases import steady_renewals
from kvorum.tools.ctl.commands.txn import parse_compare, parse_operation
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.line_words import split_words
from kvorum.tools.ctl.response_format import to_plain
from kvorum.tools.ctl.session import Session
from kvorum.tools.ctl.settings import Settings
from kvorum.tools.ctl.streams import StandardStreams
from tests.tools.ctl.conftest import Run

pytestmark = pytest.mark.long


@given(st.binary())
def test_a_prefix_ends_where_its_keys_end(prefix: bytes) -> None:
    end = prefix_end(prefix)
    if end is None:
        assert not prefix.rstrip(b"\xff")
        return
    assert prefix < end
    assert prefix + b"\xff" * 20 < end
    assert not end.startswith(prefix)


class SimulatedStream:
    """A stream with one response. Then it breaks, or the member is silent until the stream is cancelled."""

    def __init__(self, response: Any, *, breaks: bool) -> None:
        self._response = response
        self._breaks = breaks
        self._cancelled = threading.Event()

    def __iter__(self) -> Iterator[Any]:
        yield self._response
        if self._breaks:
            raise CallError(UNAVAILABLE, "")
        self._cancelled.wait(30)

    def send(self, _: Any, **__: Any) -> None:
        """Take a request."""

    def cancel(self) -> None:
        """End the stream."""
        self._cancelled.set()


class SimulatedClient:
    """The client of a session, which is also the session.

    ``breaks_after`` streams break after their response, and then no endpoint connects any more.
    """

    def __init__(self, response: Any, breaks_after: int = 0) -> None:
        self._stream = SimulatedStream(response, breaks=breaks_after > 0)
        self._connects = [True] * breaks_after + [not breaks_after]
        self.client = self

    def stream(self, *_: object, **__: object) -> SimulatedStream:
        """Open the stream, or fail like a client that finds no endpoint in time."""
        if not (self._connects.pop(0) if len(self._connects) > 1 else self._connects[0]):
            raise CallError(DEADLINE_EXCEEDED, "")
        return self._stream


def test_a_lease_is_renewed_until_it_must_have_expired() -> None:
    """The member answers twice, each time on a new stream that then breaks."""
    simulated = SimulatedClient(pb.LeaseKeepAliveResponse(ID=7, TTL=1), breaks_after=2)
    began = time.monotonic()
    assert len([*steady_renewals(cast(Session, simulated), 7)]) == 2
    assert time.monotonic() - began > 0.9
    with pytest.raises(CtlError, match="context deadline exceeded"):
        next(steady_renewals(cast(Session, simulated), 7))


@given(st.text(st.characters(codec="utf-8")))
def test_quoted_text_reads_back(text: str) -> None:
    assert unquote(quote(text)) == (text, len(quote(text)))


@given(st.binary())
def test_quoted_bytes_read_back(data: bytes) -> None:
    text, _ = unquote(quote(data) + " rest")
    assert text.encode("utf-8", "surrogateescape") == data


@pytest.mark.parametrize(
    "text", ["", "a", '"a', '"\\', '"\\x4', '"\\xzz"', '"\\400"', '"\\U00110000"', "`a", '"\n"']
)
def test_broken_literals(text: str) -> None:
    with pytest.raises(GoSyntaxError):
        unquote(text)


def test_octal_and_raw_literals() -> None:
    assert unquote('"\\101\\u00e9"x') == ("Aé", 12)
    assert unquote("`a\\n`") == ("a\\n", 5)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("put a b", ["put", "a", "b"]),
        ('put "a b" \'c "d\'', ["put", "a b", 'c "d']),
        ('put "\\x41\\t"', ["put", "A\t"]),
        ('put ""', ["put", ""]),
        ("get a --prefix", ["get", "a", "--prefix"]),
    ],
)
def test_words(line: str, words: list[str]) -> None:
    assert split_words(line) == words


def test_compares() -> None:
    assert parse_compare('lease("a") != "1f"') == pb.Compare(
        key=b"a", target=pb.Compare.LEASE, result=pb.Compare.NOT_EQUAL, lease=0x1F
    )
    assert parse_compare('value("\\xff") = ""') == pb.Compare(
        key=b"\xff", target=pb.Compare.VALUE, result=pb.Compare.EQUAL, value=b""
    )
    with pytest.raises(CtlError, match="unknown operator") as caught:
        parse_compare('mod("a") >= "1"')
    assert caught.value.code == 3


def test_operations() -> None:
    assert parse_operation("del a --prefix --prev-kv") == pb.RequestOp(
        request_delete_range=pb.DeleteRangeRequest(key=b"a", range_end=b"b", prev_kv=True)
    )


@pytest.mark.parametrize(
    ("size", "text"),
    [
        (0, "0 B"),
        (9, "9 B"),
        (10, "10 B"),
        (999, "999 B"),
        (1000, "1.0 kB"),
        (20480, "20 kB"),
        (99_999, "100 kB"),
        (1_550_000, "1.6 MB"),
        (2 << 30, "2.1 GB"),
    ],
)
def test_sizes(size: int, text: str) -> None:
    assert human_bytes(size) == text


def test_a_table() -> None:
    assert render(["a", "raft_term"], [["1", "☃ 雪"], ["22", ""]]).splitlines() == [
        "┌────┬───────────┐",
        "│ A  │ RAFT TERM │",
        "├────┼───────────┤",
        "│  1 │      ☃ 雪 │",
        "│ 22 │           │",
        "└────┴───────────┘",
    ]
    assert render(["a"], []) == "┌───┐\n│ A │\n└───┘\n"


def test_go_json() -> None:
    response = pb.TxnResponse(
        succeeded=True,
        responses=[
            pb.ResponseOp(response_put=pb.PutResponse(prev_kv=mvccpb.KeyValue(key=b"\xff", lease=1 << 62))),
            pb.ResponseOp(response_range=pb.RangeResponse()),
        ],
    )
    assert json_text(to_plain(response)) == (
        '{"succeeded":true,"responses":[{"Response":{"response_put":{"prev_kv":{"key":"/w==",'
        '"lease":4611686018427387904}}}},{"Response":{"response_range":{}}}]}'
    )
    assert json_text("<&>\u2028é") == '"\\u003c\\u0026\\u003e\\u2028é"'
    assert json.loads(json_text("<&>\u2028é")) == "<&>\u2028é"


@pytest.mark.parametrize(
    ("endpoint", "parts"),
    [
        ("a:1", ("", "a:1")),
        ("https://a:1", ("https", "a:1")),
        ("unix:/run/x", ("unix", "/run/x")),
        ("unix:///run/x", ("unix", "/run/x")),
    ],
)
def test_addresses(endpoint: str, parts: tuple[str, str]) -> None:
    assert address_of(endpoint) == parts


def test_errors_read_like_etcds() -> None:
    assert CallError(3, "etcdserver: key is not provided").message == "etcdserver: key is not provided"
    assert CallError(14, "gone").message == "rpc error: code = Unavailable desc = gone"
    assert CallError(4, "late").message == "context deadline exceeded"


def test_nothing_reachable() -> None:
    endpoints = ("no.such.host.invalid:1", "bad", "unix:/no/such")
    settings = Settings(endpoints=endpoints, command_timeout=Duration(300 * MILLISECOND))
    session = Session(settings, StandardStreams())
    with pytest.raises(CallError, match="context deadline exceeded"):
        member_list(session)
    session.close()


@pytest.mark.parametrize(
    "words", [[], ["--help"], ["help"], ["get", "--help"], ["-h"], ["endpoint"], ["help", "put"]]
)
def test_help(words: list[str], kvorumctl: Run) -> None:
    done = kvorumctl(*words)
    assert done.status == 0
    assert done.stdout.startswith(b"Usage: kvorumctl")


def test_debug_prints_the_flags(kvorumctl: Run) -> None:
    done = kvorumctl("version", "--debug", "--endpoints", "x:1")
    assert "ETCDCTL_ENDPOINTS=('x:1',)" in done.error
