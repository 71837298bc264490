"""Faults between clients and members."""

import asyncio
import random
import select
import socket
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import grpc
import pytest

from kvorum.client import EtcdError, Tls
from kvorum.embed import Cluster, Link, LoopMember, Member
from kvorum.embed.links.responses import ResponseFinder
from kvorum.proto import rpc_pb2 as pb
from kvorum.testing.shared import Shared
from tests.support.peers import program
from tests.support.waiting import wait_until

SECONDS = 30


def dial(link):
    return socket.create_connection(("127.0.0.1", int(link.endpoint.rpartition(":")[2])), SECONDS)


def is_silent(*sockets):
    poll = select.poll()
    for each in sockets:
        poll.register(each, select.POLLIN)
    return not poll.poll(50)


def assert_reset(*sockets):
    for each in sockets:
        with pytest.raises(ConnectionResetError):
            each.recv(1)


@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(SECONDS)
        yield listener


@pytest.fixture
def link(server):
    with Link(f"127.0.0.1:{server.getsockname()[1]}") as link:
        yield link


@pytest.fixture
def ends(server, link):
    with dial(link) as near, server.accept()[0] as far:
        far.settimeout(SECONDS)
        yield near, far


def test_a_cut_holds_bytes_and_a_half_close_until_it_is_healed(link, ends):
    near, far = ends
    link.cut()
    near.sendall(b"request")
    near.shutdown(socket.SHUT_WR)
    far.sendall(b"event")
    assert is_silent(near, far)
    link.heal()
    assert (far.recv(99), far.recv(99), near.recv(99)) == (b"request", b"", b"event")
    far.sendall(b"response")
    far.close()
    assert (near.recv(99), near.recv(99)) == (b"response", b"")
    wait_until(lambda: not link._relay.connections)


def test_only_a_new_connection_that_outlasts_the_cut_arrives(server, link):
    link.cut()
    with dial(link) as impatient:
        impatient.sendall(b"abandoned")
    with dial(link) as patient:
        patient.sendall(b"awaited")
        assert is_silent(server, patient)
        link.heal()
        with server.accept()[0] as far:
            assert far.recv(99) == b"awaited"


def test_a_reset_discards_held_bytes_and_leaves_the_cut(server, link, ends):
    link.cut()
    ends[0].sendall(b"request")
    with dial(link) as newest:
        link.reset()
        assert_reset(newest, *ends)
    with dial(link) as later:
        assert is_silent(server, later)


def test_healing_resets_only_the_connections_that_have_lost_bytes(server, link, ends):
    near, far = ends
    with dial(link) as idle, server.accept()[0] as idle_far:
        link.drop_responses()
        near.sendall(b"request")
        assert far.recv(99) == b"request"
        far.sendall(b"response")
        far.close()
        assert is_silent(near)
        link.heal()
        assert_reset(near)
        idle_far.sendall(b"event")
        assert idle.recv(99) == b"event"


def test_cuts_neither_wait_for_full_buffers_nor_corrupt_the_stream(link, ends):
    near, far = ends
    sent, received = random.Random(0).randbytes(12 << 20), bytearray()
    with ThreadPoolExecutor() as pool:
        pool.submit(far.sendall, sent)
        while len(received) < len(sent):
            link.cut()
            link.heal()
            data = near.recv(1 << 16)
            assert data
            received += data
    assert received == sent


def test_a_server_that_is_down_resets_its_clients(server, link):
    server.close()
    with pytest.raises(ConnectionResetError), dial(link) as near:
        near.recv(1)


def test_a_closed_link_delivers_nothing_and_takes_no_fault(link, ends):
    link.cut()
    ends[0].sendall(b"request")
    link.close()
    assert_reset(*ends)
    with pytest.raises(RuntimeError, match="closed"):
        link.cut()


@pytest.mark.parametrize("targets", [(), ("localhost",), ("ftp://localhost:1",), ("localhost:0",), (1,)])
def test_invalid_targets_are_refused(targets):
    with pytest.raises((ValueError, TypeError), match=r"a Link|missing port"):
        Link(*targets)


def test_a_response_is_found_wherever_the_stream_is_divided():
    settings, headers = b"\0\0\6\4" + bytes(11), b"\0\0\2\1" + bytes(7)
    stream = settings + headers + settings
    for size in range(len(stream)):
        finder = ResponseFinder()
        finder.from_client(b"PR")
        finder.from_client(b"I * HTTP/2.0")
        passed = finder.from_member(stream[:size])
        if passed == size:
            passed += finder.from_member(stream[size:])
        assert len(settings) <= passed < len(settings) + 9


FORKING = """
import os, socket
from kvorum.embed import Link
server = socket.create_server(("127.0.0.1", 0))
link = Link(f"127.0.0.1:{server.getsockname()[1]}")
near = socket.create_connection(("127.0.0.1", int(link.endpoint.rpartition(":")[2])), 30)
far = server.accept()
if os.fork():
    link.reset()
    os.wait()
else:
    for step in link.cut, link.close, lambda: near.recv(1):
        try:
            step()
        except Exception as error:
            print(type(error).__name__)
"""


@pytest.mark.long
def test_a_fork_sees_a_reset_and_cannot_set_faults():
    output = subprocess.check_output([sys.executable, "-c", FORKING], text=True, timeout=2 * SECONDS)
    assert output.split() == ["RuntimeError", "ConnectionResetError"]


def put_with_kvorum(link):
    link.client().with_timeout(SECONDS).put("key", "x" * 1_000_000)


def put_with_grpcio(link):
    with grpc.insecure_channel(link.endpoint.removeprefix("http://")) as channel:
        channel.unary_unary("/etcdserverpb.KV/Put")(pb.PutRequest(key=b"key").SerializeToString(), SECONDS)


def put_with_etcdctl(link):
    flags = [f"--endpoints={link.endpoint}", f"--command-timeout={SECONDS}s"]
    subprocess.run([program("etcdctl"), *flags, "put", "key", "x"], check=True)


def put_with_json(link):
    context = ssl._create_unverified_context()
    urlopen(f"{link.endpoint}/v3/kv/put", b'{"key": "a2V5"}', SECONDS, context=context).close()


def assert_commits_without_response(link, put, direct, version=1):
    link.drop_responses()
    with ThreadPoolExecutor() as pool:
        putting = pool.submit(put, link)
        wait_until(lambda: any(each._has_lost for each in link._relay.connections), "a lost response")
        wait_until(lambda: (kv := direct.get("key")) and kv.version == version, "the write")
        link.reset()
        with pytest.raises((EtcdError, grpc.RpcError, subprocess.CalledProcessError, OSError)):
            putting.result()
    link.heal()


@pytest.mark.long
@pytest.mark.parametrize("put", [put_with_kvorum, put_with_grpcio, put_with_etcdctl, put_with_json])
def test_the_first_write_of_a_new_client_commits_without_a_response(put):
    if put is put_with_etcdctl:
        program("etcdctl")
    with Member() as member, member.client() as direct:
        link = member.link()
        assert_commits_without_response(link, put, direct)
        put(link)
        assert direct.get("key").version == 2


@pytest.mark.long
def test_responses_are_dropped_with_tls():
    with Member(listen_client_urls="https://localhost:0", auto_tls=True) as member:
        link, direct = member.link(), member.client(tls=Tls(verify=False))
        assert link.endpoint.startswith("https://localhost:")
        assert_commits_without_response(link, put_with_json, direct)
        client = link.client(tls=Tls(verify=False))
        client.get("key")
        assert_commits_without_response(link, lambda _: client.put("key", ""), direct, version=2)


@pytest.mark.long
def test_a_link_follows_members_to_other_ports():
    with Cluster(3, listen_client_urls="http://127.0.0.1:0") as cluster:
        link, member = cluster.link(), cluster.members[0]
        cluster.kill(member)
        cluster.leader()
        for _ in range(5):
            link.client().put("key", "x")
        cluster.heal()
        assert len(link.endpoints) == 3
        put_with_json(link)
        assert cluster.client().get("key").version == 6
    assert "closed" in repr(link)


@pytest.mark.long
def test_a_link_leads_to_a_unix_socket(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Member(listen_client_urls="unix://etcd:1") as member:
        assert member.link().client().put("key", "x").revision == 2


@pytest.mark.long
def test_a_coroutine_cuts_the_link_to_a_member_in_its_loop():
    async def run():
        async with LoopMember() as member, member.link() as link, link.async_client() as client:
            await client.put("key", "x")
            link.cut()
            with pytest.raises(TimeoutError):
                await client.with_timeout(0.1).get("key")
            link.heal()
            assert (await client.get("key")).text == "x"

    asyncio.run(run())


@pytest.mark.long
def test_the_next_test_gets_neither_the_link_nor_its_held_write():
    with Shared(lambda flags: Cluster(1, flags)) as shared:
        cluster = shared.fresh()
        links = cluster.link(), cluster.members[0].link()
        client = links[0].client()
        client.lock("lock").acquire()
        links[0].cut()
        with pytest.raises(TimeoutError):
            client.with_timeout(0.1).put("key", "x")
        assert shared.fresh() is cluster
        assert client.closed
        assert all("closed" in repr(link) for link in links)
        assert shared.client.get("key") is None
