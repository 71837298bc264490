"""Members count the connections and credentials that they refuse, and the doctor reports those that go on."""

import asyncio
import base64
import http.client
import json
import re
import socket
import ssl
import time
from contextlib import closing, suppress
from functools import partial
from itertools import product

import grpc
import jwt
import pytest
import uvloop
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID

from kvorum import embed
from kvorum.client.address import parse_address
from kvorum.client.security import Tls, context_for
from kvorum.client.transport.connection import MemberConnection, options_for
from kvorum.net.tls.dial import ClientTls
from kvorum.telemetry.closed_connections import PROBE_MARK, Refusals
from tests.diagnosis.advice import at
from tests.support import process
from tests.support.certificates import DAY, Authority
from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import wait_until


def reasons_after(seconds, subjects=("",)):
    now = 0
    refusals = Refusals(lambda: now)
    for now in seconds:
        for subject in subjects:
            refusals.count("invalid_token", "host:1", subject=subject.format(now))
    return [reason for _, reason, _ in refusals.going_on()]


@pytest.mark.parametrize(
    ("seconds", "goes_on"),
    [
        (range(16), True),
        ([0, 10, 20, 30], True),
        ([0, 50, 100, 150], True),
        ([0] * 1000, False),
        ([0, 3, 6, 9, 12], False),
        ([0, 10, 20], False),
        ([0, 10, 20, 100], False),
    ],
)
def test_refusals_go_on_after_four_attempts_without_a_long_pause(seconds, goes_on):
    assert bool(reasons_after(seconds)) == goes_on


def test_many_tokens_go_on_only_if_they_are_repeated():
    assert not reasons_after(range(1000), ["token {}"])
    assert reasons_after([0, 10, 20, 30], [f"token {number}" for number in range(1000)])


def send(port, path="/version", body=None, *, tls=None, method="GET", **headers):
    """Return the body of a response, or "" if the connection is refused."""
    kind = partial(http.client.HTTPSConnection, context=tls) if tls else http.client.HTTPConnection
    with closing(kind("127.0.0.1", port, timeout=60)) as connection, suppress(OSError):
        connection.request("POST" if body else method, path, body and json.dumps(body), headers)
        return connection.getresponse().read().decode()
    return ""


def counts(port):
    lines = re.findall(r'kvorum_refusals_total\{port="(\w+)",reason="(\w+)"\} (\d+)', send(port, "/metrics"))
    return {f"{where} {reason}": int(count) for where, reason, count in lines}


def probe(port, authority):
    """Do what load balancers do: connect, begin a handshake, and finish one without a certificate."""
    socket.create_connection(("127.0.0.1", port)).close()
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        authority.context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(hello.read())
        assert connection.recv(1)
    connection = socket.create_connection(("127.0.0.1", port))
    with authority.context().wrap_socket(connection, server_hostname="localhost") as tls, suppress(OSError):
        tls.unwrap()


def secured(tmp_path, authority, *flags):
    own = authority.issue("member")
    files = f"cert-file={own.cert}", f"key-file={own.key}", f"trusted-ca-file={authority.path}"
    flags += tuple(f"--{port}{flag}" for port in ("", "peer-") for flag in (*files, "client-cert-auth"))
    schemes = {"client_scheme": "https", "peer_scheme": "https"}
    return Member(process.kvorum(), tmp_path / "m", flags=flags, name="m1", **schemes)


def findings_while(refused, ask, count):
    """Repeat some requests until the doctor has so many findings about refusals, and return those."""

    def look():
        refused()
        found = [one for one in ask()["findings"] if one["check"] == "refusals"]
        return len(found) >= count and found

    return wait_until(look, "the findings", 120)


@pytest.mark.long
@pytest.mark.parametrize("port", ["client", "peer"])
def test_refused_handshakes_count_by_reason_but_probes_do_not(tmp_path, port):
    ours, other = Authority(tmp_path / "ca"), Authority(tmp_path / "other", "other")
    revoked, metrics = ours.issue("revoked"), free_port()
    flags = [
        f"--{port}-crl-file={ours.revoke([revoked], Encoding.DER, 'crl')}",
        f"--{port}-cert-allowed-hostname=localhost",
        f"--listen-metrics-urls=http://127.0.0.1:{metrics}",
    ]
    expired = ours.issue("old", begins=-2 * DAY, ends=-DAY)
    marked, older = ours.context(expired), ours.context()
    marked.set_alpn_protocols(["http/1.1", PROBE_MARK])
    older.maximum_version = ssl.TLSVersion.TLSv1_2
    clients = [
        ("expired_certificate", ours.context(expired)),
        ("unknown_ca", ours.context(other.issue("stranger"))),
        ("revoked_certificate", ours.context(revoked)),
        ("certificate_name", ours.context(ours.issue("named", hosts=["elsewhere"]))),
        ("invalid_certificate", ours.context(ours.issue("s", usages=[ExtendedKeyUsageOID.SERVER_AUTH]))),
        ("no_certificate", ours.context()),
        ("no_certificate", older),
        ("own_certificate", other.context()),
        ("plain_text", None),
    ]
    with secured(tmp_path, ours, *flags) as member:
        number, expected = getattr(member, f"{port}_port"), {}
        assert "etcdserver" in send(number, tls=ours.context(ours.issue("good")))
        for reason, context in clients:
            probe(number, ours)
            assert not send(number, tls=marked)
            assert "etcdserver" not in send(number, tls=context)
            expected[f"{port} {reason}"] = expected.get(f"{port} {reason}", 0) + 1
            wait_until(lambda: counts(metrics) == expected, f"the count of {reason}")


@pytest.mark.long
def test_grpc_clients_count_and_still_learn_the_cause(tmp_path, kvorumctl):
    ours, metrics = Authority(tmp_path / "ca"), free_port()
    with secured(tmp_path, ours, f"--listen-metrics-urls=http://127.0.0.1:{metrics}") as member:
        done = kvorumctl(f"--endpoints={member.url}", *ours.ctl_flags(), "get", "k")
        assert (bool(done.status), "certificate" in str(done.error)) == (True, True)
        wait_until(lambda: "client no_certificate" in counts(metrics))
        with grpc.insecure_channel(member.endpoint) as channel, pytest.raises(grpc.RpcError):
            channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=60)
        assert "client plain_text" in counts(metrics)


async def connect_by_client(url, ca, name):
    address = parse_address(url)
    await MemberConnection.open(address, options_for(Tls(ca, server_name=name), [address]))


async def connect_by_dialer(url, ca, name):
    """Connect as members, proxies and the doctor do for HTTP/1.1."""
    address, loop = parse_address(url), asyncio.get_running_loop()
    handshake = await ClientTls.of(context_for(Tls(ca), "http/1.1")).new_handshake(name, url)
    await loop.create_connection(lambda: handshake, address.host, address.port)
    await handshake.secured(asyncio.Protocol())


@pytest.mark.long
@pytest.mark.parametrize("fault", ["unknown authority", "not elsewhere", "expired"])
def test_our_own_clients_count_if_they_refuse_the_certificate(tmp_path, monkeypatch, fault):
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    ours, other = Authority(tmp_path / "ca"), Authority(tmp_path / "other", "other")
    own = ours.issue("member", begins=-2 * DAY, ends=-DAY) if fault == "expired" else ours.issue("member")
    ca = other.path if fault == "unknown authority" else ours.path
    name = "elsewhere" if fault == "not elsewhere" else "localhost"
    url, unix, metrics = f"https://127.0.0.1:{free_port()}", "unixs://localhost:1", free_port()
    flags = {"listen-client-urls": f"{url},{unix}", "listen-metrics-urls": f"http://127.0.0.1:{metrics}"}
    with embed.Member(flags, advertise_client_urls=url, cert_file=own.cert, key_file=own.key):
        ways = [(connect_by_dialer, url), (connect_by_client, url), (connect_by_client, unix)]
        for count, ((connect, to), run) in enumerate(product(ways, (asyncio.run, uvloop.run)), 1):
            with pytest.raises(OSError, match=fault):
                run(connect(to, ca, name))
            wait_until(lambda count=count: counts(metrics) == {"client own_certificate": count}, to, 10)


@pytest.mark.long
def test_tls_at_a_plain_port_and_wrong_v2_passwords_count(kvorum, tmp_path):
    port = kvorum.client_port
    assert not send(port, tls=Authority(tmp_path / "ca").context())
    body, kind = json.dumps({"user": "root", "password": "p"}), {"Content-Type": "application/json"}
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        for path in ("users/root", "enable"):
            connection.request("PUT", f"/v2/auth/{path}", body, kind)
            connection.getresponse().read()
    for login in (b"root:p", b"root:wrong", b"nobody:p"):
        send(port, "/v2/keys/k", Authorization=f"Basic {base64.b64encode(login).decode()}")
    assert counts(port) == {"client unexpected_tls": 1, "client password": 2}


@pytest.mark.slow
def test_the_doctor_reports_an_expired_client_beside_a_load_balancer(tmp_path, doctor):
    authority = Authority(tmp_path / "ca")
    expired = authority.context(authority.issue("old", begins=-2 * DAY, ends=-DAY))
    with secured(tmp_path, authority) as member:

        def refused():
            probe(member.client_port, authority)
            send(member.client_port, tls=expired)

        ask = partial(doctor, f"--endpoints={member.url}", *authority.ctl_flags(authority.issue("admin")))
        (found,) = findings_while(refused, ask, 1)
    assert found["summary"] == "m1 keeps refusing clients whose certificate has expired"
    assert (found["level"], "kvorumutl cert renew" in found["advice"]) == ("action", True)
    assert "from 127.0.0.1" in found["evidence"]


@pytest.mark.slow
@pytest.mark.parametrize("is_loud", [False, True])
def test_tokens_that_clients_replace_stay_quiet(tmp_path, doctor, kvorumctl, is_loud):
    key = tmp_path / "key"
    key.write_text("k" * 32)
    flags = [f"--auth-token=jwt,sign-method=HS256,priv-key={key},ttl=5m", "--bcrypt-cost=4"]
    began = time.time()
    with Member(process.kvorum(), tmp_path / "m", flags=flags) as member:
        for words in ("user add root:p", "user add app:p", "auth enable"):
            assert kvorumctl(at(member), *words.split()).status == 0

        def use(secret, expires_at, path="/v3/kv/range"):
            token = jwt.encode(
                {"username": "app", "revision": 9, "exp": expires_at}, jwt.Key.load(secret * 32, "HS256")
            )
            assert "invalid auth token" in send(
                member.client_port, path, {"key": "YQ=="}, Authorization=token
            )

        def refused():
            if is_loud:
                use("k", began)
                use("x", time.time() + 300)
            else:
                use("k", time.time() - 1)
                use("x", began + 300 - (time.time() - began))  # from before a change of the keys
                use("x", time.time() + 300, "/v3/maintenance/status")
            send(member.client_port, "/v3/auth/authenticate", {"name": "app", "password": "wrong"})

        found = findings_while(refused, partial(doctor, at(member), "--user=root:p"), 3 if is_loud else 1)
        hidden = findings_while(refused, partial(doctor, at(member), "--user=app:p"), 1)
    expected = ["repeat an expired", "wrong name or password", "another key"] if is_loud else ["password"]
    assert len(found) == len(expected)
    assert all(any(words in one["summary"] for one in found) for words in expected)
    assert "127.0.0.1: the user app" in str(found)
    assert not re.search(r"127\.0\.0\.1|the user app", str(hidden))


@pytest.mark.slow
def test_a_removed_member_and_one_of_another_cluster_count(tmp_path):
    """A removed member of Kvorum learns of that from its checks, and opens no stream."""
    with forming(tmp_path, [process.kvorum(), process.etcd37(), process.kvorum()]) as cluster:
        stays, removed, stranger = cluster.live
        removed_id = cluster.id_of(removed)
        removed.stop()
        cluster.wait_leader()
        wait_until(
            lambda: "header" in send(stays.client_port, "/v3/cluster/member/remove", {"ID": removed_id})
        )
        removed.start(wait=False)
        wait_until(lambda: any("peer removed_member" in counts(one.client_port) for one in (stays, stranger)))
        stranger.stop()
        stranger.flags += (
            f"--data-dir={tmp_path / 'empty'}",
            f"--initial-cluster={stranger.name}={stranger.peer_url}",
        )
        stranger.start()
        wait_until(lambda: "peer cluster_id" in counts(stranger.client_port))
