"""Sends snapshots to a peer: a MsgSnap followed by the database, in one POST.

Raft asks for one snapshot at a time. The database is opened when sending starts, so that it is as new as
possible, and is read as fast as the peer receives it. Source of behaviour: etcd
``rafthttp/snapshot_sender.go``.

The direct form (``storage/snapshot/record_stream.py``) has a path of its own, which names the form and the
database format. Before each snapshot, a GET of that path asks whether the peer has it. If the peer is
restarted with another program after its answer, the POST finds no such path and fails. So no member ever
reads a form that it does not know.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Final, final

from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.base.urls import Url
from kvorum.cluster.peer.codec import frame_parts
from kvorum.cluster.peer.interfaces import SnapshotToSend
from kvorum.cluster.peer.peer_context import Link
from kvorum.cluster.peer.pipeline import check_post
from kvorum.net.http1.client import ClientResponse
from kvorum.raft.types import Message, Snapshot
from kvorum.storage.snapshot.record_stream import DIRECT_FORM

PEER_SNAPSHOT_RESPONSE_SECONDS: Final = 300.0
"""Longest time from an upload's last byte to its response. The peer syncs the file (etcd: TCP's timeout)."""

SNAPSHOT_PATH: Final = "/raft/snapshot"
DIRECT_PATH: Final = f"/raft/kvorum-snapshot/{DIRECT_FORM}"
SOURCE: Final = "sendMsgSnap"


@final
class SnapshotSender:
    """Sends snapshots to one peer, and reports the result of each."""

    def __init__(self, link: Link) -> None:
        self._link: Final = link
        self._task: asyncio.Task[None] | None = None

    def send(self, message: Message) -> None:
        """Send a new snapshot in place of the one in ``message``, unless one is already being sent."""
        if self._task is None or self._task.done():
            self._task = self._link.tasks.spawn(self._send(message))

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            self._task = None  # its traceback refers to the snapshot's v2 tree

    async def _send(self, message: Message) -> None:
        link = self._link
        snapshot: SnapshotToSend | None = None
        fields: dict[str, object] = {"snapshot-index": message.snapshot.metadata.index,
                                     "remote-peer-id": link.name}  # fmt: skip
        url = link.picker.pick()
        link.metrics.snapshots_sending[link.name] += 1
        started = asyncio.get_running_loop().time()
        try:
            # Raft continues from the index in ``message``. If the log were compacted past that index now,
            # Raft could request a second snapshot before the peer has acknowledged the first.
            with link.member.keeping_log():
                direct = await self._reads_direct_form(url)
            snapshot = await link.member.open_snapshot(link.peer_id, direct)
            fields |= {"snapshot-index": snapshot.snapshot.metadata.index, "bytes": snapshot.size,
                       "size": human_bytes(snapshot.size)}  # fmt: skip
            fields["form"] = DIRECT_FORM if snapshot.is_direct else "bbolt"
            link.log.info("sending database snapshot", fields)
            size = await self._post(url, message, snapshot)
        except Exception as error:
            link.log.warn("failed to send database snapshot", {**fields, "error": error})
            link.post_failed(url, "post", SOURCE, error)
            link.metrics.snapshot_send_failures[link.name] += 1
            link.member.unreachable(link.peer_id)
            link.member.snapshot_sent(link.peer_id, False)
        else:
            link.log.info("sent database snapshot", {**fields, "bytes": size, "size": human_bytes(size)})
            link.status.activate()
            link.metrics.sent_bytes[link.name] += size
            link.metrics.snapshots_sent[link.name] += 1
            link.metrics.snapshot_send_seconds[link.name].observe(asyncio.get_running_loop().time() - started)
            link.member.snapshot_sent(link.peer_id, True)
        finally:
            link.metrics.snapshots_sending[link.name] -= 1
            if snapshot is not None:
                snapshot.close()

    async def _reads_direct_form(self, url: Url) -> bool:
        """Ask the peer whether it reads this member's direct form. Raises OSError."""
        response = await self._link.posts.get(url, DIRECT_PATH, timeout_seconds=limits.PEER_READ_SECONDS)
        return response.status == 200 and response.body == DIRECT_FORM.encode()

    async def _post(self, url: Url, message: Message, snapshot: SnapshotToSend) -> int:
        """Upload the snapshot, and return the size of its database.

        Raises OSError, MemberRemovedError, or any error from reading the snapshot.
        """
        link, path = self._link, DIRECT_PATH if snapshot.is_direct else SNAPSHOT_PATH
        head = frame_parts(with_snapshot(message, snapshot.snapshot))
        size = 0

        async def body() -> AsyncIterator[bytes]:
            nonlocal size
            for piece in _in_pieces(head):
                yield piece
            async for piece in snapshot.pieces():
                size += len(piece)
                yield piece

        async with await link.posts.open(
            "POST",
            url,
            path,
            headers=(("Content-Type", "application/octet-stream"), *link.identity.headers),
            body=body(),
            size=None if snapshot.is_direct else sum(map(len, head)) + snapshot.size,
            answer_seconds=PEER_SNAPSHOT_RESPONSE_SECONDS,
        ) as response:
            async with asyncio.timeout(limits.PEER_READ_SECONDS):
                text = await response.read_all(limits.PEER_RESPONSE_HEADER_BYTES)
            check_post(link, ClientResponse(response.head, text), f"{url}{path}")
        return size


def _in_pieces(head: list[bytes]) -> Iterator[bytes]:
    """Yield the parts of the message, joined or cut to the size of a piece."""
    size = limits.SNAPSHOT_PIECE_BYTES
    waiting = b""
    for part in head:
        for at in range(0, len(part), size):
            waiting += part[at : at + size]
            if len(waiting) >= size:
                yield waiting
                waiting = b""
    yield waiting


def with_snapshot(message: Message, snapshot: Snapshot) -> Message:
    """Return a copy of a MsgSnap with another snapshot."""
    return Message(
        message.type,
        to=message.to,
        from_=message.from_,
        term=message.term,
        log_term=message.log_term,
        index=message.index,
        entries=message.entries,
        commit=message.commit,
        snapshot=snapshot,
        reject=message.reject,
        reject_hint=message.reject_hint,
        context=message.context,
    )
