"""The list of members that the proxy returns: it contains proxies, so that clients reconnect to a proxy.

A proxy with ``--resolver-prefix`` registers itself below that prefix, with a key on a lease, and lists all
registered proxies. A proxy without it lists only itself. Without ``--advertise-client-url``, it lists the
real members. Keys and values are those of etcd's ``client/v3/naming/endpoints``, so that proxies of etcd and
of Kvorum find each other. Source of behaviour: etcd ``server/proxy/grpcproxy/cluster.go``, ``register.go``.
"""

import asyncio
import json
import socket
from typing import Final, final

from kvorum.base.key_range import prefix_end
from kvorum.client.namespace import Namespace
from kvorum.errors import EtcdError
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.passthrough import SendRequest
from kvorum.proxy.grpc.proxy_lease import ProxyLease
from kvorum.proxy.grpc.upstream import Metadata, Upstream
from kvorum.proxy.limits import PROXY_PEERS
from kvorum.telemetry.logging import Logger

_CALL_SECONDS: Final = 5.0


@final
class ClusterProxy:
    """Lists members and registers this proxy, by ``--advertise-client-url`` and the ``--resolver`` flags."""

    def __init__(
        self, upstream: Upstream, namespace: Namespace, address: str, prefix: str, ttl: int, log: Logger
    ) -> None:
        self._upstream: Final = upstream
        self._namespace: Final = namespace
        self._address: Final = address
        self._prefix: Final = prefix
        self._ttl: Final = ttl
        self._log: Final = log
        self._name: Final = socket.gethostname()

    async def member_list(self, message: bytes, send: SendRequest, _: Metadata) -> bytes:
        if not self._address:
            return await send(message)
        found = await self._registered() if self._prefix else []
        if not found:
            found = [rpc_pb2.Member(name=self._name, clientURLs=[self._address])]
        return rpc_pb2.MemberListResponse(members=found).SerializeToString()

    async def register(self) -> None:
        """Keep this proxy registered until cancelled. A lost lease is replaced."""
        while True:
            try:
                session = ProxyLease(self._upstream, self._ttl)
                await session.grant()
                await self._put(session.lease)
                self._log.info(
                    "registered session with lease", {"addr": self._address, "lease-ttl": self._ttl}
                )
                await session.keep_alive()
                self._log.warn("session expired; possible network partition or server restart")
                self._log.warn("creating a new session to rejoin")
            except EtcdError as error:
                self._log.warn("failed to create a session", error=error)
            await asyncio.sleep(1)

    async def _put(self, lease: int) -> None:
        """Write this proxy's key, which is on a lease. Raises EtcdError."""
        metadata = json.dumps({"name": self._name}, separators=(",", ":"))
        value = json.dumps({"Op": 0, "Addr": self._address, "Metadata": metadata}, separators=(",", ":"))
        key = f"{self._prefix}/{self._address}".encode()
        put = rpc_pb2.PutRequest(key=key, value=value.encode(), lease=lease)
        self._namespace.enter(put)
        await self._call("/etcdserverpb.KV/Put", put.SerializeToString())

    async def _registered(self) -> list[rpc_pb2.Member]:
        """Return the registered proxies, sorted by address. Raises EtcdError."""
        start = f"{self._prefix}/".encode()
        request = rpc_pb2.RangeRequest(key=start, range_end=prefix_end(start) or b"\0", limit=PROXY_PEERS)
        self._namespace.enter(request)
        answer = await self._call("/etcdserverpb.KV/Range", request.SerializeToString())
        members = []
        for pair in rpc_pb2.RangeResponse.FromString(answer).kvs:
            try:
                value = json.loads(pair.value)
                name = json.loads(value["Metadata"])["name"]
                members.append(rpc_pb2.Member(name=str(name), clientURLs=[str(value["Addr"])]))
            except ValueError, KeyError, TypeError:
                continue  # the key is not a proxy's registration
        return members

    async def _call(self, method: str, message: bytes) -> bytes:
        return await self._upstream.unary(method, message, (), _CALL_SECONDS, repeatable=True)
