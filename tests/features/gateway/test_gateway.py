"""The gateway of a running member, compared with etcd's."""

import base64
import http.client
import json
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from socket import create_connection
from typing import Any, Final

import pytest

from kvorum.base import limits
from kvorum.features.gateway.loopback import GATEWAY_IDLE_LOOPBACKS
from tests.state.auth.users import http_call
from tests.support.client import Client, op_put
from tests.support.counting.turns import MB, watched_turns
from tests.support.inside import WAIT_SECONDS, running_inside
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

Answer = tuple[int, Any]


def b64(text: bytes) -> str:
    return base64.b64encode(text).decode()


@contextmanager
def asked(endpoint: str, path: str, body: object, **headers: str) -> Iterator[http.client.HTTPResponse]:
    """POST a request, and yield the response while its connection is open."""
    connection = http.client.HTTPConnection(endpoint, timeout=WAIT_SECONDS)
    try:
        text = body if isinstance(body, str) else json.dumps(body)
        connection.request(
            "POST", path, text, {name.replace("_", "-"): value for name, value in headers.items()}
        )
        yield connection.getresponse()
    finally:
        connection.close()


def ask(endpoint: str, path: str, body: object, **headers: str) -> Answer:
    with asked(endpoint, path, body, **headers) as response:
        return response.status, json.loads(response.read())


def comparable(value: Any) -> Any:
    """Remove what differs between two clusters, and the fields of errors for older clients."""
    if isinstance(value, list):
        return [comparable(item) for item in value]
    if not isinstance(value, dict):
        return value
    ignored = {"cluster_id", "member_id", "raft_term", "details", "memberID", "leader", "ID"}
    ignored |= {"error"} if "code" in value else set()
    found = {name: comparable(item) for name, item in value.items() if name not in ignored}
    if "TTL" in found:
        found["TTL"] = int(found["TTL"]) // 10  # some seconds may have passed
    return found


PUT: Final = {"key": b64(b"a/1"), "value": b64(b"one")}
CONVERSATION: Final[list[tuple[str, object]]] = [
    ("/v3/kv/put", PUT),
    ("/v3beta/kv/put", {**PUT, "value": b64(b"two"), "prev_kv": True}),
    ("/v3/kv/range", {"key": b64(b"a"), "range_end": b64(b"b"), "sort_order": "DESCEND"}),
    ("/v3/kv/range", {"key": b64(b"none")}),
    ("/v3/kv/range", {}),
    ("/v3/kv/range", ""),
    ("/v3/kv/range", {"key": b64(b"a"), "revision": "99"}),
    (
        "/v3/kv/txn",
        {
            "compare": [{"key": b64(b"a/1"), "target": "VERSION", "result": "EQUAL", "version": "2"}],
            "success": [{"requestPut": PUT}, {"requestRange": {"key": b64(b"a/1")}}],
            "failure": [{"requestDeleteRange": {"key": b64(b"a/1")}}],
        },
    ),
    ("/v3/kv/txn", {"success": [{"request_put": PUT}, {"request_put": PUT}]}),
    ("/v3/kv/deleterange", {"key": b64(b"a/1"), "prev_kv": True}),
    ("/v3/kv/compaction", {"revision": 3}),
    ("/v3/kv/compaction", {"revision": 3}),
    ("/v3/lease/grant", {"ID": 7, "TTL": 100}),
    ("/v3/lease/grant", {"ID": 7, "TTL": 100}),
    ("/v3/kv/lease/timetolive", {"ID": "7", "keys": True}),
    ("/v3/lease/leases", {}),
    ("/v3/kv/lease/revoke", {"ID": 7}),
    ("/v3/lease/revoke", {"ID": 7}),
    ("/v3/cluster/member/remove", {"ID": 5}),
    ("/v3/maintenance/alarm", {"action": "GET"}),
    ("/v3/lock/lock", {"name": b64(b"lock"), "lease": "99"}),
    ("/v3/election/leader", {"name": b64(b"election")}),
    ("/v3/auth/role/add", {"name": "reader"}),
    (
        "/v3/auth/role/grant",
        {"name": "reader", "perm": {"permType": "READ", "key": b64(b"a"), "range_end": b64(b"b")}},
    ),
    ("/v3/auth/role/get", {"role": "reader"}),
    ("/v3/auth/user/add", {"name": "root", "password": "secret"}),
    ("/v3/auth/user/grant", {"user": "root", "role": "root"}),
    ("/v3/auth/user/list", {}),
    ("/v3/auth/enable", {}),
    ("/v3/kv/put", PUT),
    ("/v3/auth/authenticate", {"name": "root", "password": "wrong"}),
]


def test_a_conversation_has_the_same_answers_as_with_etcd(members: list[Member]) -> None:
    for path, body in CONVERSATION:
        expected, found = (ask(member.endpoint, path, body) for member in members)
        assert comparable(found[1]) == comparable(expected[1]), path
        assert found[0] == expected[0], path
    for member in members:
        status, answer = ask(member.endpoint, "/v3/auth/authenticate", {"name": "root", "password": "secret"})
        assert status == 200
        for headers in ({"Authorization": answer["token"]}, {"Grpc_Metadata_Token": answer["token"]}):
            assert ask(member.endpoint, "/v3/kv/put", PUT, **headers)[0] == 200
        assert ask(member.endpoint, "/v3/auth/disable", {}, Authorization=answer["token"])[0] == 200


def test_streams_are_lines_of_results(members: list[Member]) -> None:
    for member in members:
        with Client(member.endpoint) as client:
            revision = client.put(b"watched", b"1").header.revision
            created = {"create_request": {"key": b64(b"watched"), "start_revision": revision}}
            with asked(member.endpoint, "/v3/watch", created) as watch:
                assert json.loads(watch.readline())["result"]["created"]
                assert json.loads(watch.readline())["result"]["events"][0]["kv"]["value"] == b64(b"1")
                client.put(b"watched", b"2")
                assert json.loads(watch.readline())["result"]["events"][0]["kv"]["value"] == b64(b"2")
            client.grant(60, 8)
            with asked(member.endpoint, "/v3/lease/keepalive", {"ID": 8}) as renewal:
                (line,) = renewal.read().splitlines()
                assert json.loads(line)["result"]["TTL"] == "60"
            client.revoke(8)
            with asked(member.endpoint, "/v3/maintenance/snapshot", {}) as snapshot:
                lines = [json.loads(line)["result"] for line in snapshot.read().splitlines()]
            assert sum(len(base64.b64decode(line.get("blob", ""))) for line in lines) > 10_000


def test_a_lost_client_no_longer_waits_for_a_lock(members: list[Member]) -> None:
    for member in members:
        with Client(member.endpoint) as client:
            client.grant(60, 10)
            first = ask(member.endpoint, "/v3/lock/lock", {"name": b64(b"busy"), "lease": 10})[1]["key"]
            for method, name in (("lock/lock", b"busy"), ("election/campaign", b"busy")):
                body = json.dumps({"name": b64(name)}).encode()
                host, _, port = member.endpoint.partition(":")
                with create_connection((host, int(port))) as waiting:
                    head = b"POST /v3/%b HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"
                    waiting.sendall(head % (method.encode(), len(body)) + body)
                    wait_until(lambda: client.range(b"busy/", b"busy0").count == 2, "a second client")
                wait_until(lambda: client.range(b"busy/", b"busy0").count == 1, f"the end of {method}")
            assert ask(member.endpoint, "/v3/lock/unlock", {"key": first})[0] == 200
            client.revoke(10)


def test_errors_of_a_stream(members: list[Member]) -> None:
    """Before the first answer an error is the whole response, after it the last line."""
    endpoint = members[1].endpoint
    assert ask(endpoint, "/v3/lease/keepalive", "{x}")[0] == 400
    with Client(endpoint) as client:
        client.grant(60, 9)
    connection = http.client.HTTPConnection(endpoint, timeout=WAIT_SECONDS)
    connection.putrequest("POST", "/v3/lease/keepalive")
    connection.putheader("Transfer-Encoding", "chunked")
    connection.endheaders(b'8\r\n{"ID":9}\r\n')
    socket = connection.sock  # the connection forgets it, because the response has no end yet
    with connection.getresponse() as renewal:
        assert json.loads(renewal.readline())["result"]["ID"] == "9"
        socket.sendall(b"3\r\n{x}\r\n")
        assert json.loads(renewal.readline())["error"]["code"] == 3
        assert not renewal.read()
    connection.close()


def test_what_no_route_serves(members: list[Member]) -> None:
    for method, path in (
        ("POST", "/nothing"),
        ("GET", "/kv/range"),
        ("PUT", "/kv/put"),
        ("DELETE", "/watch"),
    ):
        expected, found = (http_call(method, f"{member.url}/v3{path}", None, {}) for member in members)
        assert found[0] == expected[0] >= 400
        assert comparable(json.loads(found[1])) == json.loads(expected[1])


def test_headers_that_http2_limits(members: list[Member]) -> None:
    """Large ones take several frames. Those that describe a connection are no metadata."""
    for headers, status in (
        ({"Grpc_Metadata_Long": "a" * 40_000}, 200),
        ({"Grpc_Metadata_Connection": "close"}, 500),
        ({"Grpc_Metadata_Content_Length": "1"}, 200),
        ({"Grpc_Metadata_Transfer_Encoding": "chunked"}, 200),
    ):
        expected, found = (
            ask(one.endpoint, "/v3/kv/range", {"key": b64(b"a")}, **headers) for one in members
        )
        assert found[0] == expected[0] == status
        assert found[1].get("message") == expected[1].get("message")
    assert ask(members[1].endpoint, "/v3/kv/range", {}, Grpc_Metadata_Long="a" * 70_000)[0] == 429


@pytest.mark.parametrize("size", [100, 5000, 50_000])
def test_a_put_of_any_size(members: list[Member], size: int) -> None:
    """The size decides whether a call keeps its request for the log."""
    for member in members:
        assert ask(member.endpoint, "/v3/kv/put", {"key": b64(b"sized"), "value": b64(bytes(size))})[0] == 200


def test_a_call_ends_at_its_deadline(members: list[Member]) -> None:
    for member in members:
        with Client(member.endpoint) as client:
            client.grant(60, 11)
            assert ask(member.endpoint, "/v3/lock/lock", {"name": b64(b"late"), "lease": 11})[0] == 200
            waiting = {"name": b64(b"late")}
            status, answer = ask(member.endpoint, "/v3/lock/lock", waiting, Grpc_Timeout="200m")
            # In etcd, the lock may notice the deadline before the gateway does.
            assert status == 504 or (status == 500 and member.program.name != "kvorum")
            assert answer["message"] == "context deadline exceeded"
            assert ask(member.endpoint, "/v3/kv/range", {"key": b64(b"a")}, Grpc_Timeout="9H")[0] == 200
            client.revoke(11)


@pytest.mark.parametrize(
    ("timeout", "status"),
    [
        ("x", 400), ("5", 400), ("5x", 400), ("5 S", 400), ("1_0S", 400), ("9" * 20 + "S", 400),
        ("", 200), ("5S \t", 200), ("+5S", 200), ("0S", 200), ("100000000S", 200), ("10000000000n", 200),
        ("-5S", 504), ("1n", 504),
    ],
)  # fmt: skip
def test_timeouts_that_grpc_does_not_allow(members: list[Member], timeout: str, status: int) -> None:
    expected, found = (
        ask(member.endpoint, "/v3/kv/range", {"key": b64(b"none")}, Grpc_Timeout=timeout)
        for member in members
    )
    assert found[0] == expected[0] == status
    assert found[1].get("message") == expected[1].get("message")
    if status == 400:
        assert ask(members[1].endpoint, "/v3/watch", {}, Grpc_Timeout=timeout)[0] == 400


def test_a_request_above_the_limit_is_refused_as_over_grpc(members: list[Member]) -> None:
    value = b64(bytes(limits.MAX_REQUEST_BYTES + limits.GRPC_OVERHEAD_BYTES))
    answers = [ask(member.endpoint, "/v3/kv/put", {**PUT, "value": value}) for member in members]
    assert answers[0][0] == answers[1][0] == 429
    assert answers[0][1]["message"] == answers[1][1]["message"]


def test_an_answer_that_is_nested_too_deeply(members: list[Member]) -> None:
    """The answer has one level more than its request."""
    request: dict[str, Any] = {}
    for _ in range(50):
        request = {"success": [{"request_txn": request}]}
    status, answer = ask(members[1].endpoint, "/v3/kv/txn", request)
    assert (status, answer["code"]) == (500, 13)
    assert answer["message"].startswith("grpc: failed to unmarshal the received message")


def renew(connection: http.client.HTTPConnection, body: str = '{"ID":8}') -> str | None:
    """Return the TTL of a renewed lease, or None after an error."""
    connection.request("POST", "/v3/lease/keepalive", body)
    ttl: str | None = json.load(connection.getresponse()).get("result", {}).get("TTL")
    return ttl


def test_only_the_streams_of_one_client_share_a_loopback_connection(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside, ExitStack() as stack:
        grpc = inside.member._ports.grpc
        assert ask(inside.endpoint, "/v3/lease/grant", {"ID": 8, "TTL": 600})[0] == 200
        before = grpc.call_counters.connections
        for clients in range(1, GATEWAY_IDLE_LOOPBACKS + 3):
            connection = http.client.HTTPConnection(inside.endpoint, timeout=WAIT_SECONDS)
            stack.enter_context(closing(connection))
            assert [renew(connection), renew(connection)] == ["600", "600"]
            assert grpc.call_counters.connections == before + clients
        wait_until(lambda: grpc.loopbacks == GATEWAY_IDLE_LOOPBACKS, "the end of the oldest connections")
        assert [renew(connection, '{"ID":[]}'), renew(connection)] == [None, "600"]
        inside.call(lambda: list(grpc.connections)[-1].abort())
        assert renew(connection) == "600"
        inside.call(grpc.drain)
        wait_until(lambda: not grpc.loopbacks, "the end of all idle connections")


def test_calls_are_counted_once(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside:
        counters = inside.member._ports.grpc.call_counters.methods["/etcdserverpb.KV/Range"]
        for body, status in (({"key": b64(b"a")}, 200), ({}, 400)):
            assert ask(inside.endpoint, "/v3/kv/range", body)[0] == status
        assert (counters.started, counters.handled[0], sum(counters.handled)) == (2, 1, 2)


@pytest.mark.interpreted
def test_an_event_for_many_watches_does_not_block_the_member(tmp_path: Path) -> None:
    with (
        running_inside(tmp_path / "member") as inside,
        Client(inside.endpoint) as client,
        ExitStack() as stack,
    ):
        created, count = {"create_request": {"key": b64(b"x")}}, 100
        watches = [stack.enter_context(asked(inside.endpoint, "/v3/watch", created)) for _ in range(count)]
        for watch in watches:
            watch.readline()
        with watched_turns(inside) as turns:
            client.put(b"x", bytes(100_000))
            for watch in watches:
                assert json.loads(watch.readline())["result"]["events"]
        turns.check()


def test_a_message_larger_than_the_window_follows_a_smaller_one(tmp_path: Path) -> None:
    with (
        running_inside(tmp_path / "member") as inside,
        Client(inside.endpoint) as client,
        asked(inside.endpoint, "/v3/watch", {"create_request": {"key": b64(b"k")}}) as watch,
    ):
        watch.readline()
        for size in (400_000, 1_500_000) * 10:
            client.put(b"k", bytes(size))
        received = 0
        while received < 20:
            received += len(json.loads(watch.readline())["result"]["events"])


@pytest.mark.interpreted
def test_long_values_do_not_block_the_member(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        keys, values = {"key": b64(b"k"), "range_end": b64(b"l")}, {}
        with asked(inside.endpoint, "/v3/watch", {"create_request": {**keys, "prev_kv": True}}) as watch:
            watch.readline()
            for number in range(24):
                values[b64(b"k%02d" % number)] = value = bytes([number]) * 700_000
                client.put(b"k%02d" % number, value)
                watch.readline()
            with watched_turns(inside) as turns:
                found = ask(inside.endpoint, "/v3/kv/range", keys)[1]["kvs"]
            turns.check(size=20 * MB)
            with watched_turns(inside) as turns:
                first = {"limit": 1, "sort_target": "VALUE", "sort_order": "DESCEND"}
                assert ask(inside.endpoint, "/v3/kv/range", keys | first)[1]["kvs"] == found[-1:]
            turns.check(size=45 * MB)  # a step reads 16 records before it looks at their size
            with watched_turns(inside) as turns:
                client.delete(b"k", b"l")
                events = json.loads(watch.readline())["result"]["events"]
            turns.check(size=20 * MB)
        assert [kv["key"] for kv in found] == [event["kv"]["key"] for event in events] == [*values]
        for kv in [*found, *(event["prev_kv"] for event in events)]:
            assert base64.b64decode(kv["value"]) == values[kv["key"]]


@pytest.mark.interpreted
def test_a_large_wrong_key_does_not_block_the_member(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside:
        text = json.dumps({"key": "é" * limits.MAX_REQUEST_BYTES}, ensure_ascii=False).encode()
        with watched_turns(inside) as turns:
            assert ask(inside.endpoint, "/v3/kv/put", text.decode("latin-1"))[0] == 400
        turns.check(size=8 * MB)
        assert "translate" not in turns.long_methods, "that is slow for text outside ASCII"


@pytest.mark.interpreted
def test_many_streams_of_small_objects_do_not_block_the_member(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside, ExitStack() as stack:
        host, _, port = inside.endpoint.partition(":")
        clients = [stack.enter_context(create_connection((host, int(port)))) for _ in range(20)]
        head = b"POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: 99999\r\n\r\n"
        with watched_turns(inside) as turns:
            for client in clients:
                client.sendall(head + b'"' * 16_000)
            for client in clients:
                client.sendall(b"\n")
                assert client.recv(12) == b"HTTP/1.1 400"
        turns.check()


@pytest.mark.interpreted
def test_large_requests_that_end_together_do_not_block_the_member(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside, ExitStack() as stack:
        host, _, port = inside.endpoint.partition(":")
        clients = [stack.enter_context(create_connection((host, int(port)))) for _ in range(6)]
        body = b'{"key": "' + b"\\n" * limits.MAX_REQUEST_BYTES + b'"}'
        head = b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % len(body)
        for client in clients:
            client.sendall(head + body[:-1])

        def end_all() -> None:
            for client in clients:
                client.sendall(body[-1:])

        http = inside.member._ports.http
        wait_until(lambda: http.buffered.used >= 6 * (len(body) - 1), "the requests")
        with watched_turns(inside) as turns:
            inside.call(end_all)  # in one turn
            for client in clients:
                assert client.recv(12) == b"HTTP/1.1 400"
        turns.check(size=24 * MB)  # each request counts with 8 MB, and two may share a turn


def test_a_stream_is_refused_before_its_end(tmp_path: Path) -> None:
    """The server has stopped reading by then. It must still notice that a client is gone."""
    with running_inside(tmp_path / "member") as inside:
        bad = "{x}" + " " * 5_000_000
        assert ask(inside.endpoint, "/v3/watch", bad)[0] == 400
        host, _, port = inside.endpoint.partition(":")
        for _ in range(5):
            with create_connection((host, int(port))) as client:
                head = b"POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999\r\n\r\n"
                client.sendall(head + bad[:500_000].encode())
        wait_until(lambda: not inside.call(lambda: len(inside.member._ports.http.connections)), "the end")


def test_unread_answers_have_a_common_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The connections that hold most are closed. The answer for a single key is always in memory."""
    keys, flags = {"key": b64(b"k")}, ["--max-request-bytes=11000000"]
    with running_inside(tmp_path / "member", flags) as inside, Client(inside.endpoint) as client:
        client.put(b"k", bytes(10_000_000))
        unsent, http = inside.member._ports.grpc.memory.responses, inside.member._ports.http
        monkeypatch.setattr(unsent, "limit", 35_000_000)
        with ExitStack() as stack:
            for _ in range(4):
                stack.enter_context(asked(inside.endpoint, "/v3/kv/range", keys))
            wait_until(lambda: len(http.connections) == 2, "the end of two")
            # Two answers, and in each transport a part of their JSON.
            assert 20_000_000 < inside.call(lambda: unsent.used) < 23_000_000
        wait_until(lambda: not inside.call(lambda: unsent.used), "the end of the others")
        with asked(inside.endpoint, "/v3/watch", {"create_request": {**keys, "start_revision": 1}}):
            wait_until(lambda: inside.call(lambda: unsent.used) > 1_000_000, "unread events")
        wait_until(lambda: not inside.call(lambda: unsent.used), "the end of the watch")


@pytest.mark.interpreted
def test_large_answers_and_lost_clients(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        for first in range(0, 4000, 100):
            client.txn(success=[op_put(b"k%05d" % number, b"v" * 50) for number in range(first, first + 100)])
        with watched_turns(inside) as turns:
            status, answer = ask(inside.endpoint, "/v3/kv/range", {"key": b64(b"k"), "range_end": b64(b"l")})
        assert status == 200
        assert [kv["key"] for kv in answer["kvs"]] == [b64(b"k%05d" % number) for number in range(4000)]
        turns.check()
        value = b64(bytes(limits.MAX_REQUEST_BYTES - 1000))
        assert ask(inside.endpoint, "/v3/kv/put", {"key": b64(b"large"), "value": value})[0] == 200
        assert ask(inside.endpoint, "/v3/kv/range", {"key": b64(b"large")})[1]["kvs"][0]["value"] == value
        with asked(inside.endpoint, "/v3/watch", {"create_request": {"key": b64(b"x")}}) as watch:
            watch.readline()
            assert inside.call(lambda: inside.node.watch_hub.watchers) == 1
            client.put(b"x", bytes(limits.MAX_REQUEST_BYTES - 1000))  # more than the stream's window
            assert json.loads(watch.readline())["result"]["events"][0]["kv"]["value"] == value
        wait_until(lambda: inside.call(lambda: inside.node.watch_hub.watchers) == 0, "the end of the watch")
