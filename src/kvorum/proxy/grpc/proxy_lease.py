"""A lease that the proxy holds for itself: it is granted, then renewed until it is lost."""

import asyncio
from typing import Final, final

from kvorum.client.transport.ends import may_resume
from kvorum.errors import EtcdError
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.upstream import Upstream

_CALL_SECONDS: Final = 5.0
_STALLED_LEADER: Final = "not a primary lessor"
"""The error with which a stalled leader of etcd asks for another renewal."""
_CLOCK_MARGIN: Final = 0.98
"""The clocks of the proxy and of the leader may run at slightly different speeds."""


@final
class ProxyLease:
    def __init__(self, upstream: Upstream, ttl: int) -> None:
        self._upstream: Final = upstream
        self._ttl: Final = ttl
        self._loop: Final = asyncio.get_running_loop()
        self.lease = 0
        self.revision = 0
        """The store's revision when the lease was granted."""
        self.good_until = 0.0
        """The time, by the event loop's clock, until which the lease surely exists."""

    @property
    def is_good(self) -> bool:
        """Whether the lease surely exists."""
        return self._loop.time() < self.good_until

    async def grant(self) -> None:
        """Get the lease. Raises EtcdError."""
        asked = self._loop.time()
        request = rpc_pb2.LeaseGrantRequest(TTL=self._ttl)
        answer = await self._call("LeaseGrant", request.SerializeToString())
        granted = rpc_pb2.LeaseGrantResponse.FromString(answer)
        self.lease, self.revision = granted.ID, granted.header.revision
        self.good_until = asked + granted.TTL * _CLOCK_MARGIN

    async def keep_alive(self) -> None:
        """Renew the lease until it is lost. Raises EtcdError."""
        message = rpc_pb2.LeaseKeepAliveRequest(ID=self.lease).SerializeToString()
        while self.is_good:
            await asyncio.sleep(self._ttl / 3)
            asked = self._loop.time()
            # on the wire, a stream with one message equals a unary call
            try:
                answer = await self._call("LeaseKeepAlive", message)
            except EtcdError as error:
                if not may_resume(error.code, error.message) and error.message != _STALLED_LEADER:
                    raise
                continue
            left = rpc_pb2.LeaseKeepAliveResponse.FromString(answer).TTL
            if left <= 0:
                return
            self.good_until = asked + left * _CLOCK_MARGIN

    async def revoke(self) -> None:
        """Give the lease back, which deletes its keys. Raises EtcdError."""
        self.good_until = 0.0
        await self._call("LeaseRevoke", rpc_pb2.LeaseRevokeRequest(ID=self.lease).SerializeToString())

    async def _call(self, method: str, message: bytes) -> bytes:
        return await self._upstream.unary(
            f"/etcdserverpb.Lease/{method}", message, (), _CALL_SECONDS, repeatable=True
        )
