"""The connections of a program that serves many users, such as a proxy."""

import asyncio
import socket
import ssl
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest

from kvorum import embed
from kvorum.base import limits
from kvorum.client.address import Address, parse_address
from kvorum.client.errors import UnavailableError
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions, MemberConnection
from kvorum.net.http2 import frames
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3lock_pb2 import LockRequest
from tests.client.scripted import serving
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import Member

pytestmark = pytest.mark.long

STATUS: Final = "/etcdserverpb.Maintenance/Status"
PUT: Final = "/etcdserverpb.KV/Put"
LOCK: Final = "/v3lockpb.Lock/Lock"
WATCH: Final = "/etcdserverpb.Watch/Watch"


def addresses(cluster: Cluster) -> list[Address]:
    return [parse_address(member.endpoint) for member in cluster.members]


def creating(key: bytes) -> bytes:
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)).SerializeToString()


async def answering(pool: MemberPool) -> int:
    """Return the ID of the member that gets the calls."""
    answer = await pool.unary(STATUS, b"", timeout_seconds=20, repeatable=True)
    return pb.StatusResponse.FromString(answer).header.member_id


def test_all_calls_go_to_one_member_until_it_fails(cluster: Cluster) -> None:
    async def run() -> None:
        pool = MemberPool(addresses(cluster), ConnectionOptions(), one_member=True)
        first = cluster.members[0]
        before = {await answering(pool) for _ in range(10)}
        assert pool.last_address == parse_address(first.endpoint)
        await asyncio.to_thread(first.kill)
        after = {await answering(pool) for _ in range(10)}
        await asyncio.to_thread(first.start)
        after.add(await answering(pool))
        assert (len(before), len(after)) == (1, 1)
        assert before != after
        await pool.close()

    asyncio.run(run())


def test_a_call_with_a_short_timeout_connects() -> None:
    """After some failures, the client waits for seconds before it connects again."""

    async def run() -> None:
        port = free_port()
        pool = MemberPool([parse_address(f"127.0.0.1:{port}")], ConnectionOptions())
        with pytest.raises(UnavailableError):
            await pool.unary(STATUS, b"", timeout_seconds=1)
        async with serving(lambda served, stream, _: served.reply(stream, pb.StatusResponse()), port):
            await pool.unary(STATUS, b"", timeout_seconds=0.3)
        await pool.close()

    asyncio.run(run())


def test_open_calls_continue_when_the_endpoints_are_replaced(cluster: Cluster) -> None:
    async def run() -> None:
        first, second, _ = addresses(cluster)
        pool = MemberPool([first], ConnectionOptions())
        former = await answering(pool)
        watch = await pool.stream(WATCH)
        watch.write(creating(b"replaced"))
        assert await watch.read() is not None
        pool.replace([second])
        assert await answering(pool) != former
        await pool.unary(PUT, pb.PutRequest(key=b"replaced").SerializeToString())
        event = await watch.read()
        assert event is not None
        assert pb.WatchResponse.FromString(event).events[0].kv.key == b"replaced"
        assert not watch.connection.usable
        watch.cancel()
        await watch.connection.wait_closed()
        assert watch.connection.closed, "the connection stays open without a call"
        await pool.close()

    asyncio.run(run())


@pytest.mark.parametrize("one_member", [False, True])
def test_more_streams_than_a_connection_allows(cluster: Cluster, *, one_member: bool) -> None:
    """Proxies allow a hundred or so. The watches would hold up all other calls forever."""

    async def run() -> None:
        async with embed.Member(max_concurrent_streams=10) as member:
            others = addresses(cluster) if one_member else []
            pool = MemberPool(
                [parse_address(member.endpoint), *others], ConnectionOptions(), one_member=one_member
            )
            first = await answering(pool)
            watches = [await pool.stream(WATCH, timeout_seconds=5) for _ in range(30)]
            for watch in watches:
                watch.write(creating(b"many"))
                assert await watch.read() is not None
            assert await answering(pool) == first
            connections = {watch.connection for watch in watches}
            assert 3 <= len(connections) <= 7
            for watch in watches:
                watch.cancel()
            async with asyncio.timeout(5):
                for connection in connections:
                    if not connection.usable:
                        await connection.wait_closed()
            assert sum(connection.closed for connection in connections) >= len(connections) - 1
            await pool.close()

    asyncio.run(run())


@pytest.mark.parametrize("together", [1, 2 * limits.RESET_CREDIT])
def test_cancelled_streams_do_not_end_the_others(cluster: Cluster, together: int) -> None:
    """A member closes a connection with too many resets."""

    async def run() -> None:
        pool = MemberPool(addresses(cluster)[:1], ConnectionOptions(), one_member=True)
        watch = await pool.stream(WATCH)
        for _ in range(2 * limits.RESET_CREDIT // together):
            for stream in [await pool.stream(WATCH) for _ in range(together)]:
                stream.cancel()
        watch.write(creating(b"other"))
        assert await watch.read() is not None
        await pool.close()

    asyncio.run(run())


def test_calls_that_wait_for_a_lock_leave_room_for_others() -> None:
    async def run() -> None:
        async with embed.Member(max_concurrent_streams=10) as member:
            pool = MemberPool([parse_address(member.endpoint)], ConnectionOptions(), one_member=True)
            request = LockRequest(name=b"taken").SerializeToString()
            await pool.unary(LOCK, request)
            waiting = asyncio.gather(*(pool.unary(LOCK, request) for _ in range(10)), return_exceptions=True)
            assert await asyncio.create_task(answering(pool))  # it begins after those
            await pool.close()
            await waiting

    asyncio.run(run())


def test_a_writer_waits_for_a_member_that_does_not_read(cluster: Cluster) -> None:
    async def run() -> None:
        member = cluster.members[0]
        pool = MemberPool([parse_address(member.endpoint)], ConnectionOptions())
        watch = await pool.stream(WATCH)
        await asyncio.to_thread(member.pause)
        while not watch.unsent:
            watch.write(creating(b"x" * 100_000))
        waiting = asyncio.create_task(watch.drained())
        assert not (await asyncio.wait([waiting], timeout=0.1))[0]
        await asyncio.to_thread(member.resume)
        async with asyncio.timeout(20):
            await waiting
        assert not watch.unsent
        await pool.close()

    asyncio.run(run())


def test_a_call_without_timeout_does_not_wait_for_ever() -> None:
    async def run() -> None:
        dead = parse_address(f"127.0.0.1:{free_port()}")
        pool = MemberPool([dead], ConnectionOptions(), longest_wait_seconds=0.2)
        with pytest.raises(UnavailableError, match="connect") as caught:
            await pool.unary(PUT, b"")
        assert caught.value.unprocessed
        await pool.close()

    asyncio.run(run())


def test_names_without_an_answer_delay_no_other_member(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    over = threading.Event()
    look_up = socket.getaddrinfo

    def getaddrinfo(host: str, *arguments: Any, **more: Any) -> Any:
        if str(host).endswith(".test") and more.get("flags") != socket.AI_NUMERICHOST:
            over.wait()
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return look_up(host, *arguments, **more)

    async def run() -> None:
        lost = [parse_address(f"lost{number}.test:2379") for number in range(40)]
        found = parse_address(member.endpoint.replace("127.0.0.1", "localhost"))
        pool = MemberPool([*lost, found], ConnectionOptions())
        try:
            assert await answering(pool)
        finally:
            over.set()
            await pool.close()

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    asyncio.run(run())


def test_each_connection_uses_the_latest_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "ca")
    server, own = authority.issue("server"), authority.issue("client")
    contexts = [authority.context(), authority.context(own)]
    for context in contexts:
        context.set_alpn_protocols(["h2"])

    async def latest() -> ssl.SSLContext:
        return contexts.pop(0)

    async def run(address: Address) -> None:
        pool = MemberPool([address], ConnectionOptions(latest_context=latest))
        with suppress(UnavailableError):  # a missing certificate ends the call at once
            await answering(pool)
        assert await answering(pool)
        assert not contexts, "the member refuses a client without a certificate"
        await pool.close()

    flags = [
        f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
    ]  # fmt: skip
    with Member(process.kvorum(), tmp_path / "tls.etcd", flags=flags, client_scheme="https") as member:
        asyncio.run(run(parse_address(member.url)))


def test_a_silent_member_is_noticed_without_calls_if_asked_for() -> None:
    async def run() -> None:
        received = bytearray()
        ended = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(frames.settings_frame({}))
            received.extend(await reader.read())
            writer.close()
            ended.set()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        address = parse_address(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        options = ConnectionOptions(
            keepalive_seconds=0.05, keepalive_timeout_seconds=0.05, keepalive_without_calls=True
        )
        connection = await MemberConnection.open(address, options)
        async with asyncio.timeout(20):
            await ended.wait()
        assert frames.frame(frames.PING, 0, 0, b"kvorum??") in received
        assert not connection.usable
        server.close()
        await server.wait_closed()

    asyncio.run(run())


def test_each_ping_is_answered_although_no_call_takes_the_answer_along() -> None:
    async def run() -> None:
        answered = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(frames.settings_frame({}))
            await reader.readuntil(frames.frame(frames.SETTINGS, frames.ACK, 0))
            for payload in (b"first...", b"second.."):
                writer.write(frames.frame(frames.PING, 0, 0, payload))
                await reader.readuntil(frames.frame(frames.PING, frames.ACK, 0, payload))
            writer.close()
            answered.set()

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server, asyncio.timeout(20):
            address = parse_address(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            connection = await MemberConnection.open(address, ConnectionOptions())
            await answered.wait()
            connection.close("the test has ended")
            await connection.wait_closed()

    asyncio.run(run())


def test_the_client_still_pauses_after_a_long_outage() -> None:
    """The pause doubles with each failure, and no float can hold 2 to the power of 1,024."""

    async def run() -> None:
        pool = MemberPool([parse_address(f"127.0.0.1:{free_port()}")], ConnectionOptions())
        (endpoint,) = pool._endpoints
        for _ in range(1030):
            before = asyncio.get_running_loop().time()
            await pool._open(endpoint)
            assert endpoint.retry_at > before
        await pool.close()

    asyncio.run(run())
