"""The receiving side of a stream: this member connects to the peer and reads its messages.

Messages are decoded and handled in the connection's callback, usually in the turn of the event loop in which
their bytes arrive. Source of behaviour: etcd ``rafthttp/stream.go`` (streamReader).
"""

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final, final

from kvorum.base import limits
from kvorum.base.urls import Url
from kvorum.cluster.peer.headers import CLUSTER_ID_MISMATCH, INCOMPATIBLE_VERSION, supports_streams
from kvorum.cluster.peer.link_state import StreamState
from kvorum.cluster.peer.peer_context import Link, MemberRemovedError
from kvorum.net.http1.client import Response
from kvorum.net.http1.client_connection import PortClosedError, RequestError, Sink
from kvorum.telemetry.logging import hex_id

PEER_DIAL_RETRY_SECONDS: Final = 0.1
"""Pause between two dials of one stream (etcd ``transport.go``: ``DialRetryFrequency``, ten a second)."""
_SAVED_DIALS: Final = 3
"""Dials that a stream saves up while it is open. A process that exits may close its streams before its port,
so the first dial does not always show the exit, and an early election would wait for the pause."""
_SHORTEST_PAUSE_SECONDS: Final = 0.005

_END: Final = "EOF"
_TIMEOUT: Final = "read: i/o timeout"


@final
class StreamReader:
    """One kind of stream from one peer. It reconnects until it is stopped.

    Args:
        stream_type: its name in etcd's log.
        path: the path of the request, without our id.
        make_sink: returns what decodes and handles the bytes of a new connection.
        port_closed: called each time that the peer's port refuses the connection.
    """

    def __init__(
        self,
        link: Link,
        stream_type: str,
        path: str,
        make_sink: Callable[[Response], Sink],
        port_closed: Callable[[], None] = lambda: None,
    ) -> None:
        self._link: Final = link
        self._log: Final = link.log
        self._status: Final = link.status
        self._type: Final = stream_type
        self._path: Final = f"{path}/{link.local_name}"
        self._headers: Final = (*link.identity.headers, ("X-Raft-To", link.name))
        self._make_sink: Final = make_sink
        self.state: Final = StreamState()
        self._port_closed: Final = port_closed
        self._fields: Final = {"stream-reader-type": stream_type, **link.fields}
        self._log.info("started stream reader with remote peer", self._fields)
        self._task: Final = link.tasks.spawn(self._run())

    def stop(self) -> None:
        self._task.cancel()

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        due = -inf
        try:
            while True:
                due = max(due, loop.time() - _SAVED_DIALS * PEER_DIAL_RETRY_SECONDS) + PEER_DIAL_RETRY_SECONDS
                try:
                    await self._read_one_stream()
                except Exception as error:  # an internal error must not cut the peer off permanently
                    self._log.error("stream reader failed", {**self._fields, "error": error})
                await asyncio.sleep(max(due - loop.time(), _SHORTEST_PAUSE_SECONDS))
        finally:
            self._log.info("stopped stream reader with remote peer", self._fields)

    async def _read_one_stream(self) -> None:
        """Open a stream, and read it until it is lost."""
        url = self._link.picker.pick()
        handshake_seconds = limits.TLS_HANDSHAKE_SECONDS if url.secure else 0
        try:
            async with asyncio.timeout(handshake_seconds + limits.PEER_READ_SECONDS):
                response = await self._dial(url)
        except (OSError, MemberRemovedError, ValueError) as error:
            self._link.picker.unreachable(url)
            self.state.dial_failed()
            self._status.deactivate("dial", self._type, str(error) or "i/o timeout")
            if isinstance(error, MemberRemovedError):
                self._link.member.removed_from_cluster(self._link.peer_id)
            elif isinstance(error, PortClosedError):
                self._port_closed()
            return
        async with response:
            self._status.activate()
            self._log.info("established TCP streaming connection with remote peer", self._fields)
            response.into(self._make_sink(response))
            clock = asyncio.get_running_loop().time
            self.state.opened(clock())
            reason = await _lost(response)
            self.state.closed(clock(), response.connection.received_at)
        self._log.warn("lost TCP streaming connection with remote peer", {**self._fields, "error": reason})
        # If the peer has closed the stream in any way, the next connection shows whether it is alive.
        if not isinstance(reason, ConnectionError) or str(reason) == _TIMEOUT:
            self._status.deactivate("read", self._type, reason)

    async def _dial(self, url: Url) -> Response:
        """Request the stream. Raises OSError, ValueError or MemberRemovedError."""
        response = await self._link.streams.open(
            "GET", url, self._path, headers=self._headers, answer_seconds=limits.PEER_READ_SECONDS
        )
        try:
            if response.status == 200 and supports_streams(response.header("x-server-version")):
                return response
            raise await self._refusal(response)
        except BaseException:
            response.close()
            raise

    async def _refusal(self, response: Response) -> Exception:
        status = response.status
        if status == 410 and self._link.identity.is_cluster(response.header("x-etcd-cluster-id")):
            return MemberRemovedError()
        if status == 404:
            return RequestError(f"peer {self._link.name} failed to find local node {self._link.local_name}")
        if status == 200:
            return RequestError("unsupported stream type")
        if status != 412:
            return RequestError(f"unhandled http status {status}")
        body = await response.read_all(limits.PEER_RESPONSE_HEADER_BYTES)
        text = body.decode("utf-8", "replace").removesuffix("\n")
        fields = {**self._link.fields, "error": text}
        if text == INCOMPATIBLE_VERSION:
            self._log.warn(
                "request sent was ignored by remote peer due to server version incompatibility", fields
            )
        elif text == CLUSTER_ID_MISMATCH:
            fields["remote-peer-cluster-id"] = response.header("x-etcd-cluster-id")
            fields["local-member-cluster-id"] = hex_id(self._link.identity.cluster_id)
            self._log.warn("request sent was ignored by remote peer due to cluster ID mismatch", fields)
        else:
            text = f'unhandled error "{text}" when precondition failed'
        return RequestError(text)


async def _lost(response: Response) -> BaseException:
    """Wait until a stream ends or is silent for too long. Returns the reason."""
    loop = asyncio.get_running_loop()
    connection = response.connection
    while not response.ended.done():
        remaining = connection.received_at + limits.PEER_READ_SECONDS - loop.time()
        if remaining <= 0:
            connection.fail(RequestError(_TIMEOUT))
        else:
            await asyncio.wait((response.ended,), timeout=remaining)
    return response.ended.result() or RequestError(_END)
