"""Handlers for the requests of other members: messages by POST, streams, snapshot uploads, probes.

The checks, their order, status codes and texts are etcd's (``rafthttp/http.go``). After a valid request for a
stream, its connection is taken from the HTTP server and given to a `StreamWriter`.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import partial
from typing import Any, Final, final

from kvorum import ETCD_VERSION
from kvorum.base import limits
from kvorum.base.duration import Duration
from kvorum.base.golang import human_bytes
from kvorum.cluster.peer import headers
from kvorum.cluster.peer.codec import StreamError, decoded
from kvorum.cluster.peer.peer import LOCAL_TYPES, MESSAGE_PATH, MSGAPP_PATH, refusal
from kvorum.cluster.peer.pipeline import RAFT_PATH
from kvorum.cluster.peer.probing import PROBING_PATH, health
from kvorum.cluster.peer.snapshots import DIRECT_PATH, SNAPSHOT_PATH
from kvorum.cluster.peer.writer import OutgoingStream
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.raft.codec import CodecError, decode_addresses, decode_message
from kvorum.raft.types import MESSAGE_NAMES, MSG_SNAP, Message
from kvorum.storage.snapshot.record_stream import DIRECT_FORM
from kvorum.telemetry.closed_connections import Refusals
from kvorum.telemetry.logging import hex_id
lazy from kvorum.cluster.peer.transport import PeerTransport

PEER_SNAPSHOT_UPLOADS: Final = 4
"""Uploads received at once. The leader sends one; one from a former leader may still be running (etcd: no
bound)."""
PEER_SNAPSHOT_SILENCE_SECONDS: Final = 1.0
"""An upload that is silent for this long also ends then. Its leader may hang, and have a successor."""

_STREAM_HEAD: Final = (
    "HTTP/1.1 200 OK\r\n"
    "X-Etcd-Cluster-Id: {cluster}\r\n"
    f"X-Server-Version: {ETCD_VERSION}\r\n"
    f"{headers.KVORUM_HEADER}: {headers.KVORUM_RELEASE}\r\n"
    "{date}"
    "Transfer-Encoding: chunked\r\n\r\n"
)
_LENGTH_BYTES: Final = 8
_OTHER_HISTORY: Final = "the members are not known to have the same history"
_UNKNOWN_SENDER: Final = "UNKNOWN_SNAPSHOT_SENDER"


@final
class RaftHandlers:
    """The routes below ``/raft``."""

    def __init__(self, peers: PeerTransport, wall_clock: Callable[[], float], refusals: Refusals) -> None:
        self._refusals: Final = refusals
        self._peers: Final = peers
        self._identity: Final = peers.identity
        self._member: Final = peers.member
        self._metrics: Final = peers.metrics
        self._log: Final = peers.log
        self._wall_clock: Final = wall_clock
        self._local: Final = hex_id(peers.identity.member_id)
        self._cluster_header: Final = (("X-Etcd-Cluster-Id", hex_id(peers.identity.cluster_id)),)
        self._streams: Final[dict[OutgoingStream, None]] = {}
        self._streams_lost: Final = asyncio.Event()
        self._uploads: Final[dict[asyncio.Task[HttpResponse], _Body]] = {}

    def install(self, server: HttpServer) -> None:
        server.route("*", RAFT_PATH, self._message, max_body_bytes=limits.PEER_MESSAGE_BYTES)
        server.route("*", "/raft/stream/", partial(self._stream, server), long_poll=True)
        for path in (SNAPSHOT_PATH, DIRECT_PATH):
            server.route(
                "*", path, self._snapshot, max_body_bytes=limits.PEER_SNAPSHOT_BYTES, stream_body=True
            )
        server.route("*", PROBING_PATH, lambda _request: HttpResponse(200, health(self._wall_clock())))

    async def stop(self) -> None:
        """Wait a short time until the connections of streams are closed, then abort the rest."""
        for grace_seconds in (limits.PEER_CLOSE_SECONDS, None):
            try:
                async with asyncio.timeout(grace_seconds):
                    while self._streams:
                        self._streams_lost.clear()
                        await self._streams_lost.wait()
            except TimeoutError:
                for stream in self._streams:
                    stream.abort()

    def _refusal_of(self, request: HttpRequest) -> str | None:
        """Return why the sender may not reach Raft, or None. Raises ValueError for an invalid version."""
        fault = headers.incompatibility(self._identity, request, self._log)
        return fault or (None if self._peers.gate.admits(request) else _OTHER_HISTORY)

    # --- one message ----------------------------------------------------------------------------------------

    def _message(self, request: HttpRequest) -> HttpResponse | Coroutine[Any, Any, HttpResponse]:
        if request.method != "POST":
            return _method_not_allowed("POST")
        try:
            fault = self._refusal_of(request)
        except ValueError:
            return _close_without_response()
        if fault is not None:
            return self._error(412, fault)
        self._peers.note_sender(request)
        try:
            receiver, sender = decode_addresses(request.body)
            refused = refusal(receiver, sender, self._identity, self._member, self._log)
            message = None if refused else decode_message(request.body)
        except CodecError as error:
            self._log.warn(
                "failed to unmarshal Raft message", {"local-member-id": self._local, "error": error}
            )
            self._count_failure(request)
            return self._error(400, "error unmarshalling raft message")
        self._metrics.received_bytes[self._metrics.label(hex_id(sender))] += len(request.body)
        if message is None:
            # As in etcd. It intends to answer 403, which would tell the sender that it was removed, but a
            # bug prevents this (``writerToResponse`` never matches). Removed members learn it from the 410.
            return self._error(500, "error processing raft message")
        if message.type not in LOCAL_TYPES:
            self._member.receive(message)
        return HttpResponse(204, b"", self._cluster_header)

    # --- streams --------------------------------------------------------------------------------------------

    def _stream(
        self, server: HttpServer, request: HttpRequest
    ) -> HttpResponse | Coroutine[Any, Any, HttpResponse] | None:
        if request.method != "GET":
            return _method_not_allowed("GET")
        try:
            fault = headers.incompatibility(self._identity, request, self._log)
        except ValueError:
            return _close_without_response()
        if fault is not None:
            if fault == headers.CLUSTER_ID_MISMATCH and (cluster := request.header("x-etcd-cluster-id")):
                self._refusals.count("cluster_id", request.peer, f"the cluster {cluster}", port="peer")
            return self._error(412, fault, streaming=True)
        folder, _, sender_text = request.path.rpartition("/")
        if folder not in (MSGAPP_PATH, MESSAGE_PATH):
            self._log.debug("ignored unexpected streaming request path", path=request.path)
            return self._error(404, "invalid path", streaming=True)
        sender = headers.parse_id(sender_text)
        if sender is None:
            self._refuse("failed to parse path into ID", {"path": sender_text})
            return self._error(404, "invalid from", streaming=True)
        names = {"remote-peer-id-from": hex_id(sender)}
        if self._member.is_removed(sender):
            self._refuse("rejected stream from remote peer because it was removed", names)
            self._refusals.count("removed_member", request.peer, f"the member {hex_id(sender)}", port="peer")
            return self._error(410, "removed member", streaming=True)
        if not self._peers.gate.admits(request):  # only now: a forced start must stop the other history
            return self._error(412, _OTHER_HISTORY, streaming=True)
        peer = self._peers.peer(sender)
        if peer is None:
            self._peers.note_sender(request)
            self._refuse("failed to find remote peer in cluster", names)
            return self._error(404, "error sender not found", streaming=True)
        wanted = request.header("x-raft-to") or ""
        if wanted != self._local:
            self._refuse("ignored streaming request; ID mismatch", {"remote-peer-id-header": wanted, **names})
            return self._error(412, "to field mismatch", streaming=True)
        peer.applies_v2 = headers.applies_v2(request)
        peer.is_kvorum = headers.is_kvorum(request)
        peer.has_old_tokens = headers.has_old_tokens(request)
        writer = peer.msgapp_writer if folder == MSGAPP_PATH else peer.message_writer
        head = _STREAM_HEAD.format(cluster=hex_id(self._identity.cluster_id), date=server.date().decode())
        stream = OutgoingStream(head.encode(), self._stream_lost)
        self._streams[stream] = None
        request.take_over(stream)
        writer.attach(stream)
        return None

    def _stream_lost(self, stream: OutgoingStream) -> None:
        self._streams.pop(stream, None)
        self._streams_lost.set()

    def _refuse(self, what: str, fields: dict[str, str]) -> None:
        cluster = hex_id(self._identity.cluster_id)
        local = {"local-member-id": self._local, "remote-peer-id-stream-handler": self._local}
        self._log.warn(what, {**local, **fields, "cluster-id": cluster})

    # --- snapshots ------------------------------------------------------------------------------------------

    async def _snapshot(self, request: HttpRequest) -> HttpResponse:
        if request.method == "GET" and request.path == DIRECT_PATH:
            return HttpResponse(200, DIRECT_FORM.encode())
        if request.method != "POST":
            self._metrics.snapshot_receive_failures[_UNKNOWN_SENDER] += 1
            return _method_not_allowed("POST")
        try:
            fault = self._refusal_of(request)
        except ValueError as error:
            raise ConnectionError(str(error)) from error
        if fault is not None:
            self._metrics.snapshot_receive_failures[_UNKNOWN_SENDER] += 1
            return self._error(412, fault)
        self._peers.note_sender(request)
        await self._end_slow_uploads()
        if len(self._uploads) >= PEER_SNAPSHOT_UPLOADS:
            return self._error(503, "too many snapshots are being received")
        body = _Body(partial(request.read, limits.SNAPSHOT_PIECE_BYTES))
        # A separate task, because the connection's own task is cancelled when the connection closes.
        # A snapshot that was received completely is still used then.
        upload = self._peers.tasks.spawn(self._upload(request, body))
        self._uploads[upload] = body
        upload.add_done_callback(self._uploads.pop)
        try:
            return await asyncio.shield(upload)
        except asyncio.CancelledError:
            if upload.cancelled():
                raise ConnectionError("the upload was too slow") from None
            raise

    async def _end_slow_uploads(self) -> None:
        """Cancel the uploads that are too slow, and wait until they have ended."""
        slow = [upload for upload, body in self._uploads.items() if body.is_slow()]
        for upload in slow:
            upload.cancel()
        if slow:
            self._log.warn(
                "ended snapshot uploads that were too slow, because another one begins", count=len(slow)
            )
            await asyncio.wait(slow)

    async def _upload(self, request: HttpRequest, body: _Body) -> HttpResponse:
        try:
            message, size, rest = await read_snapshot_message(body.read)
        except (StreamError, ConnectionError) as error:
            self._count_failure(request)
            return self._snapshot_failed("failed to decode Raft message", 0, error,
                                         400, f"failed to decode raft message ({error})")  # fmt: skip
        return await self._receive(message, size, _Pieces(rest, body.read), request.path == DIRECT_PATH)

    async def _receive(self, message: Message, size: int, pieces: _Pieces, direct: bool) -> HttpResponse:
        metrics = self._metrics
        sender = metrics.label(hex_id(message.from_))
        metrics.received_bytes[sender] += size
        if message.type != MSG_SNAP:
            kind = MESSAGE_NAMES[message.type]
            return self._snapshot_failed(
                "unexpected Raft message type", message.from_, kind, 400, "wrong raft message type"
            )
        refused = refusal(message.to, message.from_, self._identity, self._member, self._log)
        if refused is not None:
            text = f"failed to process raft message ({refused})"
            return self._snapshot_failed("failed to process Raft message", message.from_, refused, 500, text)
        fields: dict[str, object] = {
            "local-member-id": self._local,
            "remote-snapshot-sender-id": sender,
            "incoming-snapshot-index": message.snapshot.metadata.index,
        }
        self._log.info("receiving database snapshot", {
            **fields, "incoming-snapshot-message-size-bytes": size,
            "incoming-snapshot-message-size": human_bytes(size)})  # fmt: skip
        metrics.snapshots_receiving[sender] += 1
        started = time.monotonic()
        try:
            await self._member.receive_snapshot(message, pieces, direct)
        except Exception as error:
            text = f"failed to save KV snapshot ({error})"
            return self._snapshot_failed("failed to save incoming database snapshot", message.from_, error,
                                         500, text)  # fmt: skip
        finally:
            metrics.snapshots_receiving[sender] -= 1
            metrics.received_bytes[sender] += pieces.size
        seconds = time.monotonic() - started
        self._log.info("received and saved database snapshot", {
            **fields, "incoming-snapshot-size-bytes": pieces.size,
            "incoming-snapshot-size": human_bytes(pieces.size),
            "download-took": Duration.from_seconds(seconds)})  # fmt: skip
        metrics.snapshots_received[sender] += 1
        metrics.snapshot_receive_seconds[sender].observe(seconds)
        return HttpResponse(204, b"", self._cluster_header)

    def _snapshot_failed(
        self, what: str, sender: int, error: Exception | str, status: int, text: str
    ) -> HttpResponse:
        name = hex_id(sender)
        self._metrics.snapshot_receive_failures[self._metrics.label(name)] += 1
        self._log.warn(
            what, {"local-member-id": self._local, "remote-snapshot-sender-id": name, "error": error}
        )
        return self._error(status, text)

    def _count_failure(self, request: HttpRequest) -> None:
        metrics = self._metrics
        metrics.received_failures[metrics.label(request.peer.rpartition(":")[0])] += 1

    def _error(self, status: int, text: str, *, streaming: bool = False) -> HttpResponse:
        version = (("X-Server-Version", ETCD_VERSION),) if streaming else ()
        return error_response(status, text, (*self._cluster_header, *version))


def _method_not_allowed(allowed: str) -> HttpResponse:
    return error_response(405, "Method Not Allowed", (("Allow", allowed),))


async def _close_without_response() -> HttpResponse:
    """Close the connection without an answer, as etcd does for an invalid version (it panics)."""
    raise ConnectionError("invalid version header")


async def read_snapshot_message(read: Callable[[], Coroutine[Any, Any, bytes]]) -> tuple[Message, int, bytes]:
    """Read the message at the start of an upload.

    Returns:
        The message, its size, and the bytes that came after it.

    Raises:
        StreamError: the message is missing, invalid or too long.
        ConnectionError: the connection is lost.
    """
    pieces: list[bytes] = []
    have, need = 0, _LENGTH_BYTES
    while have < need:
        piece = await read()
        if not piece:
            raise StreamError("unexpected EOF" if have not in (0, _LENGTH_BYTES) else "EOF")
        pieces.append(piece)
        have += len(piece)
        if need == _LENGTH_BYTES and have >= need:
            pieces = [b"".join(pieces)]
            need += int.from_bytes(pieces[0][:_LENGTH_BYTES], "big")
            if need - _LENGTH_BYTES > limits.PEER_SNAPSHOT_MESSAGE_BYTES:
                raise StreamError("rafthttp: error limit exceeded")
    end = len(pieces[-1]) - (have - need)
    pieces[-1], rest = pieces[-1][:end], pieces[-1][end:]
    pieces[0] = pieces[0][_LENGTH_BYTES:]
    is_large = need > limits.SNAPSHOT_COPY_BYTES
    message = await asyncio.to_thread(_decode_pieces, pieces) if is_large else _decode_pieces(pieces)
    return message, need - _LENGTH_BYTES, rest


def _decode_pieces(pieces: list[bytes]) -> Message:
    """Decode a message, and empty the list of its pieces. Raises StreamError."""
    whole = b"".join(pieces)
    pieces.clear()
    return decoded(whole)


@final
class _Body:
    """The body of an upload, and how fast it arrives."""

    def __init__(self, read: Callable[[], Coroutine[Any, Any, bytes]]) -> None:
        self._read: Final = read
        self._started: Final = asyncio.get_running_loop().time()
        self._size = 0
        self._is_whole = False
        self._waiting_since: float | None = None

    async def read(self) -> bytes:
        """Return the next piece, or b"" at the end. Raises ConnectionError."""
        self._waiting_since = asyncio.get_running_loop().time()
        try:
            piece = await self._read()
        finally:
            self._waiting_since = None
        self._size += len(piece)
        self._is_whole = not piece
        return piece

    def is_slow(self) -> bool:
        """Return whether the upload may be cancelled in favour of another one."""
        now = asyncio.get_running_loop().time()
        if self._waiting_since is not None and now - self._waiting_since >= PEER_SNAPSHOT_SILENCE_SECONDS:
            return True
        seconds_after_trial = now - self._started - limits.PEER_SNAPSHOT_TRIAL_SECONDS
        if self._is_whole or seconds_after_trial < 0:
            return False
        return self._size <= seconds_after_trial * limits.PEER_SNAPSHOT_BYTES_PER_SECOND


@final
class _Pieces:
    """The database in an upload. ``size`` is how many bytes were read."""

    def __init__(self, first: bytes, read: Callable[[], Coroutine[Any, Any, bytes]]) -> None:
        self._first = first
        self._read: Final = read
        self.size = 0

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        piece, self._first = self._first or await self._read(), b""
        if not piece:
            raise StopAsyncIteration
        self.size += len(piece)
        return piece
