"""A TLS port negotiates and answers as etcd's does, also behind HAProxy and nginx."""

import http.client
import json
import socket
import subprocess
from base64 import b64encode
from contextlib import closing

import pytest

from tests.api.http.http2_client import Http2Client
from tests.proxy.support import grpc_proxy, http_proxy
from tests.support import peers
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.ports import free_port
from tests.support.process import Member, etcd37, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

LARGE = b64encode(b"v" * 500_000).decode()
PUT = json.dumps({"key": "aw==", "value": LARGE}).encode()
HEALTHY = b'{"health":"true","reason":""}'
only_kvorum = pytest.mark.parametrize("member", [kvorum], indirect=True)


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def tls_flags(authority):
    pair = authority.issue("server")
    return f"--cert-file={pair.cert}", f"--key-file={pair.key}"


@pytest.fixture(scope="module", params=[kvorum, etcd37])
def member(request, tls_flags, tmp_path_factory):
    flags = (*tls_flags, f"--listen-metrics-urls=https://127.0.0.1:{free_port()}")
    data = tmp_path_factory.mktemp("member") / "data"
    with Member(request.param(), data, flags=flags, client_scheme="https") as member:
        yield member


@pytest.fixture
def client(member, authority):
    with Http2Client(member.client_port, authority.context()) as client:
        yield client


def port_of(address):
    return int(address.rpartition(":")[2])


def test_h2_is_chosen_whenever_it_is_offered(member, authority):
    for offered in (["h2", "http/1.1"], ["http/1.1", "h2"], ["h2"], ["http/1.1"]):
        context = authority.context()
        context.set_alpn_protocols(offered)
        raw = socket.create_connection(("127.0.0.1", member.client_port), 60)
        with context.wrap_socket(raw, server_hostname="localhost") as connection:
            assert (connection.selected_alpn_protocol() == "h2") == ("h2" in offered)


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("GET", "/health", b"", 200),
        ("GET", "/livez?verbose", b"", 200),
        ("GET", "/readyz", b"", 200),
        ("GET", "/unknown", b"", 404),
        ("HEAD", "/unknown", b"", 404),
        ("POST", "/health", b"", 405),
        ("OPTIONS", "/v3/kv/put", b"", 200),
        ("POST", "/v3/kv/range", b'{"key":"eA=="}', 200),
        ("POST", "/v3/kv/put", b"{", 400),
        ("POST", "/etcdserverpb.KV/Range", b"", 404),
    ],
)
def test_both_versions_give_the_same_answer(member, authority, client, method, path, body, status):
    answer = client.ask(method, path, body)
    with closing(http.client.HTTPSConnection(member.endpoint, context=authority.context())) as old:
        old.request(method, path, body)
        expected = old.getresponse()
        assert answer.statuses == [expected.status] == [status]
        assert (answer.body, answer.is_complete) == (expected.read(), True)
        for name in ("content-type", "access-control-allow-origin", "allow"):
            assert answer.headers.get(name) == expected.getheader(name)


def test_a_json_watch_and_grpc_share_a_connection(client):
    watch = client.begin("POST", "/v3/watch", end=False)
    client.send(watch, b'{"create_request":{"key":"aw=="}}', end=False)
    client.until(lambda: b"created" in watch.body)
    assert client.ask("POST", "/v3/kv/put", PUT).statuses == [200]
    client.until(lambda: watch.body.count(b"\n") == 2)
    assert json.loads(watch.body.splitlines()[1])["result"]["events"][0]["kv"]["value"] == LARGE
    as_grpc = [("content-type", "application/grpc"), ("te", "trailers")]
    assert b"v" * 500_000 in client.ask("POST", "/etcdserverpb.KV/Range", b"\0\0\0\0\3\n\1k", as_grpc).body


def test_a_request_needs_no_host(client):
    """HAProxy's health checks have none."""
    client.authority = None
    assert client.ask("GET", "/health").body == HEALTHY


def test_pings_do_not_end_an_idle_connection(client):
    for _ in range(10):
        client.ping()
    assert b"etcd_server_has_leader 1" in client.ask("GET", "/metrics").body


def test_the_metrics_port_serves_no_keys(member, authority):
    with Http2Client(port_of(member.flags[-1]), authority.context()) as scraper:
        assert b"etcd_server_has_leader 1" in scraper.ask("GET", "/metrics").body
        assert scraper.ask("POST", "/v3/kv/range").statuses == [404]


@only_kvorum
def test_foreign_web_pages_are_refused(client):
    page = [("origin", "https://example.com")]
    assert client.ask("POST", "/v3/kv/put", b'{"key":"eA=="}', page).statuses == [403]


@pytest.mark.parametrize("program", [kvorum, etcd37])
def test_separate_ports_check_users_and_certificates(program, authority, tls_flags, tmp_path):
    port, root = free_port(), authority.issue("root")
    flags = (
        *tls_flags, "--client-cert-auth", f"--trusted-ca-file={authority.path}",
        f"--listen-client-http-urls=https://127.0.0.1:{port}",
    )  # fmt: skip
    with Member(program(), tmp_path / "data", flags=flags, client_scheme="https") as member:
        etcdctl = Etcdctl(member.url, *authority.ctl_flags(root))
        etcdctl.run("user", "add", "root", "--no-password")
        etcdctl.run("auth", "enable")
        nameless = authority.issue("nameless", common_name="")
        for pair, text in ((root, b"CommonName of client"), (nameless, b"etcdserver: ")):
            with Http2Client(port, authority.context(pair)) as client:
                assert text in client.ask("POST", "/v3/kv/put", b'{"key":"eA=="}').body
        assert etcdctl.run("get", "x").stdout == ""
        with Http2Client(member.client_port, authority.context(root)) as client:
            assert client.ask("GET", "/health").statuses == [415]


def test_the_proxies_serve_http2(start_member, authority, tls_flags, tmp_path):
    member = start_member(kvorum())
    with (
        grpc_proxy(kvorum(), tmp_path, member.endpoint, *tls_flags) as address,
        Http2Client(port_of(address), authority.context()) as client,
    ):
        assert client.ask("GET", "/health").body == HEALTHY
    url = f"https://127.0.0.1:{free_port()}"
    with (
        http_proxy(kvorum(), tmp_path, member.initial_cluster, *tls_flags, f"--listen-client-urls={url}"),
        Http2Client(port_of(url), authority.context()) as client,
    ):
        form = [("content-type", "application/x-www-form-urlencoded")]
        assert client.ask("PUT", "/v2/keys/a", b"value=" + b"b" * 100_000, form).statuses == [201]
        assert json.loads(client.ask("GET", "/v2/keys/a").body)["node"]["value"] == "b" * 100_000


HAPROXY = """
global
  maxconn 100
defaults
  mode http
  timeout connect 60s
  timeout client 60s
  timeout server 60s
listen etcd
  bind 127.0.0.1:{port} ssl crt {pem} alpn h2,http/1.1
  option httpchk GET /health
  server one {member} ssl ca-file {ca} alpn h2,http/1.1 check check-alpn h2 inter 60s
"""
NGINX = """
daemon off; master_process off; pid nginx.pid;
events {{}}
http {{
  access_log off; client_body_temp_path body; proxy_temp_path proxy;
  fastcgi_temp_path other; uwsgi_temp_path other; scgi_temp_path other;
  server {{
    listen 127.0.0.1:{port} ssl http2; ssl_certificate {pem}; ssl_certificate_key {pem};
    location / {{ grpc_pass grpcs://{member}; }}
  }}
}}
"""
BALANCERS = {"haproxy": (HAPROXY, "-db", "-f"), "nginx": (NGINX, "-e", "stderr", "-p", ".", "-c")}


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("name", BALANCERS)
def test_grpc_and_http_pass_a_load_balancer(member, authority, tmp_path, name):
    template, *flags = BALANCERS[name]
    port, pair, pem, settings = free_port(), authority.issue(name), tmp_path / "pem", tmp_path / "settings"
    pem.write_bytes(pair.cert.read_bytes() + pair.key.read_bytes())
    settings.write_text(template.format(port=port, pem=pem, member=member.endpoint, ca=authority.path))
    with subprocess.Popen([peers.program(name), *flags, settings], cwd=tmp_path) as balancer:
        try:
            wait_until(lambda: is_listening(port), name)
            with Http2Client(port, authority.context()) as client:
                assert client.ask("GET", "/health").body == HEALTHY
                assert client.ask("POST", "/v3/kv/put", PUT).statuses == [200]
            with Client(f"127.0.0.1:{port}", credentials=authority.credentials()) as grpcio:
                assert grpcio.get(b"k") == b"v" * 500_000
            with closing(http.client.HTTPSConnection("127.0.0.1", port, context=authority.context())) as old:
                old.request("GET", "/metrics")
                assert b"etcd_server_has_leader 1" in old.getresponse().read()
        finally:
            balancer.kill()
