"""The connections of the client: how they are named, replaced and closed."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import anyio
import pytest
import uvloop
from cryptography.hazmat.primitives import serialization

from kvorum.client import AsyncClient, Client, Tls, UnavailableError
from kvorum.client.address import parse_address
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.process import Member


@pytest.mark.long
@pytest.mark.parametrize("seconds_to_connect", [0, 0.3])
def test_renewals_leave_a_connection_that_has_died_in_silence(
    seconds_to_connect: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A firewall has forgotten it. A PING would show that only after the end of the lease."""
    renewals: list[Served] = []
    greet = Served.connection_made

    def greet_late(served: Served, transport: asyncio.Transport) -> None:
        transport.pause_reading()
        asyncio.get_running_loop().call_later(seconds_to_connect, greet, served, transport)
        asyncio.get_running_loop().call_later(seconds_to_connect, transport.resume_reading)

    monkeypatch.setattr(Served, "connection_made", greet_late)

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("LeaseGrant"):
            served.reply(stream, pb.LeaseGrantResponse(ID=7, TTL=4))
        elif path.endswith("LeaseRevoke"):
            served.reply(stream, pb.LeaseRevokeResponse())
        elif renewals:
            served.reply(stream, pb.LeaseKeepAliveResponse(ID=7, TTL=60), status=None)
        else:
            served.silent = True
            renewals.append(served)

    async def run() -> None:
        async with (
            serving(answer) as (endpoint, _),
            AsyncClient(endpoint) as client,
            client.lease(4) as lease,
        ):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(4.3):
                    await lease.wait_lost()

    asyncio.run(run())


def test_a_lease_whose_grant_took_most_of_its_time_is_granted_again() -> None:
    granted: list[int] = []

    def answer(served: Served, stream: int, path: str) -> None:
        def reply() -> None:
            served.reply(stream, pb.LeaseGrantResponse(ID=len(granted), TTL=1 if len(granted) == 1 else 60))
            served.flush()

        granted.append(stream)
        asyncio.get_running_loop().call_later(1 if len(granted) == 1 else 0, reply)

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            lease = client.lease(1)
            await lease.grant()
            assert (lease.id, lease.lost) == (2, False)

    asyncio.run(run())


def test_a_cancel_scope_of_anyio_closes_the_connections() -> None:
    """anyio cancels each wait until the scope has ended, also those of ``close``."""

    async def run() -> None:
        async with serving(lambda served, stream, _: served.reply(stream, pb.PutResponse())) as served:
            endpoint, connections = served
            with anyio.CancelScope() as scope:
                async with AsyncClient(endpoint) as client:
                    await client.put("a", "b")
                    scope.cancel()
                    await asyncio.Event().wait()
            async with asyncio.timeout(5):
                await connections[0].closed.wait()

    asyncio.run(run())


@pytest.mark.parametrize("text", ["a", "a:1", "http://[::1]:2", "https://a:3", "unix:a:4", "unixs:///a/b"])
def test_an_endpoint_is_named_with_its_scheme(text: str) -> None:
    """A call that names a member otherwise would open another connection, and perhaps without TLS."""
    assert parse_address(parse_address(text).endpoint) == parse_address(text)


@pytest.mark.parametrize("text", ["http://:1", "HTTP://localhost:1", "http://localhost:1/v3"])
def test_endpoints_that_etcdctl_accepts(text: str) -> None:
    assert parse_address(text) == parse_address("http://localhost:1")


def test_calls_without_a_timeout_do_not_wait_for_a_member_that_is_down() -> None:
    endpoint = f"127.0.0.1:{free_port()}"
    with Client(endpoint, timeout=0.5) as client:
        with pytest.raises(UnavailableError, match="no member responds"):
            client.maintenance.defragment(endpoint)
        with pytest.raises(UnavailableError, match="no member responds"):
            client.compact(1, physical=True)


def test_an_encrypted_key_is_named(tmp_path: Path) -> None:
    own = Authority(tmp_path).issue("ann")
    key = serialization.load_pem_private_key(own.key.read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"secret")
    own.key.write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    )
    with pytest.raises(OSError, match=f"{own.key.name}: the key is encrypted"):
        AsyncClient("https://127.0.0.1:1", tls=Tls(cert=str(own.cert), key=str(own.key)))


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_a_write_avoids_a_connection_that_ended_while_the_loop_was_blocked(
    new_loop: Callable[[], asyncio.AbstractEventLoop], kvorum: Member
) -> None:
    """An async test kills a member in this way. A write to the dead connection could not be repeated."""

    async def scenario() -> None:
        async with AsyncClient(kvorum.endpoint) as client, client.watch("a") as watch:
            await client.put("a", "1")
            kvorum.kill()
            kvorum.start()
            await asyncio.gather(client.get("a"), client.put("a", "2"))
            assert [(await anext(watch)).value for _ in range(2)] == [b"1", b"2"]

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(scenario())
