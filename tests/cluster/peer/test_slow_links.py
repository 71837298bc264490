"""Streams and POSTs on links that are slow, blocked or just repaired."""

import pytest

from kvorum.base import limits
from kvorum.cluster.peer.codec import MSGAPP_HEARTBEAT
from tests.cluster.peer.fake_member import FakeMember
from tests.cluster.peer.test_transport import A, B, Run, append, run, vote
from tests.support.ports import free_port

pytestmark = pytest.mark.long

__all__ = ["run"]


def test_a_blocked_stream_ends_before_its_buffer_is_full(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PEER_HEARTBEAT_SECONDS", 0.05)
    monkeypatch.setattr("kvorum.cluster.peer.writer.PEER_WRITE_SECONDS", 0.3)

    async def talk() -> None:
        async with FakeMember(A) as a:
            a.transport.add_peer(B, [a.url])
            await a.dial(B, kind="msgapp", buffer_bytes=4096)
            a.transport.send([append(0, 1, 100_000)])
            await a.until(lambda: bool(a.logged("lost TCP streaming connection")))

    run(talk())


def test_a_slow_stream_stays_open_while_bytes_arrive(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """The peer reads too little for the kernel to accept more from the transport's buffer."""
    monkeypatch.setattr(limits, "PEER_HEARTBEAT_SECONDS", 3600)
    monkeypatch.setattr("kvorum.cluster.peer.writer.PEER_WRITE_SECONDS", 0)

    async def talk() -> None:
        async with FakeMember(A) as a:
            a.transport.add_peer(B, [a.url])
            stream = await a.dial(B, kind="msgapp", buffer_bytes=4096)
            writer = a.transport.peer(B).msgapp_writer
            for index in range(100):
                a.transport.send([append(index, 1, 100_000)])
            for _ in range(5):
                await stream.chunk()
                writer.send_heartbeat(MSGAPP_HEARTBEAT)
                assert writer.is_connected

    run(talk())


def test_no_append_overtakes_a_large_one_that_is_posted(run: Run) -> None:
    async def talk() -> None:
        async with FakeMember(A) as a, FakeMember(B) as b:
            a.transport.add_peer(B, [b.url])
            sent = [append(0, 1, 4_000_000), append(1, 1, 100_000), append(2, 0)]
            a.transport.send(sent)
            b.transport.add_peer(A, [a.url])
            await b.until(lambda: len(b.received) == len(sent))
            assert [message.index for message in b.received] == [0, 1, 2]

    run(talk())


def test_appends_continue_after_a_large_one_has_failed(run: Run) -> None:
    async def talk() -> None:
        async with FakeMember(A) as a, FakeMember(B) as b:
            a.transport.add_peer(B, [f"http://127.0.0.1:{free_port()}"])
            a.transport.send([append(0, 1, 100_000), append(1)])
            await a.until(lambda: a.lost == [B])
            a.transport.update_peer(B, [b.url])
            a.transport.send([append(0, 0)])
            await b.until(lambda: b.received == [append(0, 0)])

    run(talk())


def test_a_failed_post_does_not_restart_the_appends_on_a_stream(run: Run) -> None:
    async def talk() -> None:
        async with FakeMember(A) as a:
            a.transport.add_peer(B, [f"http://127.0.0.1:{free_port()}"])
            await a.dial(B, kind="msgapp")
            a.transport.send([vote(B, A)])
            await a.until(lambda: bool(a.unsent))
            assert not a.lost

    run(talk())
