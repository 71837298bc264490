"""Invalid and hostile requests get an error or have to wait, and memory stays limited."""

import json
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.base import limits
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.support.counting.turns import watched_turns
from tests.support.inside import running_inside
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.api.differential_v2.steps import FORM
from tests.system.api.differential_v2.wire import Answer, Connection

pytestmark = [pytest.mark.long, pytest.mark.memory]

MIB = 1024 * 1024
IDLE_POLLS = 10_000


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with Member(process.kvorum(), tmp_path_factory.mktemp("bad") / "kvorum.etcd") as running:
        yield running


@pytest.fixture
def client(member: Member) -> Iterator[Connection]:
    connection = Connection(member.client_port)
    yield connection
    connection.close()


def put(client: Connection, key: str, body: bytes) -> Answer:
    return client.ask("PUT", f"/v2/keys/{key}".encode(), (FORM,), body)


def test_a_form_above_the_limit_is_refused_before_it_is_decoded(client: Connection) -> None:
    refused = put(client, "large", b"dir=" + b"\xff" * (4 * MIB))
    assert json.loads(refused.body)["cause"] == "etcdserver: request is too large"


def test_values_above_the_limit_are_refused(client: Connection, member: Member) -> None:
    assert put(client, "large", b"value=" + b"x" * (MIB + MIB // 4)).status == 201
    refused = put(client, "large", b"value=" + b"x" * (2 * MIB))
    assert refused.status == 500
    assert json.loads(refused.body) == {
        "errorCode": 300,
        "message": "Raft Internal Error",
        "cause": "etcdserver: request is too large",
        "index": 0,
    }
    got = client.ask("GET", b"/v2/keys/large", (), b"")
    assert len(json.loads(got.body)["node"]["value"]) == MIB + MIB // 4
    escaped = put(client, "escaped", b"value=" + b"%41" * MIB)
    assert escaped.status == 201
    assert json.loads(escaped.body)["node"]["value"] == "A" * MIB


def test_v2_keys_do_not_use_up_the_quota_of_v3(start_member: StartMember) -> None:
    """A client may write them without being a user of v3."""
    member = start_member(process.kvorum(), flags=[f"--quota-backend-bytes={2 * MIB}"])
    with closing(Connection(member.client_port)) as connection, Client(member.endpoint) as v3:
        for number in range(4):
            assert put(connection, f"large{number}", b"value=" + b"x" * MIB).status == 201
        wait_until(lambda: v3.status().dbSize > 4 * MIB)
        v3.hash()  # commits the database
        v3.put(b"key", b"value")


def test_a_deep_key_that_is_not_ascii_is_refused(client: Connection) -> None:
    assert b"too many parts" in put(client, "%FF/" * 1000, b"value=x").body


def test_a_new_password_does_not_undo_a_revocation(client: Connection, member: Member) -> None:
    """The member computes the hash of the password while the revocation is applied."""
    assert put_json(client, "users/bob", {"user": "bob", "password": "old", "roles": ["root"]}).status == 200
    with closing(Connection(member.client_port)) as other, ThreadPoolExecutor(1) as threads:
        changed = threads.submit(put_json, other, "users/bob", {"user": "bob", "password": "new"})
        for _ in range(10):  # much faster than a hash
            assert put(client, "pause", b"value=x").status in (200, 201)
        assert put_json(client, "users/bob", {"user": "bob", "revoke": ["root"]}).status == 200
        assert changed.result().status == 200
    assert json.loads(client.ask("GET", b"/v2/auth/users/bob", (), b"").body) == {"user": "bob"}


def put_json(client: Connection, path: str, fields: dict[str, object]) -> Answer:
    return client.ask("PUT", f"/v2/auth/{path}".encode(), (), json.dumps(fields).encode())


def test_users_and_roles_cannot_grow_without_a_limit(client: Connection) -> None:
    patterns = [f"/{number}" for number in range(limits.V2_MAX_PATTERNS_OF_ROLE)]
    role: dict[str, object] = {"role": "full", "permissions": {"kv": {"read": patterns}}}
    assert put_json(client, "roles/full", role).status == 201
    refused = put_json(client, "roles/full", {"role": "full", "grant": {"kv": {"read": ["/more"]}}})
    assert (refused.status, b"at most 1000 permissions" in refused.body) == (400, True)
    for letter, status in (("a", 200), ("b", 400)):
        grant = {"kv": {"write": [letter * 200_000]}}
        assert put_json(client, "roles/full", {"role": "full", "grant": grant}).status == status
    refused = put_json(client, "users/many", {"user": "many", "password": "p", "roles": ["full"] * 101})
    assert (refused.status, b"at most 100 roles" in refused.body) == (400, True)


def test_a_list_of_users_with_large_roles_has_a_limit(client: Connection) -> None:
    role: dict[str, object] = {"role": "big", "permissions": {"kv": {"read": ["x" * 250_000], "write": []}}}
    assert put_json(client, "roles/big", role).status == 201
    for name in "abc":
        user: dict[str, object] = {"user": name, "password": "p", "roles": ["big"] * 100}
        assert put_json(client, f"users/{name}", user).status == 200
    one = client.ask("GET", b"/v2/auth/users/a", (), b"")
    assert json.loads(one.body) == {"user": "a", "roles": [role] * 100}
    assert client.ask("GET", b"/v2/auth/users", (), b"").status == 500


def test_a_body_of_ten_mebibytes_is_refused_unread(member: Member) -> None:
    before = member.rss_bytes()
    for _ in range(20):
        with socket.create_connection(("127.0.0.1", member.client_port)) as raw:
            head = "PUT /v2/keys/a HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-www-form-urlencoded\r\n"
            raw.sendall(f"{head}Content-Length: {10 * MIB}\r\n\r\nvalue=".encode())
            assert raw.makefile("rb").readline() == b"HTTP/1.1 413 Request Entity Too Large\r\n"
    assert member.rss_bytes() - before < 20 * MIB


def test_a_slow_body_does_not_delay_other_clients(client: Connection, member: Member) -> None:
    with socket.create_connection(("127.0.0.1", member.client_port), 20) as slow:
        slow.sendall(b"PUT /v2/keys/slow HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n")
        slow.sendall(b"Content-Type: application/x-www-form-urlencoded\r\n\r\n")
        for byte in b"value=abc":
            assert put(client, "quick", b"value=x").status in (200, 201)
            slow.sendall(bytes([byte]))
        assert slow.makefile("rb").readline() == b"HTTP/1.1 201 Created\r\n"


@pytest.mark.parametrize(
    ("target", "status", "location"),
    [
        (b"/v2/keys/a/../../../etc/passwd", 307, "/etc/passwd"),
        (b"/v2/keys/%2e%2e/%2e%2e/members", 307, "/members"),
        (b"/v2/keys/a/./b", 307, "/v2/keys/a/b"),
        (b"/v2/keys/../stats/self", 307, "/v2/stats/self"),
    ],
)
def test_paths_with_dots_stay_inside_the_api(
    client: Connection, target: bytes, status: int, location: str
) -> None:
    answer = client.ask("GET", target, (), b"")
    assert (answer.status, answer.header("location")) == (status, location)


def test_nul_and_invalid_utf8(client: Connection) -> None:
    assert put(client, "nul%00byte", b"value=a%00b").status == 201
    assert json.loads(client.ask("GET", b"/v2/keys/nul%00byte", (), b"").body)["node"]["value"] == "a\0b"
    for _ in range(2):
        answer = put(client, "%ff%fe", b"value=%80%81")
        assert b'"key":"/\\ufffd\\ufffd","value":"\\ufffd\\ufffd"' in answer.body
    assert answer.status == 200, "the key is the same, although it looks like many others"


def test_long_and_deep_keys(client: Connection) -> None:
    long = "k" * 100_000
    assert put(client, long, b"value=x").status == 201
    assert (
        json.loads(client.ask("GET", f"/v2/keys/{long}".encode(), (), b"").body)["node"]["key"] == f"/{long}"
    )
    deep = "/".join("d" * 1_500)
    assert put(client, deep, b"value=x").status == 201
    listed = client.ask("GET", b"/v2/keys/d?recursive=true&sorted=true", (), b"")
    assert listed.body.count(b'"nodes"') == 1_499
    assert client.ask("DELETE", b"/v2/keys/d?recursive=true", (), b"").status == 200
    refused = put(client, "/".join("d" * 20_000), b"value=x")
    assert (refused.status, json.loads(refused.body)["errorCode"]) == (400, 209)
    assert client.ask("GET", b"/v2/keys/", (("X-Long", "x" * 120_000),), b"").status == 200
    assert client.ask("GET", b"/v2/keys/" + b"k" * 200_000, (), b"").status == 431


@pytest.mark.interpreted
def test_expensive_forms_are_refused(tmp_path: Path) -> None:
    with running_inside(tmp_path) as inside:
        port = int(inside.endpoint.rpartition(":")[2])
        with closing(Connection(port)) as client, watched_turns(inside) as turns:
            for body in (b"&" * MIB, b"a=b&" * 100_000, b"%41=%42&" * 100_000):
                answer = put(client, "a", body)
                assert (answer.status, json.loads(answer.body)["errorCode"]) == (400, 210)
    turns.check()


@pytest.mark.parametrize(
    "body", [b"", b"{", b"[" * 100_000, b'{"user":' * 50_000, b"\xff", b"NaN", b'{"user":1}']
)
def test_invalid_json(client: Connection, body: bytes) -> None:
    for path, status in ((b"/v2/auth/users/x", 400), (b"/v2/auth/roles/x", 400), (b"/v2/members", 400)):
        method = "POST" if path == b"/v2/members" else "PUT"
        answer = client.ask(method, path, (("Content-Type", "application/json"),), body)
        assert answer.status == status, (path, answer)
        assert set(json.loads(answer.body)) == {"message"}


@pytest.mark.slow
def test_ten_thousand_idle_long_polls(client: Connection, member: Member) -> None:
    """Each costs only a connection. All get the same event. Closed ones are removed."""
    polls: list[socket.socket] = []
    before = member.rss_bytes()
    request = b"GET /v2/keys/polled?wait=true HTTP/1.1\r\nHost: x\r\n\r\n"
    try:
        for _ in range(idle_polls()):
            poll = socket.create_connection(("127.0.0.1", member.client_port), 20)
            poll.sendall(request)
            polls.append(poll)
        for poll in polls:
            assert poll.recv(4096).startswith(b"HTTP/1.1 200 OK\r\n")
        assert watchers(client) == len(polls)
        assert (member.rss_bytes() - before) / len(polls) < 12 * 1024
        for poll in polls[::2]:
            poll.close()
        wait_for_watchers(client, len(polls) - len(polls[::2]))
        assert put(client, "polled", b"value=now").status == 201
        for poll in polls[1::2]:
            answer = b""
            while not answer.endswith(b"0\r\n\r\n"):
                piece = poll.recv(4096)
                assert piece
                answer += piece
            assert b'"value":"now"' in answer
        assert watchers(client) == 0
    finally:
        for poll in polls:
            poll.close()


def idle_polls() -> int:
    """Return the number of polls for which this process and the member have enough descriptors."""
    import resource

    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(IDLE_POLLS, soft - 500)


def watchers(client: Connection) -> int:
    count = json.loads(client.ask("GET", b"/v2/stats/store", (), b"").body)["watchers"]
    assert isinstance(count, int)
    return count


def wait_for_watchers(client: Connection, count: int) -> None:
    deadline = time.monotonic() + 20
    while watchers(client) != count:
        assert time.monotonic() < deadline


def write_some(member: Member, value: bytes) -> None:
    writer = Connection(member.client_port)
    for _ in range(50):
        assert put(writer, "stream", value).status in (200, 201)
    writer.close()


@pytest.mark.slow
def test_an_unread_stream_ends(client: Connection, member: Member) -> None:
    """Its events fill the socket and then the watcher, which has a limit. Memory doesn't grow."""
    value = b"value=" + b"x" * 20_000
    with socket.create_connection(("127.0.0.1", member.client_port), 20) as lazy:
        lazy.sendall(b"GET /v2/keys/stream?wait=true&stream=true HTTP/1.1\r\nHost: x\r\n\r\n")
        wait_for_watchers(client, 1)
        before = member.rss_bytes()
        with ThreadPoolExecutor(8) as writers:
            for _ in range(100):
                list(writers.map(lambda _: write_some(member, value), range(8)))
                if not watchers(client):
                    break
        assert not watchers(client)
        assert member.rss_bytes() - before < 200 * MIB
        received = threading.Event()

        def drain() -> None:
            answer = b""
            while not answer.endswith(b"\r\n0\r\n\r\n"):
                piece = lazy.recv(MIB)
                if not piece:
                    return
                answer = (answer + piece)[-16:]
            received.set()

        reader = threading.Thread(target=drain)
        reader.start()
        reader.join(20)
        assert received.is_set(), "what it was sent ends as a stream should"
