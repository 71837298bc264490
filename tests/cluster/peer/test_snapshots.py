"""Snapshots between two members: complete, cut off on either side, or refused."""

import asyncio
import gc
import hashlib
import weakref
from collections.abc import AsyncIterator
from typing import Final

import pytest

from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.cluster.peer.codec import frame, frame_parts
from kvorum.raft.types import MSG_SNAP, MSG_VOTE, ConfState, Message, Snapshot, SnapshotMetadata
from kvorum.telemetry.metrics import Metrics
from tests.cluster.peer.fake_member import FakeMember, Pieces
from tests.cluster.peer.test_transport import A, B, Run, pair, run, vote

__all__ = ["run"]

SNAPSHOT: Final = Snapshot(b'{"v2":"store"}', SnapshotMetadata(ConfState((A, B)), 70, 3))
ASKED: Final = Message(MSG_SNAP, to=B, from_=A, term=4)


def database(size: int) -> list[bytes]:
    """Return pieces that differ, so that a lost or repeated one is noticed."""
    step = 100_000
    count = -(-size // step)
    return [hashlib.sha256(b"%d" % n).digest() * (step // 32 + 1) for n in range(count)]


def whole_message() -> Message:
    return Message(MSG_SNAP, to=B, from_=A, term=4, snapshot=SNAPSHOT)


def test_a_complete_snapshot(run: Run) -> None:
    async def talk() -> None:
        async with pair() as (a, b):
            pieces = database(3_000_000)
            a.outgoing = outgoing = Pieces(SNAPSHOT, pieces)
            a.transport.send([ASKED, vote(B, A)])
            await a.until(lambda: bool(a.snapshots))
            assert a.snapshots == [(B, True)]
            assert b.databases == [(whole_message(), b"".join(pieces))]
            assert outgoing.closed == 1
            assert a.logged("sent database snapshot")
            assert b.logged("received and saved database snapshot")
            counted = b.transport.metrics
            assert counted.snapshots_received["a"] == 1
            assert counted.snapshots_receiving["a"] == 0
            assert a.transport.metrics.snapshot_send_seconds["b"].count == 1
            assert b.received == [
                vote(B, A)
            ]  # `receive_snapshot` passes the MsgSnap to Raft, not the transport

    run(talk())


def test_a_large_v2_tree_is_framed_without_a_copy_and_arrives(run: Run) -> None:
    snapshot = Snapshot(b"".join(database(3_000_000)), SNAPSHOT.metadata)
    message = Message(MSG_SNAP, to=B, from_=A, term=4, snapshot=snapshot)
    parts = frame_parts(message)
    assert any(part is snapshot.data for part in parts)
    assert b"".join(parts) == frame(message)

    async def talk() -> None:
        async with pair() as (a, b):
            a.outgoing = Pieces(snapshot, [b"database"])
            a.transport.send([ASKED])
            await a.until(lambda: bool(a.snapshots))
            assert b.databases == [(message, b"database")]

    run(talk())


@pytest.mark.parametrize("fault", ["the disk failed", "short"])
def test_a_sender_that_fails_leaves_nothing(run: Run, fault: str) -> None:
    async def talk() -> None:
        async with pair() as (a, b):
            pieces = database(500_000)
            size = sum(map(len, pieces)) + 1000
            broken = OSError(fault) if fault != "short" else None
            a.outgoing = outgoing = Pieces(SNAPSHOT, pieces, size=size, fault=broken)
            a.transport.send([ASKED])
            await a.until(lambda: bool(a.snapshots))
            assert a.snapshots == [(B, False)]
            assert a.lost == [B]
            assert outgoing.closed == 1
            await b.until(lambda: bool(b.broken))
            assert b.broken[0].startswith("ConnectionError")
            assert not b.databases
            assert b.transport.metrics.snapshot_receive_failures["a"] == 1
            assert a.transport.metrics.snapshots_sending["b"] == 0
            page = Metrics()
            a.transport.metrics.bind(page)
            assert b'etcd_network_snapshot_send_failures{To="b"} 1\n' in page.render()
            # the next one is accepted
            a.outgoing = Pieces(SNAPSHOT, pieces)
            a.transport.send([ASKED])
            await a.until(lambda: len(a.snapshots) == 2)
            assert a.snapshots[1] == (B, True)

    run(talk())


def test_a_receiver_that_fails_reports_its_error(run: Run) -> None:
    async def talk() -> None:
        async with pair() as (a, b):
            b.refuse_database = OSError("no space left on device")
            a.outgoing = Pieces(SNAPSHOT, database(10_000_000))
            a.transport.send([ASKED])
            await a.until(lambda: bool(a.snapshots))
            assert a.snapshots == [(B, False)]
            assert a.logged("unexpected http status 500 while posting to")
            assert b.logged("failed to save incoming database snapshot")

    run(talk())


def test_a_missing_snapshot_is_reported_to_raft(run: Run) -> None:
    async def talk() -> None:
        async with pair() as (a, _):
            a.transport.send([ASKED])
            await a.until(lambda: a.snapshots == [(B, False)])
            a.transport.send([Message(MSG_SNAP, to=0xC, from_=A, term=4)])
            assert a.snapshots[1] == (0xC, False)

    run(talk())


def test_one_upload_at_a_time(run: Run) -> None:
    async def talk() -> None:
        async with pair() as (a, b):
            opened: list[bool] = []
            go = asyncio.Event()

            class Slow(Pieces):  # type: ignore[misc]
                async def pieces(self) -> AsyncIterator[bytes]:
                    opened.append(True)
                    await go.wait()
                    yield b"end"

            a.outgoing = Slow(SNAPSHOT, [b"end"])
            a.transport.send([ASKED])
            a.transport.send([ASKED])
            await b.until(lambda: bool(b.logged("receiving database snapshot")))
            go.set()
            await a.until(lambda: bool(a.snapshots))
            assert a.snapshots == [(B, True)]
            assert len(opened) == len(b.databases) == 1

    run(talk())


def test_the_snapshot_for_a_member_that_is_removed_meanwhile_is_freed(run: Run) -> None:
    """A member collects garbage rarely, so no cycle may refer to the snapshot."""

    class Endless(Pieces):  # type: ignore[misc]
        async def pieces(self) -> AsyncIterator[bytes]:
            yield b"begin"
            await asyncio.Event().wait()

    async def talk() -> None:
        async with pair() as (a, b):
            a.outgoing = Endless(SNAPSHOT, [b"begin", b"end"])
            outgoing = weakref.ref(a.outgoing, lambda _: a.changed.set())
            a.transport.send([ASKED])
            await b.until(lambda: bool(b.logged("receiving database snapshot")))
            a.outgoing = None
            a.transport.remove_peer(B)
            await a.until(lambda: outgoing() is None)

    gc.disable()
    try:
        run(talk())
    finally:
        gc.enable()


async def begin_upload(
    local: FakeMember, body: bytes, claimed: int
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Upload the first bytes."""
    reader, writer = await asyncio.open_connection(local.url.host, int(local.url.port))
    lines = ["POST /raft/snapshot HTTP/1.1", "Host: x", f"Content-Length: {claimed}", "Connection: close"]
    lines += [f"{name}: {value}" for name, value in local.transport.identity.headers]
    writer.write("\r\n".join((*lines, "", "")).encode() + body)
    return reader, writer


async def post_endless(local: FakeMember, body: bytes) -> bytes:
    """Begin an upload without ending it. Returns the answer."""
    reader, writer = await begin_upload(local, body, 1 << 30)
    try:
        return await reader.read()
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


async def post_raw(local: FakeMember, sender: int, body: bytes, claimed: int) -> bytes:
    """Upload bytes and close our side. Returns the answer."""
    reader, writer = await begin_upload(local, body, claimed)
    try:
        if claimed > len(body):
            await local.until(lambda: bool(local.logged("receiving database snapshot")))
            writer.transport.abort()
            return b""
        return await reader.read()
    finally:
        writer.close()


def test_an_upload_that_is_cut_off(run: Run) -> None:
    async def talk() -> None:
        async with FakeMember(B) as b:
            head = frame(whole_message())
            await post_raw(b, A, head + b"x" * 1000, len(head) + 2000)
            await b.until(lambda: bool(b.broken))
            assert b.broken[0].startswith("ConnectionError")
            assert not b.databases

    run(talk())


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        (b"", 400, b"failed to decode raft message (EOF)\n"),
        (b"\x00" * 3, 400, b"failed to decode raft message (unexpected EOF)\n"),
        (b"\x00" * 7 + b"\x09", 400, b"failed to decode raft message (EOF)\n"),
        (b"\x00" * 7 + b"\x09abc", 400, b"failed to decode raft message (unexpected EOF)\n"),
        (b"\xff" * 16, 400, b"failed to decode raft message (rafthttp: error limit exceeded)\n"),
        (frame(Message(MSG_VOTE, to=B, from_=A)), 400, b"wrong raft message type\n"),
        (
            frame(Message(MSG_SNAP, to=A, from_=A)),
            500,
            b"failed to process raft message (cannot process message to mismatch member)\n",
        ),
    ],
)
def test_invalid_uploads(body: bytes, status: int, text: bytes) -> None:
    async def talk() -> None:
        async with FakeMember(B) as b:
            answer = await post_raw(b, A, body, len(body))
            assert answer.startswith(b"HTTP/1.1 %d " % status)
            assert answer.endswith(b"\r\n\r\n" + text)
            assert not b.databases

    asyncio.run(talk())


def test_simultaneous_uploads_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.cluster.peer.handlers.PEER_SNAPSHOT_UPLOADS", 0)

    async def talk() -> None:
        async with FakeMember(B) as b:
            answer = await post_raw(b, A, b"", 0)
            assert answer.startswith(b"HTTP/1.1 503 ")

    asyncio.run(talk())


def test_endless_uploads_do_not_block_others(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    # As if each upload had begun a second earlier. uvloop's clock may stand still between two uploads.
    monkeypatch.setattr(limits, "PEER_SNAPSHOT_TRIAL_SECONDS", -1.0)
    monkeypatch.setattr(limits, "PEER_SNAPSHOT_BYTES_PER_SECOND", 1 << 50)
    monkeypatch.setattr("kvorum.cluster.peer.handlers.PEER_SNAPSHOT_UPLOADS", 1)

    async def talk() -> None:
        async with pair() as (a, b):
            head = frame(whole_message())
            stuck = asyncio.create_task(post_endless(b, head))
            await b.until(lambda: bool(b.logged("receiving database snapshot")))
            a.outgoing = Pieces(SNAPSHOT, [b"whole"])
            a.transport.send([ASKED])
            await a.until(lambda: bool(a.snapshots))
            assert a.snapshots == [(B, True)]
            assert b.databases == [(whole_message(), b"whole")]
            assert await stuck == b"", "its connection is closed"

    run(talk())


@pytest.mark.long
def test_the_upload_of_a_leader_that_hangs_ends_when_another_one_begins(run: Run) -> None:
    """The new leader's snapshot may have the same index, and no write is possible until it is installed."""

    async def talk() -> None:
        async with pair() as (a, b):
            stuck = asyncio.create_task(post_endless(b, frame(whole_message()) + bytes(10_000_000)))
            await b.until(lambda: bool(b.logged("receiving database snapshot")))
            for attempt in range(1, 100):
                a.outgoing = Pieces(SNAPSHOT, [b"whole"])
                a.transport.send([ASKED])
                await a.until(lambda sent=attempt: len(a.snapshots) == sent)  # type: ignore[misc]
                if (await asyncio.wait([stuck], timeout=0.1))[0]:
                    break
            assert b.logged("ended snapshot uploads that were too slow, because another one begins")

    run(talk())


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0 B"), (9, "9 B"), (82, "82 B"), (999, "999 B"), (1000, "1.0 kB"), (20480, "20 kB"),
     (1_500_000, "1.5 MB"), (16_777_216, "17 MB"), (2_000_000_000, "2.0 GB"), (999_999, "1000 kB")],
)  # fmt: skip
def test_sizes_in_the_log(size: int, text: str) -> None:
    """The texts are those of go-humanize's ``Bytes``, which etcd's log uses."""
    assert human_bytes(size) == text
