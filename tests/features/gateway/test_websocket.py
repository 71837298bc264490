"""The gateway over WebSocket: the same conversations with etcd and Kvorum, and hostile or slow clients."""

import json
import socket
from base64 import b64decode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from websockets.exceptions import ConnectionClosed, ConnectionClosedOK, InvalidStatus
from websockets.frames import CloseCode
from websockets.sync.client import ClientConnection
from websockets.typing import Subprotocol

from kvorum.base import limits
from kvorum.features.gateway.loopback import GATEWAY_STREAM_BYTES
from kvorum.net.http1.server import HttpServer
from kvorum.runtime import scheduler
from tests.features.gateway.test_gateway import ask, b64, comparable
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.clients.websocket import connect
from tests.support.counting.turns import watched_turns
from tests.support.inside import WAIT_SECONDS, Inside, running_inside
from tests.support.process import Member, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

WATCH = {"create_request": {"key": b64(b"w")}}


@contextmanager
def dialled(endpoint: str, path: str, **options: Any) -> Iterator[ClientConnection]:
    """Open a WebSocket."""
    with connect(f"ws://{endpoint}{path}", open_timeout=WAIT_SECONDS, **options) as client:
        yield client


def say(client: ClientConnection, message: object) -> None:
    client.send(json.dumps(message))


def hear(client: ClientConnection) -> Any:
    text = client.recv(timeout=WAIT_SECONDS)
    assert isinstance(text, str)
    return json.loads(text)


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("websocket") / "d") as running:
        yield running


def test_a_watch_has_the_same_messages_as_with_etcd(members: list[Member]) -> None:
    heard = []
    for member in members:
        with dialled(member.endpoint, "/v3/watch") as client, Client(member.endpoint) as writer:
            say(client, WATCH)
            found = [hear(client)]
            writer.put(b"w", b"1")
            writer.delete(b"w")
            found += [hear(client), hear(client)]
            client.send(b'{"create_request":\n{"key": "eA==", "watch_id": 7}}')  # binary, two lines
            found.append(hear(client))
            client.send(['{"cancel_request":', '{"watch_id":', ' "7"}}'])  # one message in fragments
            found.append(hear(client))
            assert client.ping().wait(WAIT_SECONDS)
        revision = int(found[0]["result"]["header"]["revision"])
        text = json.dumps(comparable(found))
        for step in (1, 2):
            text = text.replace(f'_revision": "{revision + step}"', f'_revision": "+{step}"')
        heard.append(text)
        assert int(found[2]["result"]["events"][0]["kv"]["mod_revision"]) == revision + 2
    first, second = (json.loads(text) for text in heard)
    for found in (first, second):
        for message in found:
            del message["result"]["header"]
    assert first == second
    assert [event["type"] for event in first[2]["result"]["events"]] == ["DELETE"]


def test_keepalives_and_errors_are_the_same_as_with_etcd(members: list[Member]) -> None:
    for member in members:
        with Client(member.endpoint) as client:
            client.grant(60, 21)
        with dialled(member.endpoint, "/v3/lease/keepalive?method=GET") as renewal:
            for lease, ttl in ((21, "60"), ("21", "60"), (22, None)):
                say(renewal, {"ID": lease})
                assert hear(renewal)["result"].get("TTL") == ttl, member.program.name
        for wrong in ("{x}", "5", '"'):
            with dialled(member.endpoint, "/v3/lease/keepalive") as renewal:
                renewal.send(wrong)
                if member.program.name == "kvorum":  # etcd does not say why it closes
                    assert {"error", "code", "message"} <= hear(renewal).keys()
                with pytest.raises(ConnectionClosed):
                    renewal.recv(timeout=WAIT_SECONDS)
        with Client(member.endpoint) as client:
            client.revoke(21)


HANDSHAKE = "Connection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n"


@pytest.mark.parametrize(
    "headers",
    [
        "",
        "Upgrade: websocket\r\n",
        HANDSHAKE,
        HANDSHAKE + "Sec-WebSocket-Version: 13\r\n",
        HANDSHAKE + "Sec-WebSocket-Version: 8\r\nSec-WebSocket-Key: YWFhYWFhYWFhYWFhYWFhYQ==\r\n",
        HANDSHAKE + "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: YWFhYWFhYWFhYWFhYWFhYQ==\r\n",
    ],
)
def test_a_handshake_is_refused_where_etcd_refuses_it(members: list[Member], headers: str) -> None:
    heads = []
    for member in members:
        with socket.create_connection(("127.0.0.1", member.client_port), timeout=WAIT_SECONDS) as client:
            client.sendall(f"GET /v3/watch HTTP/1.1\r\nHost: a\r\n{headers}\r\n".encode())
            with client.makefile("rb") as answer:
                lines = [line.lower() for line in iter(answer.readline, b"\r\n")]
        ignored = (
            (b"date:", b"content-length:") if b" 501 " in lines[0] else b"date:"
        )  # errors have more fields
        heads.append(sorted(line for line in lines if not line.startswith(ignored)))
    assert heads[0] == heads[1]


def test_methods_with_one_answer_close_the_websocket(members: list[Member]) -> None:
    """etcd does not answer them while the client is connected."""
    endpoint = members[1].endpoint
    for path, request, key in (
        ("/v3/kv/put", {"key": b64(b"one"), "value": b64(b"1")}, "header"),
        ("/v3/kv/range", {"key": b64(b"one")}, "kvs"),
        ("/v3beta/kv/range", {"key": b64(b"one"), "revision": 999_999}, "error"),
        ("/v3/maintenance/snapshot", {}, "result"),
    ):
        with dialled(endpoint, path) as client:
            say(client, request)
            messages = [json.loads(message) for message in client]  # until it is closed as it should be
            assert key in messages[0], path
            assert client.close_code == CloseCode.NORMAL_CLOSURE
    with pytest.raises(InvalidStatus) as refused, dialled(endpoint, "/v3/nothing"):
        pass
    assert refused.value.response.status_code == 404


def test_a_page_logs_in_by_subprotocol_or_cookie(inside: Inside) -> None:
    endpoint = inside.endpoint
    ask(endpoint, "/v3/auth/user/add", {"name": "root", "password": "secret"})
    ask(endpoint, "/v3/auth/user/grant", {"user": "root", "role": "root"})
    ask(endpoint, "/v3/auth/enable", {})
    login = {"name": "root", "password": "secret"}
    token = ask(endpoint, "/v3/auth/authenticate", login)[1]["token"]

    def may_watch(**options: Any) -> bool:
        with dialled(endpoint, "/v3/watch", **options) as client:
            say(client, WATCH)
            return not hear(client)["result"].get("canceled")

    try:
        assert not may_watch()
        assert not may_watch(subprotocols=[Subprotocol("Bearer"), Subprotocol("wrong")])
        assert not may_watch(subprotocols=[Subprotocol("Bearer")])
        assert may_watch(subprotocols=[Subprotocol("Bearer"), Subprotocol(token)])
        assert may_watch(additional_headers={"Cookie": f'a=b; token="{token}"; c'})
        assert may_watch(additional_headers={"Authorization": token})
    finally:
        assert ask(endpoint, "/v3/auth/disable", {}, Authorization=token)[0] == 200


def test_a_foreign_page_is_refused(inside: Inside) -> None:
    for origin in ("http://evil.example", "null"):
        with pytest.raises(InvalidStatus) as refused, dialled(inside.endpoint, "/v3/watch", origin=origin):
            pass
        assert refused.value.response.status_code == 403
    with dialled(inside.endpoint, "/v3/watch", origin="http://localhost:3000") as client:
        say(client, WATCH)
        assert hear(client)["result"]["created"]


def test_a_lost_client_ends_its_watch(inside: Inside) -> None:
    def watchers() -> int:
        return inside.call(lambda: inside.node.watch_hub.watchers)

    wait_until(lambda: not watchers(), "the end of other tests' watches")
    for end in (ClientConnection.close, lambda client: client.socket.shutdown(socket.SHUT_RDWR)):
        with dialled(inside.endpoint, "/v3/watch") as client:
            say(client, WATCH)
            hear(client)
            assert watchers() == 1
            end(client)
            wait_until(lambda: not watchers(), "the end of the watch")
    wait_until(lambda: not inside.call(lambda: len(inside.member._ports.http.connections)), "the end")


def test_events_wait_for_a_slow_reader(inside: Inside) -> None:
    """They wait in the watch, whose queue has a limit, not in the connection."""
    size, count = 1_000_000, 20
    with (
        dialled(inside.endpoint, "/v3/watch", max_size=None, max_queue=1) as client,
        Client(inside.endpoint) as writer,
    ):
        say(client, WATCH)
        hear(client)
        for number in range(count):
            writer.put(b"w", b"%d" % number + bytes(size))
        (connection,) = inside.member._ports.http.connections
        transport = inside.call(lambda: connection._transport)  # type: ignore[attr-defined]
        assert inside.call(transport.get_write_buffer_size) < 2 * GATEWAY_STREAM_BYTES
        seen = 0
        while seen < count:
            for event in hear(client)["result"]["events"]:
                assert int(b64decode(event["kv"]["value"]).rstrip(b"\0")) == seen
                seen += 1


def test_a_stopping_member_says_goodbye(tmp_path: Path) -> None:
    with ExitStack() as stack:
        with running_inside(tmp_path / "member") as inside:
            client = stack.enter_context(dialled(inside.endpoint, "/v3/lease/keepalive"))
            assert client.ping().wait(WAIT_SECONDS)
        with pytest.raises(ConnectionClosedOK):
            client.recv(timeout=WAIT_SECONDS)
        assert client.close_code == CloseCode.GOING_AWAY


@pytest.mark.interpreted
def test_many_small_frames_do_not_block_the_member(inside: Inside) -> None:
    with dialled(inside.endpoint, "/v3/lease/keepalive") as client:
        with watched_turns(inside) as turns:
            client.socket.sendall(b"\x81\x80\0\0\0\0" * 5000)  # empty messages
            say(client, {"ID": 99})
            assert hear(client)["result"]["ID"] == "99"
        turns.check()


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("text", "answer"),
    [('"' * 40_000, "error"), ("{" * 20_000 + "}" * 20_000, "error"), ("\n" * 40_000, "result")],
    ids=["quotes", "braces", "lines"],
)
def test_a_large_message_does_not_block_the_member(inside: Inside, text: str, answer: str) -> None:
    with dialled(inside.endpoint, "/v3/watch") as client:
        with watched_turns(inside) as turns:
            client.send(f"{text}\n{json.dumps(WATCH)}")
            assert answer in hear(client)
        turns.check(calls=30_000)


def test_a_websocket_waits_until_the_client_has_read_earlier_answers(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduler, "STEP_SECONDS", 1000.0)
    page = b"GET /openapi.json HTTP/1.1\r\nHost: a\r\n\r\n"
    http = inside.member._ports.http
    host, _, port = inside.endpoint.partition(":")
    wait_until(lambda: not http.connections, "the end of other tests' connections")
    with socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.connect((host, int(port)))
        client.sendall(page[:20])
        wait_until(lambda: bool(http.connections), "the connection")
        (connection,) = http.connections
        transport = inside.call(lambda: connection._transport)  # type: ignore[attr-defined]
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        client.sendall(
            page[20:] + 2 * page + upgrade("/v3/watch")
        )  # all are answered in one turn of the loop
        wait_until(lambda: bool(inside.call(lambda: http.connections.keys() - {connection})), "the WebSocket")
        (accepted,) = http.connections
        assert not inside.call(accepted._writable.is_set)  # type: ignore[attr-defined]
        answers = b""
        while b" 101 " not in answers:
            answers = answers[-4:] + client.recv(65536)
        wait_until(lambda: inside.call(accepted._writable.is_set), "the WebSocket")  # type: ignore[attr-defined]


def test_the_end_of_an_answer_reaches_a_slow_client(inside: Inside) -> None:
    http = inside.member._ports.http
    ask(inside.endpoint, "/v3/kv/put", {"key": b64(b"page"), "value": b64(bytes(30_000))})
    wait_until(lambda: not http.connections, "the end of other tests' connections")
    host, _, port = inside.endpoint.partition(":")
    request = json.dumps({"key": b64(b"page")}).encode()
    with socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.connect((host, int(port)))
        client.sendall(upgrade("/v3/kv/range"))
        assert client.recv(12) == b"HTTP/1.1 101"
        (connection,) = http.connections
        transport = inside.call(lambda: connection._transport)  # type: ignore[attr-defined]
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        client.sendall(b"\x81" + bytes((0x80 + len(request), 0, 0, 0, 0)) + request)
        wait_until(lambda: inside.call(transport.get_write_buffer_size) > 10_000, "the answer")
        inside.skip(600)
        inside.skip(limits.HTTP1_LINGER_SECONDS)
        with client.makefile("rb") as answer:
            assert answer.read().endswith(b"}\x88\x02\x03\xe8")  # and a close frame


def test_a_lost_client_that_has_sent_too_much_is_noticed(inside: Inside) -> None:
    """While a member does not read from a connection, it does not see that the client is gone."""
    http, name = inside.member._ports.http, {"name": b64(b"nobody")}
    assert ask(inside.endpoint, "/v3/lease/grant", {"ID": 31, "TTL": 9999})[0] == 200
    assert ask(inside.endpoint, "/v3/election/campaign", {**name, "lease": 31})[0] == 200
    wait_until(lambda: not http.connections, "the end of other tests' connections")
    host, _, port = inside.endpoint.partition(":")
    body = json.dumps(name).encode()
    head = b"POST /v3/election/campaign HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % len(body)
    message = b"\x81" + bytes((0x80 + len(body), 0, 0, 0, 0)) + body
    with socket.create_connection((host, int(port))) as client:
        client.sendall(upgrade("/v3/election/campaign"))
        assert client.recv(12) == b"HTTP/1.1 101"
        client.sendall(message * 20_000)
        with socket.create_connection((host, int(port))) as pipelining:
            pipelining.sendall(head + body + b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n" * 100)
            wait_until(
                lambda: inside.call(lambda: len(http.connections) == 2 and not is_read(http)),
                "two connections",
            )
    inside.skip(2)  # the next sweep notes what waits
    inside.skip(limits.HTTP1_UNREAD_INPUT_SECONDS + 2)
    wait_until(lambda: not http.connections, "the end of both")
    assert ask(inside.endpoint, "/v3/lease/revoke", {"ID": 31})[0] == 200


def test_unfinished_objects_have_a_common_limit(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    http = inside.member._ports.http
    wait_until(lambda: not http.connections, "the end of other tests' connections")
    monkeypatch.setattr(http.buffered, "limit", 1_000_000)
    host, _, port = inside.endpoint.partition(":")
    part = b'{"x":"' + b"x" * 400_000
    stream = b"POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: 999999\r\n\r\n" + part
    length = len(part).to_bytes(8, "big")
    fragment = upgrade("/v3/watch"), b"\x01\xff" + length + bytes(4) + part
    incomplete = upgrade("/v3/watch"), b"\x81\xff" + (2 * len(part)).to_bytes(8, "big") + bytes(4) + part
    for head, content in ((stream, b""), fragment, incomplete):
        with ExitStack() as stack:
            clients = [stack.enter_context(socket.create_connection((host, int(port)))) for _ in range(3)]
            for count, client in enumerate(clients, 1):
                client.sendall(head)
                if content:
                    assert client.recv(12) == b"HTTP/1.1 101"
                    client.sendall(content)
                expected = len(part) * min(count, 2)
                wait_until(lambda: expected <= http.buffered.used < expected + 1000, "the object")  # noqa: B023
            wait_until(lambda: len(http.connections) == 2, "the end of the oldest")
        wait_until(lambda: not http.connections, "the end of the others")
        assert not http.buffered.used


def is_read(http: HttpServer) -> bool:
    """Return whether the server reads from one of its connections, or will continue to."""
    return any(not one._reading_paused or one._scheduled for one in http.connections)  # type: ignore[attr-defined]


def upgrade(path: str) -> bytes:
    """Return the request for a WebSocket."""
    key = "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: YWFhYWFhYWFhYWFhYWFhYQ==\r\n"
    return f"GET {path} HTTP/1.1\r\nHost: a\r\n{HANDSHAKE}{key}\r\n".encode()


def test_with_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    server = authority.issue("server")
    flags = (f"--cert-file={server.cert}", f"--key-file={server.key}")
    context = authority.context()
    context.check_hostname = False
    with (
        Member(kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member,
        connect(f"wss://{member.endpoint}/v3/kv/put", ssl=context) as client,
    ):
        say(client, {"key": b64(b"a"), "value": b64(bytes(1_000_000))})
        assert "header" in hear(client)
        with pytest.raises(ConnectionClosedOK):
            client.recv(timeout=WAIT_SECONDS)
