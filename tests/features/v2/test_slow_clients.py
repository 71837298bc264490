"""Expensive requests and slow clients of the v2 API neither block other clients nor fill the memory."""

import asyncio
import json
import re
import socket
import sys
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack
from types import MethodType
from typing import Final, cast
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from kvorum.api.v2_auth.go_json import first_value
from kvorum.base import limits
from kvorum.base.go_json import json_string
from kvorum.net.http1.connection import HttpConnection
from tests.net.http1.serving import read_until
from tests.support.counting.turns import MB, watched_turns
from tests.support.inside import Inside, running_inside
from tests.support.lanes import one_step_a_turn
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

HOST: Final = b" HTTP/1.1\r\nHost: 127.0.0.1\r\n"
WAIT: Final = b"GET /v2/keys/awaited?wait=true" + HOST


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("slow-clients")) as inside:
        yield inside


def asked(inside: Inside, request: bytes) -> socket.socket:
    """Send a request, and read only the beginning of the answer."""
    host, _, port = inside.endpoint.partition(":")
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    client.settimeout(30)
    client.connect((host, int(port)))
    client.sendall(request)
    assert client.recv(12) == b"HTTP/1.1 200"
    return client


def put(inside: Inside, key: str, value: bytes) -> bytes:
    with urlopen(Request(f"http://{inside.endpoint}/v2/keys/{key}", value, method="PUT"), timeout=30) as done:
        answer: bytes = done.read()
        return answer


def test_a_listing_with_a_quorum_runs_in_steps_also_with_wait(inside: Inside) -> None:
    store = inside.node.v2.store
    inside.call(lambda: [store.set(f"/1/_wide/{number}", False, "x", 0) for number in range(5000)])
    with urlopen(f"http://{inside.endpoint}/v2/keys/_wide?quorum=true&wait=true", timeout=30) as answer:
        assert answer.headers["Transfer-Encoding"] == "chunked"
        assert len(json.load(answer)["node"]["nodes"]) == 5000


@pytest.mark.interpreted
def test_events_with_long_keys_are_written_in_several_turns(inside: Inside) -> None:
    store = inside.node.v2.store
    keys = [f"/1/_long/{number}\b" + "\udcff" * 40_000 for number in range(30)]
    first = inside.call(lambda: [store.set(key, False, "x", 0) for key in keys])[0].index
    url = f"http://{inside.endpoint}/v2/keys/_long?wait=true&recursive=true&stream=true&waitIndex={first}"
    with watched_turns(inside) as turns, urlopen(url, timeout=30) as answer:
        assert all(answer.readline() for _ in keys)
    turns.check(size=10 * MB)


def test_each_event_is_one_chunk(inside: Inside) -> None:
    """Some clients parse chunk by chunk. Two clients share the measuring of a long event."""
    values = ["short", "é\n" * 100_000, "x" * 70_000, "short"]
    store = inside.node.v2.store
    first = inside.call(lambda: [store.set("/1/chunks", False, value, 0) for value in values])[0].index
    request = b"GET /v2/keys/chunks?wait=true&stream=%b&waitIndex=%d" + HOST + b"\r\n"
    with ExitStack() as stack:
        waits = [(b"true", first, values), (b"true", first, values), (b"false", first + 1, values[1:2])]
        clients = [stack.enter_context(asked(inside, request % wait[:2])) for wait in waits]
        for client, (_, _, expected) in zip(clients, waits, strict=True):
            answer = stack.enter_context(client.makefile("rb"))
            while answer.readline() != b"\r\n":
                pass
            for value in expected:
                chunk = answer.read(int(answer.readline(), 16))
                assert (json.loads(chunk)["node"]["value"], answer.readline()) == (value, b"\r\n")
        assert answer.readline() == b"0\r\n"


def test_unread_listings_have_a_common_limit(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    """The connections that hold most are closed."""
    store = inside.node.v2.store
    inside.call(lambda: [store.set(f"/1/large/{number}", False, "x" * 1_000_000, 0) for number in range(20)])
    http = inside.member._ports.http
    monkeypatch.setattr(http.unsent, "limit", 35_000_000)
    with ExitStack() as stack:
        for _ in range(4):
            stack.enter_context(asked(inside, b"GET /v2/keys/large" + HOST + b"\r\n"))
        wait_until(lambda: inside.call(lambda: len(http.connections)) < 4, "the end of some")
        assert 5_000_000 < inside.call(lambda: http.unsent.used) < 35_000_000
    wait_until(lambda: not inside.call(lambda: http.unsent.used), "the end of the others")


@pytest.mark.parametrize("query", ["", "?wait=true&waitIndex="])
def test_an_unread_long_value_counts_as_unsent(inside: Inside, query: str) -> None:
    event = json.loads(put(inside, "unread", b"value=" + bytes(1_000_000)))
    unsent, index = inside.member._ports.http.unsent, b"%d" % event["node"]["modifiedIndex"]
    with asked(
        inside, b"GET /v2/keys/unread" + query.encode() + (index if query else b"") + HOST + b"\r\n"
    ) as client:
        wait_until(lambda: inside.call(lambda: unsent.used) > 1_000_000, "an answer that is not read")
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        assert read_until(client, b"\r\n0\r\n\r\n").count(b"\\u0000") > 999_000
        wait_until(lambda: not inside.call(lambda: unsent.used), "the end of the answer")


def test_events_that_a_slow_stream_has_not_got_count_as_unsent(inside: Inside) -> None:
    """Each stream keeps up to 2000 events, which may be in no other place."""
    unsent = inside.member._ports.http.unsent
    with asked(inside, b"GET /v2/keys/unread?wait=true&stream=true" + HOST + b"\r\n"):
        for _ in range(10):
            put(inside, "unread", b"value=" + bytes(1_000_000))
        wait_until(lambda: inside.call(lambda: unsent.used) > 15_000_000, "the size of all events")
    wait_until(lambda: not inside.call(lambda: unsent.used), "the end of the stream")


def test_a_slow_stream_frees_its_events_when_its_client_disconnects(inside: Inside) -> None:
    """A reference cycle kept them, and the collector looks at old objects rarely."""
    http = inside.member._ports.http

    def stalled_polls() -> list[object]:
        requests = [one.current for one in http.connections if isinstance(one, HttpConnection)]
        return [cast("MethodType", one.on_writable).__self__ for one in requests if one and one.on_writable]

    with asked(inside, b"GET /v2/keys/unread?wait=true&stream=true" + HOST + b"\r\n"):
        for _ in range(10):
            put(inside, "unread", b"value=" + bytes(1_000_000))
        wait_until(lambda: inside.call(lambda: http.unsent.used) > 15_000_000, "the size of all events")
        (poll,) = inside.call(stalled_polls)
    wait_until(lambda: sys.getrefcount(poll) <= 2, "the end of all references but this test's")


def test_long_keys_of_unsent_events_count_with_their_memory(inside: Inside) -> None:
    """One character outside ASCII can make all others of a text take four bytes."""
    unsent = inside.member._ports.http.unsent
    with asked(inside, b"GET /v2/keys/wide?wait=true&stream=true&recursive=true" + HOST + b"\r\n"):
        for _ in range(100):
            put(inside, "wide/%F0%9F%98%80" + "k" * 60_000, b"value=v")
        wait_until(lambda: inside.call(lambda: unsent.used) > 15_000_000, "the size of all events")
    wait_until(lambda: not inside.call(lambda: unsent.used), "the end of the stream")


def test_a_long_poll_keeps_no_request_body(inside: Inside) -> None:
    body = bytes(1_000_000)
    with asked(inside, WAIT + b"Content-Length: %d\r\n\r\n" % len(body) + body):
        for connection in inside.call(lambda: list(inside.member._ports.http.connections)):
            assert isinstance(connection, HttpConnection)
            assert connection.current is None or not connection.current.body


def test_an_event_for_many_long_polls_is_written_in_several_turns(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    one_step_a_turn(monkeypatch, "events")
    with ExitStack() as stack:
        clients = [stack.enter_context(asked(inside, WAIT + b"\r\n")) for _ in range(7)]
        put(inside, "awaited", b"value=1")
        for client in clients:
            assert b'"value":"1"' in read_until(client, b"\r\n0\r\n\r\n")


def test_many_events_of_one_turn_reach_all_streams_in_order(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Thousands of keys can expire together."""
    one_step_a_turn(monkeypatch, "events")
    store, request = inside.node.v2.store, b"GET /v2/keys/many?wait=true&stream=true&recursive=true" + HOST
    with ExitStack() as stack:
        clients = [stack.enter_context(asked(inside, request + b"\r\n")) for _ in range(3)]
        inside.call(lambda: [store.set(f"/1/many/{number}", False, "", 0) for number in range(100)])
        for client in clients:
            events = read_until(client, b'"createdIndex":%d}}\n\r\n' % store.index)
            keys = re.findall(rb'"key":"/many/(\d+)"', events)
            assert keys == [b"%d" % number for number in range(100)]


@pytest.mark.interpreted
def test_listing_long_keys_alternates_with_others(inside: Inside) -> None:
    store, directory = inside.node.v2.store, "d" * 100_000
    inside.call(lambda: [store.set(f"/1/{directory}/{n * 7 % 150}", False, "", 0) for n in range(150)])
    url = f"http://{inside.endpoint}/v2/keys/{directory}?sorted=true"
    with watched_turns(inside) as turns, urlopen(url, timeout=30) as answer:
        assert len(answer.read()) > 15_000_000
    turns.check()


@pytest.mark.interpreted
def test_a_large_json_document_is_written_in_large_pieces(inside: Inside) -> None:
    document = b'{"name":"value"},' * (limits.MAX_REQUEST_BYTES // 18)
    with watched_turns(inside) as turns:
        for _ in range(2):  # the second answer has the previous value as well
            answer = put(inside, "document", b"value=" + document)
    assert answer.count(b'{\\"name\\":\\"value\\"},') == 2 * document.count(b"{")
    turns.check(size=24 * MB)  # a dozen copies of the form


@pytest.mark.interpreted
def test_the_longest_form_is_decoded_in_large_pieces(inside: Inside) -> None:
    """Each byte of the value is escaped. One turn makes several copies, but no call for each escape."""
    value = bytes(range(256)) * (1_400_000 // 256)
    with watched_turns(inside) as turns:
        answer = put(inside, "escaped", f"value=%{value.hex('%')}".encode())
    assert json_string(value.decode("utf-8", "surrogateescape")).encode() in answer
    turns.check(size=45 * MB)


@pytest.mark.interpreted
def test_large_binary_values_alternate_with_others(inside: Inside) -> None:
    value = bytes(range(256)) * (1_400_000 // 256)
    escaped = re.sub(rb"[%&+;]", lambda found: b"%%%02x" % found[0][0], value)
    shown = f'"value":{json_string(value.decode("utf-8", "surrogateescape"))}'.encode()
    url = f"http://{inside.endpoint}/v2/keys/"
    answers = {}
    with watched_turns(inside) as turns:
        for name in ("set", "set again"):
            answers[name] = put(inside, "binary", b"value=" + escaped)
        index = int(re.findall(rb'"modifiedIndex":(\d+)', answers["set again"])[0])
        for query in ("binary", f"binary?wait=true&waitIndex={index}", "?recursive=true"):
            with urlopen(url + query, timeout=30) as answer:
                answers[query] = answer.read()
        with pytest.raises(HTTPError) as refusal:
            put(inside, "binary?prevValue=other", b"value=")
        with refusal.value as answer:
            assert shown[len('"value":"') : -1] in answer.read()
    node = b'{"key":"/binary",%b,"modifiedIndex":%d,"createdIndex":%d}'
    old, new = (node % (shown, number, number) for number in (index - 1, index))
    assert answers["set"] == b'{"action":"set","node":%b}\n' % old
    for name in ("set again", f"binary?wait=true&waitIndex={index}"):
        assert answers[name] == b'{"action":"set","node":%b,"prevNode":%b}\n' % (new, old)
    assert answers["binary"] == b'{"action":"get","node":%b}\n' % new
    assert new in answers["?recursive=true"]
    turns.check(size=28 * MB)  # most of it for decoding a form


@pytest.mark.interpreted
def test_many_clients_that_continue_to_read_a_long_value_take_turns(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.base.go_json._JSON_PIECE", 1 << 18)
    monkeypatch.setattr("kvorum.base.limits.V2_HISTORY_CHARACTERS", 1 << 25)
    store, paths = inside.node.v2.store, [f"long/{number}" for number in range(10)]
    inside.call(lambda: [store.set(f"/1/{path}", False, path + "\udcff" * 600_000, 0) for path in paths])
    query = f"?wait=true&waitIndex={store.index - len(paths) + 1}"
    with ExitStack() as stack:
        clients = [stack.enter_context(asked(inside, b"GET /version" + HOST + b"\r\n")) for _ in paths]
        waiting = [each for each in inside.member._ports.http.connections if isinstance(each, HttpConnection)]
        for each in waiting:
            each.extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        for client, path in zip(clients, paths, strict=True):
            client.sendall(f"GET /v2/keys/{path}{query}".encode() + HOST + b"\r\n")
        wait_until(lambda: all(each._output.is_paused for each in waiting), "full buffers")

        def resume() -> None:
            for each in waiting:
                each.resume_writing()

        with watched_turns(inside) as turns:
            inside.call(resume)
            wait_until(lambda: not any(each.current for each in waiting), "the rest of the answers")
    turns.check(size=12 * MB)


def test_a_long_listing_is_refused_if_its_user_loses_the_permission(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.storage.v2.listing.STEP_NODES", 1)  # so that it takes many turns
    store = inside.node.v2.store

    def allow_guests(pattern: str) -> None:
        role = {"role": "guest", "permissions": {"kv": {"read": [pattern], "write": []}}}
        store.set("/2/roles/guest", False, json.dumps(role), 0)

    def prepare() -> None:
        for number in range(2000):
            store.set(f"/1/secret/{number}", False, "", 0)
        allow_guests("/secret*")
        store.set("/2/enabled", False, "true", 0)

    async def revoke_during_listing(client: socket.socket) -> None:
        client.sendall(b"GET /v2/keys/secret" + HOST + b"\r\n")
        while not store.listings:  # noqa: ASYNC110  # it may end within a few milliseconds
            await asyncio.sleep(0)
        allow_guests("/public*")

    inside.call(prepare)
    host, _, port = inside.endpoint.partition(":")
    try:
        with socket.create_connection((host, int(port)), 30) as client:
            inside.run(revoke_during_listing(client))
            assert client.recv(12) == b"HTTP/1.1 401"
    finally:
        inside.call(lambda: store.set("/2/enabled", False, "false", 0))


def test_long_polls_have_a_bound_for_long_keys(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inside.node.memory.long_keys, "limit", 150_000)
    poll = b"GET /v2/keys/" + b"a" * 100_000 + b"?wait=true" + HOST + b"\r\n"
    for _ in range(2):  # the end of a poll makes room for another one
        with asked(inside, poll), pytest.raises(HTTPError, match="500") as refused:
            urlopen(f"http://{inside.endpoint}/v2/keys/{'a' * 100_000}?wait=true", timeout=30)
        refused.value.close()
        wait_until(lambda: not inside.node.memory.long_keys.used, "the end of the poll")


def test_a_long_poll_does_not_keep_its_query(inside: Inside) -> None:
    polls = [b"GET /v2/keys/a?wait=true&x=" + b"a" * 100_000 + HOST + b"\r\n"] * 20
    tracemalloc.start()
    try:
        with ExitStack() as stack:
            for poll in polls:
                stack.enter_context(asked(inside, poll))
            assert tracemalloc.get_traced_memory()[0] < 1_000_000
    finally:
        tracemalloc.stop()


def burst(inside: Inside, request: bytes, count: int) -> set[bytes]:
    """Send a request on many connections, so that all end in the same turn. Returns the statuses."""
    host, _, port = inside.endpoint.partition(":")
    with ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection((host, int(port)), 60)) for _ in range(count)]
        for client in clients:
            client.sendall(request[:-1])
        with watched_turns(inside) as turns:
            inside.call(lambda: [client.send(request[-1:]) for client in clients])
            statuses = {client.recv(12)[-3:] for client in clients}
    turns.check(calls=40_000)
    return statuses


def with_json(line: bytes, body: bytes) -> bytes:
    return line + HOST + b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(body) + body


@pytest.mark.interpreted
def test_requests_that_waited_for_the_leader_continue_in_several_turns(inside: Inside) -> None:
    store = inside.node.v2.store
    inside.call(lambda: [store.set(f"/1/_some/{number}", False, "x", 0) for number in range(490)])
    assert burst(inside, b"GET /v2/keys/_some?quorum=true" + HOST + b"\r\n", 30) == {b"200"}


@pytest.mark.interpreted
def test_many_changes_of_members_are_parsed_in_several_turns(inside: Inside) -> None:
    request = with_json(b"POST /v2/members", b'{"x":[' + b"1," * 1000 + b"1]}")
    assert burst(inside, request, 30) == {b"400"}


def test_a_body_with_very_many_names_is_not_parsed() -> None:
    """Checking 87,000 names, which fit into a request, would take 50 ms."""
    assert len(first_value(b"[" + b'"",' * 6_000 + b'""]')) == 6_001
    with pytest.raises(ValueError, match="too large"):
        first_value(b"[" + b'"",' * 87_000 + b'""]')
