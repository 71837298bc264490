"""Endpoints, outages, logins, TLS and forks."""

import queue
import socket
import subprocess
import sys

import grpc
import pytest

from kvorum import etcd3
from kvorum.client import Client, limits
from kvorum.etcd3 import etcdrpc, exceptions
from tests.client.root import enable_root
from tests.proxy.support import grpc_proxy
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.system.platforms.portable import test_windows


@pytest.fixture
def unused():
    """A socket that has a port, and refuses connections."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound


@pytest.mark.parametrize(
    ("host", "netloc"),
    [
        ("a", "a:7"),
        (["a", "http://b:8/"], "a:7,b:8"),
        ("ipv4:10.0.0.1:1,10.0.0.2", "10.0.0.1:1,10.0.0.2:7"),
        ("dns:///a", "a:7"),
        ("[::1], ::2", "[::1]:7,[::2]:7"),
    ],
)
def test_forms_of_host(host, netloc):
    assert repr(etcd3.client(host, "7")) == f"<Etcd3Client {netloc}>"  # it does not connect


def test_arguments_that_have_no_effect_are_reported():
    with pytest.warns(UserWarning, match=r"ignores grpc\.service_config$"):
        etcd3.client(grpc_options={"grpc.service_config": "{}", "grpc.http2.max_pings_without_data": 0})
    with pytest.raises(TypeError, match="get_secure_creds"):
        etcd3.Endpoint("a", 1, creds=grpc.ssl_channel_credentials())
    with pytest.raises(ValueError, match="both user and password"):
        etcd3.client(user="root")


def test_without_a_server_each_call_fails_although_there_is_no_timeout(unused):
    with etcd3.client(*unused.getsockname()) as client:
        for call in (client.get, client.delete, client.watch, lambda name: client.lock(name).acquire(None)):
            with pytest.raises(exceptions.ConnectionFailedError, match=r"^etcd connection failed$") as raised:
                call("a")
            assert "connection refused" in raised.value.__cause__.details()
        for call in (lambda: client.refresh_lease(1), lambda: client.snapshot(sys.stdout)):
            with pytest.raises(exceptions.ConnectionFailedError):
                call()
    with pytest.raises(grpc.RpcError) as raised:
        etcd3.client(*unused.getsockname(), user="root", password="secret")
    assert isinstance(raised.value, exceptions.ConnectionFailedError)
    assert raised.value.code() == grpc.StatusCode.UNAVAILABLE


def test_a_silent_server_causes_a_timeout(unused):
    unused.listen()
    with etcd3.client(*unused.getsockname(), timeout=0.02) as client:
        for call in (lambda: client.put("a", "b"), lambda: client.refresh_lease(1)):
            with pytest.raises(exceptions.ConnectionTimeoutError):
                call()
        with pytest.raises(exceptions.WatchTimedOut):
            client.watch("a")


def test_a_new_client_does_not_wait_for_silent_hosts(member, unused):
    unused.listen()
    with socket.create_server(("127.0.0.1", 0)) as second, socket.create_server(("127.0.0.1", 0)) as third:
        hosts = [f"127.0.0.1:{one.getsockname()[1]}" for one in (unused, second, third)]
        with etcd3.client([*hosts, member.endpoint], timeout=3 * limits.CONNECT_SECONDS) as client:
            assert client.get("missing") == (None, None)


def test_failed_endpoints_are_avoided_until_their_time_has_passed(member, unused):
    dead, live = (
        etcd3.Endpoint("127.0.0.1", port, False) for port in (unused.getsockname()[1], member.client_port)
    )
    with etcd3.MultiEndpointEtcd3Client([dead, live], failover=True) as client:
        client.put("a", "b")
        assert client.endpoint_in_use is live
        dead.fail()
        live.fail()
        with pytest.raises(exceptions.NoServerAvailableError):
            client.get("a")
        live.time_retry = 0
        assert client.get("a")[0] == b"b"


@pytest.mark.long
def test_calls_and_watches_outlast_a_killed_member_and_an_outage(tmp_path, caplog):
    with (
        forming(tmp_path, [process.kvorum()] * 3) as cluster,
        etcd3.client([one.endpoint for one in (*cluster.followers(), cluster.wait_leader())]) as client,
    ):
        lease, called = client.lease(600), queue.SimpleQueue()
        changes, _ = client.watch("a")
        client.add_watch_callback("a", called.put)
        next(one for one in cluster.members if one.client_port == client.channel.address_in_use.port).kill()
        assert client.get("a") == (None, None)
        assert lease.refresh()[0].TTL == 600
        cluster.client(cluster.wait_leader()).put(b"a", b"1")
        assert next(changes).value == b"1"

        cluster.kill_all()
        with pytest.raises(exceptions.ConnectionFailedError):
            client.get("a")
        wait_until(lambda: "is interrupted" in caplog.text)
        cluster.heal()
        cluster.client(cluster.wait_leader()).put(b"a", b"2")
        assert next(changes).value == client.get("a")[0] == b"2"
        values = []
        while len(values) < 2:
            values += [event.value for event in called.get(timeout=WAIT_SECONDS).events]
        assert values == [b"1", b"2"]


@pytest.mark.long
def test_a_lease_is_renewed_through_the_grpc_proxy_of_etcd(member, tmp_path):
    with grpc_proxy(process.etcd(), tmp_path, member.endpoint) as address, etcd3.client(address) as client:
        lease = client.lease(600)
        assert [lease.refresh()[0].TTL > 0 for _ in range(3)] == [True] * 3


@pytest.mark.long
def test_watches_while_there_is_no_leader(tmp_path):
    with (
        forming(tmp_path, [process.kvorum()] * 2) as cluster,
        etcd3.client(cluster.wait_leader().endpoint) as client,
    ):
        changes, _ = client.watch("quiet")
        client.put("other", "1")
        client.compact(client.put("other", "2").header.revision)
        request = etcdrpc.WatchRequest(create_request=etcdrpc.WatchCreateRequest(key=b"quiet"))
        needs_leader = etcdrpc.WatchStub(client.channel).Watch([request], metadata=[("hasleader", "true")])
        assert next(needs_leader).created
        next(one for one in cluster.members if one.client_port != client.channel.address_in_use.port).kill()
        with pytest.raises(grpc.RpcError, match="no leader"):
            next(needs_leader)
        for hosts in (client.endpoint_in_use.netloc, [one.endpoint for one in cluster.members]):
            with etcd3.client(hosts) as other, pytest.raises(exceptions.WatchTimedOut):
                other.watch_once("quiet", timeout=0.1)
        cluster.heal()
        cluster.client(cluster.wait_leader()).put(b"quiet", b"new")
        assert next(changes).value == b"new"  # a watch that had to resume would find its revision compacted


@pytest.mark.long
@pytest.mark.parametrize("program", process.RELEASES)
def test_an_invalid_token_is_renewed_for_each_kind_of_call(start_member, program, tmp_path):
    member = start_member(program(), flags=["--bcrypt-cost", "4"])
    enable_root(member.endpoint)
    with (
        etcd3.client(member.endpoint, user="root", password="secret") as client,
        Client(member.endpoint, user="root", password="secret") as admin,
        (tmp_path / "backup").open("wb") as backup,
    ):
        assert "secret" not in repr(client)
        lock = client.lock("door")
        for call in (lock.acquire, lock.refresh, lambda: client.watch("a"), lambda: client.snapshot(backup)):
            admin.users.change_password("root", "secret")  # this ends the user's tokens
            call()
        assert lock.release()

        admin.users.add("guest", "guest")
        with pytest.raises(grpc.RpcError, match="authentication failed"):
            etcd3.client(member.endpoint, user="guest", password="wrong")
        token = client.authstub.Authenticate(
            etcdrpc.AuthenticateRequest(name="guest", password="guest")
        ).token
        client.metadata = (("token", token),)
        for call in (client.get, client.watch):
            with pytest.raises(grpc.RpcError, match="permission denied"):
                call("a")


@pytest.mark.long
def test_a_certificate_with_only_a_common_name_is_refused_with_the_remedy(tmp_path):
    authority = Authority(tmp_path)
    own = authority.issue("client")
    files = {"ca_cert": authority.path, "cert_cert": own.cert, "cert_key": own.key}

    def serving(name, hosts):
        pair = authority.issue(name, hosts=hosts, common_name="localhost")
        flags = [f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}"]
        return Member(process.kvorum(), tmp_path / f"{name}.etcd", flags=flags, client_scheme="https").start()

    with serving("old", ()) as member:
        for host in ("localhost", "127.0.0.1"):
            with etcd3.client(host, member.client_port, **files) as client:
                for call in (client.get, client.watch):
                    with pytest.raises(exceptions.ConnectionFailedError, match="again with a subjectAltName"):
                        call("a")
        with pytest.raises(exceptions.ConnectionFailedError, match="again with a subjectAltName"):
            etcd3.client(member.endpoint, **files, user="root", password="secret")
    options = [("grpc.ssl_target_name_override", "etcd.example")]
    with (
        serving("new", ["etcd.example"]) as member,
        etcd3.client(member.endpoint, **files, grpc_options=options) as client,
    ):
        assert client.get("a") == (None, None)


FORK = """
import os, sys
from kvorum import etcd3
etcd = etcd3.client(sys.argv[1])
changes, _ = etcd.watch("a")
etcd.add_watch_callback("b", id)
with etcd.lock("door") as lock:
    if os.fork() == 0:
        print(lock.is_acquired(), lock.release(), lock.acquire(0))
        print(etcd.watch_once("a", start_revision=etcd.put("a", "child").header.revision).value)
        try:
            next(changes)
        except RuntimeError as error:
            sys.exit(print(error))
    os.wait()
    print(lock.is_acquired(), next(changes).value)
"""


@pytest.mark.long
@pytest.mark.usefixtures("client")
def test_a_child_reconnects_and_has_neither_the_locks_nor_the_watches_of_its_parent(member):
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORK, member.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stderr, done.returncode) == (
        "watch callbacks run only in the parent process; add them again after a fork\n",
        0,
    )
    assert done.stdout.splitlines() == [
        "False False False",
        "b'child'",
        "the watch belongs to the parent process; a child does not inherit it through fork",
        "True b'child'",
    ]


WITHOUT_GRPCIO = """
import sys
sys.modules["grpc"] = None
from kvorum import etcd3
etcd = etcd3.client(sys.argv[1])
changes, cancel = etcd.watch("a")
with etcd.lock("door") as lock:
    etcd.put("a", "b", lock.lease)
    print(next(changes).value, lock.refresh()[0].TTL)
try:
    etcd.revoke_lease(5)
except etcd3.RpcError as error:
    print(error.code() is etcd3.StatusCode.NOT_FOUND)
"""


@pytest.mark.long
@pytest.mark.usefixtures("client")
def test_a_program_runs_without_grpcio_and_without_what_windows_lacks(member):
    done = test_windows.run(WITHOUT_GRPCIO, member.endpoint)
    assert (done.stdout.splitlines(), done.stderr) == (["b'b' 60", "True"], "")
