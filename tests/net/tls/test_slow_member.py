"""A member with too little CPU time completes handshakes, instead of only beginning them."""

import ssl
import time
from contextlib import ExitStack

import pytest

from kvorum.net.tls.channel import Channel
from tests.net.http1.serving import read_all, serving
from tests.net.tls.test_connections import ASK, client_hello, routes, who
from tests.support.certificates import Authority

pytestmark = pytest.mark.long

WAITING = 30


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@pytest.fixture
def begun():
    """One item for each hello that the server has begun to answer."""
    return []


@pytest.fixture(params=[False, True], ids=["uvloop", "asyncio"])
def server(request, authority, begun):
    """A server that needs 0.3 s for each hello."""
    pair, context = authority.issue("server"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair.cert, pair.key)
    context.sni_callback = lambda _, name, __: begun.append(name) or time.sleep(0.3)
    options = {"tls": context, "handshake_seconds": 600}
    with serving(routes, url="https://127.0.0.1:0", plain=request.param, listener_options=options) as running:
        yield running


def test_a_begun_handshake_does_not_wait_for_all_later_hellos(server, authority, begun):
    hello, *_ = client_hello(authority.context())
    with ExitStack() as stack:
        later = [stack.enter_context(server.connect()) for _ in range(WAITING)]
        first = stack.enter_context(server.connect())
        channel = Channel(authority.context(), server_side=False, server_name="localhost")
        channel.handshake(b"")
        first.sendall(channel.take_output())
        while not channel.handshake(first.recv(65536)):
            pass
        for client in later:
            client.sendall(hello)
        first.sendall(channel.encrypt(ASK))
        channel.add(read_all(first))
        assert channel.decrypt().endswith(b"ok")
        assert len(begun) < WAITING


def test_the_hellos_of_clients_that_have_given_up_are_not_answered(server, authority, begun):
    hello, *_ = client_hello(authority.context())
    for _ in range(WAITING):
        with server.connect() as client:
            client.sendall(hello)
    assert who(server, authority.context()) == b"None"
    assert len(begun) < WAITING
