"""A web page must not reach a store through its visitor's browser. All other clients are served."""

import http.client
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum.api.http.access_control import BrowserGuard, host_of
from kvorum.proto import rpc_pb2 as pb
from tests.proxy.support import http_proxy
from tests.support.inside import Inside, running_inside
from tests.support.peers import program
from tests.support.process import kvorum

FORM: Final = {"Content-Type": "application/x-www-form-urlencoded"}
PAGE: Final = {"Accept-Language": "en", "User-Agent": "Mozilla/5.0", "Referer": "http://evil.example/"}
"""What browsers send with everything."""


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(
        tmp_path_factory.mktemp("browsers") / "d", ("--enable-discovery-service",)
    ) as running:
        yield running


def ask(address: str, method: str, path: str, headers: Mapping[str, str], body: str = "") -> int:
    connection = http.client.HTTPConnection(address, timeout=20)
    try:
        connection.request(method, path, body or None, dict(headers))
        return connection.getresponse().status
    finally:
        connection.close()


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example"},  # a form, or fetch without CORS
        {"Origin": "null"},  # a frame in a sandbox, a file
        {"Origin": "http://192.0.2.1:2379"},
        {"Origin": "http://127.0.0.1.evil.example"},
        {"Origin": "http://evil.example:2379", "Host": "evil.example:2379"},  # DNS rebinding
        {"Origin": "http://EVIL.example:2379", "Host": "evil.example:2379"},
        {"Origin": "https://evil.example", "Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"},
    ],
)
def test_a_foreign_page_cannot_change_anything(inside: Inside, headers: dict[str, str]) -> None:
    for method, path in (
        ("POST", "/v2/keys/page"), ("PUT", "/v2/keys/page"), ("DELETE", "/v2/keys/page"),
        ("OPTIONS", "/v2/keys/page"),
        ("POST", "/v2/members"), ("PUT", "/v2/auth/enable"), ("POST", "/new"),
        ("POST", "/v3/kv/put"), ("POST", "/v3/cluster/member/add"),
    ):  # fmt: skip
        assert ask(inside.endpoint, method, path, {**PAGE, **FORM, **headers}, "value=x") == 403, (
            method,
            path,
        )
    peers = inside.member._ports.peer_urls[0].address
    assert ask(peers, "POST", "/members/promote/1", {**PAGE, **headers}) == 403
    assert inside.node.v2.peek("/1/page") is None
    assert len(inside.node.cluster.listed()) == 1


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("/v2/keys/", {"Host": "evil.example:2379"}, 421),  # DNS rebinding
        ("/v2/keys/", {"Host": "evil.example:2379", "Accept-Language": "*", "User-Agent": "node"}, 421),
        ("/v2/keys/", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"}, 403),  # an image
        ("/new", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}, 403),
        ("/new", {"Host": "[::ffff:7f00:1]:2379"}, 403),
        ("/v2/keys/", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}, 200),  # a link
        (
            "/v2/keys/",
            {"Sec-Fetch-Site": "none", "Sec-Fetch-Mode": "navigate"},
            200,
        ),  # typed into the address bar
        ("/health", {"Host": "evil.example:2379"}, 200),
        ("/v2/keys/", {"Host": "evil.example", "X-Forwarded-Proto": "https"}, 421),  # set by a script
        ("/v2/keys/", {"Host": "balancer", "X-Forwarded-Proto": "https", "Sec-Fetch-Site": "none"}, 200),
    ],
)
def test_what_pages_may_read(inside: Inside, path: str, headers: dict[str, str], status: int) -> None:
    assert ask(inside.endpoint, "GET", path, {**PAGE, **headers}) == status


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"Host": "host.docker.internal:2379"},
        {"Host": "etcd.default.svc:80", "User-Agent": "curl/8"},
        {"Host": "balancer", "User-Agent": "Mozilla/5.0 (compatible; probe)", "X-Forwarded-For": "192.0.2.1"},
        {"Host": "etcd", "Accept-Language": "*", "Sec-Fetch-Mode": "cors", "User-Agent": "node"},
        {"Host": "etcd", "Connection": "keep-alive", "Accept-Language": "*", "User-Agent": "node"},
        {"Origin": "http://localhost:3000"},  # a program on this machine
        {"Origin": "http://app.localhost", "Sec-Fetch-Site": "cross-site"},
        {"Origin": "http://[::1]:8080"},
    ],
)
def test_every_other_client_is_served(inside: Inside, headers: dict[str, str]) -> None:
    assert ask(inside.endpoint, "PUT", "/v2/keys/a", {**FORM, **headers}, "value=x") in (200, 201)
    assert ask(inside.endpoint, "GET", "/v2/keys/a", headers) == 200


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Origin": "http://etcd.example:2379"}, 101),
        ({"Origin": "ws://etcd.example", "User-Agent": "Python/3 websockets"}, 101),
        ({"Origin": "http://evil.example"}, 403),
        ({"Origin": "http://etcd.example:2379", "User-Agent": "Mozilla/5.0"}, 403),  # DNS rebinding
        ({"Origin": "http://etcd.example:2379", "Accept-Language": "en"}, 403),
    ],
)
def test_a_websocket_library_may_send_its_target_as_the_origin(
    inside: Inside, headers: dict[str, str], status: int
) -> None:
    handshake = {
        "Host": "etcd.example:2379", "Connection": "Upgrade", "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
    }  # fmt: skip
    assert ask(inside.endpoint, "GET", "/v3/watch", handshake | headers) == status


@pytest.mark.parametrize(
    "headers",
    [
        {"Connection": "keep-alive", "User-Agent": "Mozilla/5.0"},  # Chromium
        {"User-Agent": "node", "Connection": "keep-alive"},  # Firefox before 128
        {"User-Agent": "node", "Priority": ""},  # later ones, through a reverse proxy
    ],
)
def test_a_page_with_a_rebound_name_cannot_pass_for_node(inside: Inside, headers: dict[str, str]) -> None:
    forged = {"Host": "evil.example:2379", "Accept-Language": "*"}
    assert ask(inside.endpoint, "GET", "/v2/keys/", forged | headers) == 421


NODE_PROGRAM: Final = """
require("node:dns").lookup = (name, options, done) =>
  options.all ? done(null, [{address: "127.0.0.1", family: 4}]) : done(null, "127.0.0.1", 4);
const address = "etcd:" + process.argv[1];
(async () => {
  const put = await fetch(`http://${address}/v3/kv/put`, {method: "POST", body: '{"key": "YQ=="}'});
  const get = await fetch(`http://${address}/v2/keys/`);
  const socket = new WebSocket(`ws://${address}/v3/watch`);
  const event = await new Promise((done) => (socket.onopen = socket.onerror = done));
  console.log(put.status, get.status, event.type);
  process.exit();
})();
"""


@pytest.mark.long
def test_node_is_served_at_the_name_of_a_service(inside: Inside) -> None:
    command = [program("node"), "-e", NODE_PROGRAM, inside.endpoint.rpartition(":")[2]]
    assert subprocess.check_output(command, text=True, timeout=60) == "200 200 open\n"


def test_no_flag_opens_the_peer_port_to_pages(tmp_path: Path) -> None:
    """A page could propose any entry there, such as one that disables authentication."""
    with running_inside(tmp_path, ("--cors=*", "--host-whitelist=*")) as inside:
        peers = inside.member._ports.peer_urls[0].address
        assert ask(peers, "GET", "/members", {**PAGE, "Host": "evil.example:2380"}) == 403
        assert ask(peers, "POST", "/raft", {"Origin": "http://localhost:3000"}) == 403
        assert ask(peers, "GET", "/members", {}) == ask(peers, "GET", "/version", PAGE) == 200


def test_flags_allow_origins_and_hosts() -> None:
    class Connection:
        def __init__(self, **info: object) -> None:
            self._info = {"sockname": ("192.0.2.7", 2379), **info}

        def extra_info(self, name: str) -> object:
            return self._info.get(name)

    ours, theirs = "https://ours.example", "https://theirs.example"
    for guard, allowed in (
        (BrowserGuard(), ()),
        (BrowserGuard([ours]), (ours,)),
        (BrowserGuard(["*"]), (ours, theirs)),
        (BrowserGuard((), ["ours.example"]), (ours,)),
        (BrowserGuard((), ["*"]), (ours, theirs)),
        (BrowserGuard((), (), ["theirs.example"]), (theirs,)),
    ):
        found = [origin for origin in (ours, theirs) if guard.allows(origin, origin[8:], Connection())]
        assert tuple(found) == allowed
        tls = Connection(ssl_object=True)
        assert guard.allows(theirs, "theirs.example", tls)
        assert guard.allows(theirs, "ours.example", tls) == ("*" in guard._origins)


@pytest.mark.parametrize(
    ("authority", "host"),
    [("a:1", "a"), ("a", "a"), ("[::1]:2", "::1"), ("[::1]", "::1"), ("a:b:c", "a:b:c"), ("", "")],
)
def test_the_host_of_an_authority(authority: str, host: str) -> None:
    assert host_of(authority) == host


PUT: Final = "/etcdserverpb.KV/Put"


@pytest.mark.parametrize(
    "authority",
    [
        None,
        "etcd-endpoints://0xc000123456/127.0.0.1:2379",
        "#initially=[http://127.0.0.1:2379]",
        "/run/kvorum.sock",
        "host.docker.internal:2379",
        "",
    ],
)
def test_grpc_clients_with_any_authority_are_served(inside: Inside, authority: str | None) -> None:
    options = [] if authority is None else [("grpc.default_authority", authority)]
    with grpc.insecure_channel(inside.endpoint, options=options) as channel:
        channel.unary_unary(PUT)(pb.PutRequest(key=b"a").SerializeToString(), timeout=20)


def test_a_page_makes_no_grpc_call(inside: Inside) -> None:
    request = pb.PutRequest(key=b"page").SerializeToString()
    with grpc.insecure_channel(inside.endpoint) as channel:
        for origin, code in (
            ("https://evil.example", grpc.StatusCode.PERMISSION_DENIED), ("http://localhost:3000", None),
        ):  # fmt: skip
            call = channel.unary_unary(PUT)
            if code is None:
                call(request, metadata=(("origin", origin),), timeout=20)
                continue
            with pytest.raises(grpc.RpcError) as refused:
                call(request, metadata=(("origin", origin),), timeout=20)
            assert refused.value.code() == code


@pytest.mark.parametrize(("headers", "caching"), [(PAGE, "no-store"), ({}, None)])
def test_a_browser_does_not_cache_an_answer(
    inside: Inside, headers: dict[str, str], caching: str | None
) -> None:
    """Firefox names no site to this address. A page could then read the answer from the cache."""
    with closing(http.client.HTTPConnection(inside.endpoint, timeout=20)) as connection:
        connection.request("GET", "/v2/keys/", headers={"Host": "[::ffff:7f00:1]:2379", **headers})
        assert connection.getresponse().getheader("Cache-Control") == caching


@pytest.mark.long
def test_the_v2_proxy_admits_pages_by_its_own_flags(inside: Inside, tmp_path: Path) -> None:
    cluster = f"default={inside.member._ports.peer_urls[0]}"
    with http_proxy(kvorum(), tmp_path, cluster, "--cors=https://ours.example:443") as url:
        for origin, status in (("https://ours.example", 200), ("https://evil.example", 403)):
            assert ask(url.removeprefix("http://"), "GET", "/v2/keys/", {**PAGE, "Origin": origin}) == status
