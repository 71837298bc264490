"""The v2 proxy's forwarder in the test's process, with simulated members."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from kvorum.base.urls import Url, parse_url
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.server import HttpServer
from kvorum.net.listener import Listener
from kvorum.proxy.director import Director
from kvorum.proxy.forward import Forwarder
from kvorum.proxy.metrics import HttpProxyMetrics
from kvorum.server.integrity import WRONG_DATA
from kvorum.server.v2.store import LACKS_WRITES
from kvorum.telemetry.logging import Logger
from tests.cluster.peer.test_hostile import chunk, peer_that, saying

pytestmark = pytest.mark.long

NOWHERE = "http://127.0.0.1:1"


@asynccontextmanager
async def proxy(*members: str) -> AsyncIterator[tuple[Url, HttpClient]]:
    """Return a proxy that tries the members in this order, and a client."""
    log = Logger([])
    client, http = HttpClient(), HttpServer(log)
    director = Director(5.0, lambda _: None)
    assert not director.refresh(members)
    forwarder = Forwarder(client, director, HttpProxyMetrics(), (5.0, 5.0), log)
    http.route("*", "/", forwarder.handle)
    listener = Listener(log, http1=http, http2=GrpcServer(GrpcOptions()))
    url = listener.bind([parse_url("http://127.0.0.1:0")])[0]
    listener.start()
    try:
        yield url, client
    finally:
        client.close()
        await client.wait_closed()
        await listener.stop(0.1)


@pytest.mark.parametrize(("method", "copies"), [("PUT", 1), ("POST", 1), ("DELETE", 1), ("GET", 2)])
def test_a_write_without_an_answer_is_not_sent_to_the_next_member(method: str, copies: int) -> None:
    """Each member reads the request and resets the connection."""

    async def talk() -> None:
        async with (
            peer_that(saying(b"")) as (one, lines),
            peer_that(saying(b"")) as (two, more),
            proxy(one, two) as (url, client),
        ):
            answer = await client.request(method, url, "/v2/keys/a", body=b"value=1")
            assert answer.status == 502
            assert f"unable to get response from {copies} endpoint(s)" in answer.body.decode()
            assert len(lines) + len(more) == copies

    asyncio.run(talk())


def internal_error(cause: str) -> bytes:
    body = json.dumps({"errorCode": 300, "message": "Raft Internal Error", "cause": cause}).encode()
    return b"HTTP/1.1 500 Error\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


@pytest.mark.parametrize("method", ["GET", "PUT"])
@pytest.mark.parametrize("cause", [WRONG_DATA, LACKS_WRITES, "etcdserver: request timed out"])
def test_requests_leave_a_member_that_cannot_serve(method: str, cause: str) -> None:
    """Only an outvoted member has certainly not executed the write."""

    async def talk() -> None:
        fine = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        async with (
            peer_that(saying(internal_error(cause))) as (one, lines),
            peer_that(saying(fine)) as (two, _),
            proxy(one, two) as (url, client),
        ):
            statuses = [(await client.request(method, url, "/v2/keys/a")).status for _ in range(2)]
            assert statuses == [200 if method == "GET" or cause == WRONG_DATA else 500, 200]
            assert len(lines) == 1

    asyncio.run(talk())


@pytest.mark.parametrize(
    ("second", "status"), [(internal_error(WRONG_DATA), 500), (b"", 502)], ids=["all", "one"]
)
def test_a_refusal_is_passed_on_unless_another_member_may_have_written(second: bytes, status: int) -> None:
    async def talk() -> None:
        async with (
            peer_that(saying(internal_error(WRONG_DATA))) as (one, _),
            peer_that(saying(second)) as (two, _),
            proxy(one, two) as (url, client),
        ):
            answer = await client.request("PUT", url, "/v2/keys/a")
            assert (answer.status, WRONG_DATA in answer.body.decode()) == (status, status == 500)

    asyncio.run(talk())


def test_a_write_skips_an_unreachable_member() -> None:
    async def talk() -> None:
        said = saying(b"HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n")
        async with peer_that(said) as (two, lines), proxy(NOWHERE, two) as (url, client):
            assert (await client.request("PUT", url, "/v2/keys/a", body=b"value=1")).status == 201
            assert lines == ["PUT /v2/keys/a HTTP/1.1"]

    asyncio.run(talk())


def test_a_wait_ends_with_its_event_even_if_the_member_fails_then() -> None:
    """The member fails after the event, before the end of its response."""
    head = b"HTTP/1.1 200 OK\r\nX-Etcd-Index: 4\r\nTransfer-Encoding: chunked\r\n\r\n"
    event = b'{"action":"set","node":{"key":"/a","modifiedIndex":5}}\n'

    async def talk() -> None:
        async with peer_that(saying(head + chunk(event))) as (one, _), proxy(one) as (url, client):
            assert (await client.get(url, "/v2/keys/a?wait=true")).body == event

    asyncio.run(talk())


def test_a_wait_ends_without_an_event_if_its_repetition_is_refused() -> None:
    """For example, the history no longer has the index."""
    answers = [
        saying(b'HTTP/1.1 400 Bad Request\r\nContent-Length: 18\r\n\r\n{"errorCode":401}\n'),
        saying(b"HTTP/1.1 200 OK\r\nX-Etcd-Index: 4\r\nTransfer-Encoding: chunked\r\n\r\n"),
    ]

    async def talk() -> None:
        async with peer_that(lambda *ends: answers.pop()(*ends)) as (one, _), proxy(one) as (url, client):
            assert (await client.get(url, "/v2/keys/a?wait=true")).body == b""
            assert not answers

    asyncio.run(talk())


@pytest.mark.parametrize("before", ["", "http://member"])
@pytest.mark.parametrize("target", ["/v2/keys/a%3Fb?value=1", "/v2/keys/a%2541", "/v2/keys/%ff%0d%0a"])
def test_a_member_gets_the_escapes_of_the_client(before: str, target: str) -> None:
    async def talk() -> None:
        said = saying(b"HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n")
        async with peer_that(said) as (one, lines), proxy(one) as (url, client):
            assert (await client.request("PUT", url, before + target)).status == 201
            assert lines == [f"PUT {target} HTTP/1.1"]

    asyncio.run(talk())
