"""Detects whether the cluster has a leader, for clients that require one.

The proxy keeps a watch with ``hasleader`` at the member that serves its calls. The watch ends when that
member has had no leader for a while. Then the proxy tries the next member, because the first may only be
partitioned. When no member has a leader, the leader counts as lost, and the streams of clients with
``hasleader`` end. Source of behaviour: etcd ``server/proxy/grpcproxy/leader.go``.
"""

import asyncio
from collections.abc import Mapping
from typing import Final, final

from kvorum.client.errors import UnavailableError
from kvorum.errors import ERR_NO_LEADER, EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.upstream import HAS_LEADER, Upstream
from kvorum.proxy.limits import PROXY_STREAM_RETRY_SECONDS

_NEVER: Final = 2**63 - 3
"""A revision that will never be reached."""
_CREATE: Final = rpc_pb2.WatchRequest(
    create_request=rpc_pb2.WatchCreateRequest(key=b"__lostleader", start_revision=_NEVER)
).SerializeToString()


@final
class Leader:
    """The state of the cluster's leader. It counts as lost until the first watch succeeds."""

    def __init__(self, upstream: Upstream) -> None:
        self._upstream: Final = upstream
        self._calls: Final[dict[StreamCall, None]] = {}
        self.is_lost = True
        self.found: Final = asyncio.Event()

    async def run(self) -> None:
        """Watch the leader until cancelled."""
        failures = 0
        while True:
            had = False
            try:
                async with self._upstream.watch_stream((HAS_LEADER,), has_events=False) as stream:
                    stream.write(_CREATE)
                    while await stream.read() is not None:
                        had, failures = True, 0
                        self.is_lost = False
                        self.found.set()
            except EtcdError as error:
                if error.message == ERR_NO_LEADER.message:
                    had = False
                elif isinstance(error, UnavailableError) and error.unprocessed:
                    failures = len(self._upstream)  # none of the members can be reached
            # A load balancer ends idle streams, so only the next attempt tells whether the member has failed.
            failures = 0 if had else failures + 1
            if failures >= len(self._upstream):
                self._lose()
            await asyncio.sleep(PROXY_STREAM_RETRY_SECONDS)

    def require(self, call: StreamCall, metadata: Mapping[str, list[str]]) -> None:
        """End a client's stream when the leader is lost, if the client requires one. `release` undoes this.

        Raises:
            EtcdError: The leader is lost already.
        """
        if metadata.get(HAS_LEADER[0], [""])[0] != HAS_LEADER[1]:
            return
        if self.is_lost:
            raise ERR_NO_LEADER
        self._calls[call] = None

    def release(self, call: StreamCall) -> None:
        self._calls.pop(call, None)

    def _lose(self) -> None:
        self.is_lost = True
        self.found.clear()
        calls = list(self._calls)
        self._calls.clear()
        for call in calls:
            call.close(ERR_NO_LEADER.code, ERR_NO_LEADER.message)
