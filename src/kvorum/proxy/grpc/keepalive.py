"""Lease renewals: one stream to the members for all clients, and one renewal for concurrent requests.

A client with a token has a stream of its own, because the members check what each user may renew. The rest of
this text is about clients without a token.

If several clients renew the same lease at almost the same time, the proxy sends one renewal to the member,
and all of them get its response. A client whose request comes just after the renewal gets a TTL that is one
second shorter. So no client gets a longer TTL than its lease has. If the member fails, the proxy opens a new
stream and repeats the unanswered renewals. Source of behaviour: etcd ``server/proxy/grpcproxy/lease.go``
(which renews by itself after a third of the TTL).
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Final, final

from kvorum.client.transport.calls import ClientStream as MemberStream
from kvorum.client.transport.ends import may_resume
from kvorum.errors import RESOURCE_EXHAUSTED, EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.kv import parsed
from kvorum.proxy.grpc.leader import Leader
from kvorum.proxy.grpc.passthrough import SendRequest
from kvorum.proxy.grpc.upstream import CREDENTIALS, Metadata, Upstream
from kvorum.proxy.limits import PROXY_RENEWAL_SHARE_SECONDS, PROXY_RENEWALS, PROXY_STREAM_RETRY_SECONDS

METHOD: Final = "/etcdserverpb.Lease/LeaseKeepAlive"


def may_renew_again(error: EtcdError) -> bool:
    """Return whether a failed renewal may succeed later, as when a stalled leader of etcd has refused it."""
    return may_resume(error.code, error.message) or error.message == "not a primary lessor"


@final
class _ClientStream:
    """One client's stream, with the leases for whose renewal it waits."""

    __slots__ = ("answered", "call", "leases", "unsent")

    def __init__(self, call: StreamCall) -> None:
        self.call: Final = call
        self.leases: Final[set[int]] = set()
        self.answered: Final = asyncio.Event()
        """Set when it waits for no more renewals."""
        self.unsent: list[bytes] = []
        """Responses for which the client has no room. Its further requests wait meanwhile."""

    def send(self, messages: list[bytes]) -> None:
        """Send responses now, or when the client has read the earlier ones."""
        if self.unsent:
            self.unsent += messages
        elif not self.call.write_batch(messages):
            self.unsent = messages
            self.call.when_writable(self._send_unsent)

    def _send_unsent(self) -> None:
        messages, self.unsent = self.unsent, []
        self.send(messages)

    async def flushed(self) -> None:
        """Wait until no responses are held back."""
        while self.unsent:
            await self.call.drained()


@final
class KeepAlive:
    """Serves the Lease service's keepalive streams. ``forward`` forwards a stream to a member unchanged."""

    def __init__(
        self, upstream: Upstream, leader: Leader, forward: Callable[[StreamCall], Awaitable[None]]
    ) -> None:
        self._upstream: Final = upstream
        self._leader: Final = leader
        self._forward: Final = forward
        self._loop: Final = asyncio.get_running_loop()
        self._pending: Final[dict[int, dict[_ClientStream, int]]] = {}
        """Leases being renewed, and the streams that wait for the response, with the number of their
        requests."""
        self._recent_responses: Final[OrderedDict[int, tuple[float, rpc_pb2.LeaseKeepAliveResponse]]] = (
            OrderedDict()
        )
        """Responses with their times, oldest first."""
        self._stream: MemberStream | None = None
        self._is_needed: Final = asyncio.Event()
        """Set when a renewal has no stream."""

    async def keep_alive(self, call: StreamCall) -> None:
        """Serve one stream. After the client's last request, the pending responses are still sent."""
        metadata = call.metadata()
        self._leader.require(call, metadata)
        stream = _ClientStream(call)
        try:
            if any(name in metadata for name in CREDENTIALS):
                await self._forward(call)
                return
            while (message := await call.read()) is not None:
                lease = parsed(rpc_pb2.LeaseKeepAliveRequest, message).ID
                del message  # it may be long, and the next request may never come
                await stream.flushed()
                response = self._find_recent(lease)
                if response is not None:
                    await call.write(response.SerializeToString())
                else:
                    self._renew(lease, stream)
            if stream.leases:
                stream.answered.clear()
                await stream.answered.wait()
            await stream.flushed()
        finally:
            self._leader.release(call)
            for lease in stream.leases:
                del self._pending[lease][stream]

    async def revoke(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        """Handle Lease.LeaseRevoke. Earlier renewals of the lease then answer no further request."""
        lease = parsed(rpc_pb2.LeaseRevokeRequest, message).ID
        try:
            return await send(message)
        finally:  # after an error, too: the lease may have been revoked
            self._remember(rpc_pb2.LeaseKeepAliveResponse(ID=lease))

    async def run(self) -> None:
        """Send renewals to members until cancelled."""
        while True:
            await self._is_needed.wait()
            try:
                async with self._upstream.stream(METHOD) as stream:
                    for lease in [lease for lease, waiting in self._pending.items() if not waiting]:
                        del self._pending[lease]
                    for lease in self._pending:
                        _send(lease, stream)
                    self._stream = stream
                    self._is_needed.clear()
                    while (message := await stream.read()) is not None:
                        self._handle_response(rpc_pb2.LeaseKeepAliveResponse.FromString(message))
            except EtcdError as error:
                if not may_renew_again(error):
                    self._refuse(error)
                # otherwise the next stream repeats the pending renewals
            finally:
                self._stream = None
            if self._pending:
                self._is_needed.set()
            await asyncio.sleep(PROXY_STREAM_RETRY_SECONDS)

    # --- within -------------------------------------------------------------------------------------------

    def _find_recent(self, lease: int) -> rpc_pb2.LeaseKeepAliveResponse | None:
        known = self._recent_responses.get(lease)
        if known is None or known[0] + PROXY_RENEWAL_SHARE_SECONDS < self._loop.time():
            return None
        if known[1].TTL <= 1:
            return None
        response = rpc_pb2.LeaseKeepAliveResponse()
        response.CopyFrom(known[1])
        response.TTL -= 1
        return response

    def _renew(self, lease: int, stream: _ClientStream) -> None:
        waiting = self._pending.get(lease)
        if waiting is None:
            if len(self._pending) >= PROXY_RENEWALS:
                raise EtcdError(RESOURCE_EXHAUSTED, "grpc: too many leases are being renewed by a proxy")
            waiting = self._pending[lease] = {}
            if self._stream is None:
                self._is_needed.set()
            else:
                _send(lease, self._stream)
        waiting[stream] = waiting.get(stream, 0) + 1
        stream.leases.add(lease)

    def _take_waiting(self, lease: int) -> dict[_ClientStream, int]:
        """Remove and return the streams that wait for a lease's renewal."""
        waiting = self._pending.pop(lease, {})
        for stream in waiting:
            stream.leases.remove(lease)
            if not stream.leases:
                stream.answered.set()
        return waiting

    def _refuse(self, refusal: EtcdError) -> None:
        """End all streams that wait for a response, as when the members require a login."""
        for stream in {stream for lease in list(self._pending) for stream in self._take_waiting(lease)}:
            stream.call.close(refusal.code, refusal.message)

    def _remember(self, response: rpc_pb2.LeaseKeepAliveResponse) -> None:
        """Keep a response for a moment. One without a TTL is not replaced, since a renewal may be older."""
        now, recent = self._loop.time(), self._recent_responses
        while recent and next(iter(recent.values()))[0] + PROXY_RENEWAL_SHARE_SECONDS < now:
            recent.popitem(last=False)
        known = recent.get(response.ID)
        if known is None or known[1].TTL > 0 or response.TTL <= 0:
            recent.pop(response.ID, None)
            recent[response.ID] = (now, response)

    def _handle_response(self, response: rpc_pb2.LeaseKeepAliveResponse) -> None:
        self._remember(response)
        message = response.SerializeToString()
        for stream, requests in self._take_waiting(response.ID).items():
            stream.send([message] * requests)


def _send(lease: int, stream: MemberStream) -> None:
    stream.write(rpc_pb2.LeaseKeepAliveRequest(ID=lease).SerializeToString())
