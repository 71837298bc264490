"""Messages from other members that must change nothing: refused ones, and useless snapshots."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.net.http1.client import HttpClient
from kvorum.raft.codec import encode_message
from kvorum.raft.types import MSG_APP, MSG_PROP, MSG_SNAP, ConfState, Message, Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from tests.support.client import Client
from tests.support.counting.turns import watched_turns
from tests.support.inside import Inside, running_inside
from tests.support.ports import free_port

STRANGER = 7


def snapshot(inside: Inside, index: int, term: int) -> Message:
    member = inside.node.position.member_id
    metadata = SnapshotMetadata(ConfState(tuple(sorted((member, STRANGER)))), index, term)
    return Message(MSG_SNAP, to=member, from_=STRANGER, term=term, snapshot=Snapshot(metadata=metadata))


def add_learner(inside: Inside) -> None:
    """Give the member a peer, because a cluster of one refuses all messages before it reads them."""
    with Client(inside.endpoint) as client:
        client.member_add(f"http://127.0.0.1:{free_port()}", learner=True)


async def send(inside: Inside, message: Message) -> None:
    """Send the member its own database as that of a snapshot."""
    callbacks = inside.member.running.core.transport.callbacks
    outgoing = await callbacks.source.open_for_member()

    async def pieces() -> AsyncIterator[bytes]:
        async for piece in outgoing.pieces():
            yield piece

    await callbacks.receive_snapshot(message, pieces(), outgoing.is_direct)
    outgoing.close()


@pytest.mark.slow
def test_outdated_snapshots_do_not_block_the_next(tmp_path: Path) -> None:
    """Raft ignores snapshots from a deposed leader. Any number of them must leave space for a valid one."""
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        client.put(b"key", b"value")
        for index in (1000, 1010, 1020, 1030):
            inside.run(send(inside, snapshot(inside, index, term=1)))
            assert not inside.member.running.core.transport.callbacks.sink.has(index)
        assert client.get(b"key") == b"value"


def test_a_snapshot_without_its_database_changes_nothing(tmp_path: Path) -> None:
    """Accepting it would stop the member, now and at every later start."""
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        client.put(b"key", b"value")
        add_learner(inside)
        identity = MemberIdentity(STRANGER, inside.node.cluster.id)
        (url,) = inside.node.cluster.members[inside.node.position.member_id].peer_urls
        body = encode_message(snapshot(inside, 1000, term=99))

        async def post() -> int:
            peer = HttpClient(keep_alive=False)
            answer = await peer.post(url, "/raft", body, headers=identity.headers)
            peer.close()
            return answer.status

        assert asyncio.run(post()) == 204
        client.put(b"key", b"another")
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        assert client.get(b"key") == b"another"


@pytest.mark.interpreted
def test_messages_for_another_member_do_not_block_the_loop(tmp_path: Path) -> None:
    """Their entries are not decoded."""
    with running_inside(tmp_path / "member") as inside:
        add_learner(inside)
        identity = MemberIdentity(STRANGER, inside.node.cluster.id)
        (url,) = inside.node.cluster.members[inside.node.position.member_id].peer_urls
        entry = b"\x3a\x04\x08\x00\x10\x01"
        body = encode_message(Message(MSG_APP, to=STRANGER, from_=STRANGER)) + 20_000 * entry

        async def post() -> int:
            peer = HttpClient(keep_alive=False)
            answer = await peer.post(url, "/raft", body, headers=identity.headers)
            peer.close()
            return answer.status

        with watched_turns(inside) as turns:
            assert asyncio.run(post()) == 500
        turns.check()


def test_unknown_senders_are_not_recorded(tmp_path: Path) -> None:
    with running_inside(tmp_path / "member") as inside:
        member, transport = inside.node.position.member_id, inside.member.running.core.transport

        def receive() -> list[int]:
            for sender in (member, *range(1000, 2000)):
                transport.callbacks.receive(Message(MSG_PROP, to=member, from_=sender))
            return list(transport.notices._asked_at)

        assert inside.call(receive) == [member]


@pytest.mark.long
def test_a_stop_while_a_snapshot_is_written_to_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    """The snapshot reaches the log while the connections to the peers are being closed."""
    request.addfinalizer(lambda: failpoint.configure(""))
    with running_inside(tmp_path / "member") as inside:
        ports = inside.member._ports
        close = ports.stop_peers

        async def close_slowly(grace_seconds: float) -> None:
            await asyncio.sleep(0.6)
            await close(grace_seconds)

        monkeypatch.setattr(ports, "stop_peers", close_slowly)
        failpoint.configure("wal_before_fsync=sleep(0.3)")
        inside.run(send(inside, snapshot(inside, 1000, term=99)))
    assert not inside.member.failed.done(), inside.member.failed.result()
