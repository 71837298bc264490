"""The check that a client's endpoints belong to one cluster. Otherwise a read could miss the last write.

Each new connection is asked for its cluster ID, and gets calls once that ID is the accepted one. The first
ID, and any other one later, makes the client compare all endpoints that answer. If they agree, their ID is
accepted, so the client follows a restore. If they differ, each call fails, and compares them again.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Any, Final, final

from google.protobuf.message import DecodeError

from kvorum.client import limits
from kvorum.client.errors import EtcdError, UnavailableError, is_temporary
from kvorum.client.member_errors import is_lasting
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.connection import MemberConnection
from kvorum.errors import UNAVAILABLE
from kvorum.proto import rpc_pb2 as pb

MIXED_CLUSTERS: Final = "the endpoints belong to different clusters"
"""Begins the text of the error."""
_WATCH: Final = "/etcdserverpb.Watch/Watch"
IMPOSSIBLE_WATCH: Final = pb.WatchRequest(
    create_request=pb.WatchCreateRequest(key=b"b", range_end=b"a", start_revision=-1)
).SerializeToString()
_QUESTIONS: Final = (
    (_WATCH, IMPOSSIBLE_WATCH, pb.WatchResponse),
    ("/etcdserverpb.Auth/AuthStatus", b"", pb.AuthStatusResponse),
    ("/etcdserverpb.Maintenance/Status", b"", pb.StatusResponse),
)
"""Calls whose response names the cluster. They carry no token, which would be valid in only one cluster.

A member declines the watch at once, without a leader or a login, and its audit log notes nothing. A gRPC
proxy may do that without an ID, but forwards the other two. A learner answers only the last."""


@final
class ClusterCheck:
    """The cluster IDs of a pool's connections.

    Args:
        connections: Returns the usable connections to the endpoints.
        attempts: Returns the attempts to connect that are in progress.
        connect_all: Begins such attempts.
    """

    def __init__(
        self,
        connections: Callable[[], list[MemberConnection]],
        attempts: Callable[[], list[asyncio.Task[None]]],
        connect_all: Callable[[], None],
    ) -> None:
        self._connections: Final = connections
        self._attempts: Final = attempts
        self._connect_all: Final = connect_all
        self._loop: Final = asyncio.get_running_loop()
        self._asking: Final[dict[MemberConnection, asyncio.Task[None]]] = {}
        self._accepted: int | None = None
        """None while a comparison is due."""
        self.has_agreed = False
        """Whether the endpoints have ever had one ID. A mixture may then be a restore in progress."""

    def close(self) -> None:
        for task in self._asking.values():
            task.cancel()

    def allows(self, connection: MemberConnection) -> bool:
        """Return whether a connection may get calls without ``confirm``."""
        return self._accepted is not None and connection.cluster_id in (self._accepted, 0)

    def ask(self, connection: MemberConnection) -> asyncio.Task[None]:
        """Begin to ask a connection for its cluster ID, unless that has begun."""
        task = self._asking.get(connection)
        if task is None:
            task = self._asking[connection] = self._loop.create_task(self._ask(connection))
            task.add_done_callback(lambda _: self._asking.pop(connection))
        return task

    async def confirm(self, connection: MemberConnection, patience_seconds: float, deadline: float) -> bool:
        """Return whether a connection may get one call. False means that it has not answered yet.

        Raises:
            UnavailableError: The endpoints belong to different clusters.
        """
        if connection.cluster_id is None:
            asking = self.ask(connection)
            await self._wait([asking], min(deadline, self._loop.time() + patience_seconds))
            if not asking.done():
                return False
        cannot_answer = connection.cluster_id is None  # the call will report why
        if self._accepted is None or not (cannot_answer or self.allows(connection)):
            await self._compare(patience_seconds, deadline)
        return cannot_answer or self.allows(connection)

    async def _compare(self, patience_seconds: float, deadline: float) -> None:
        self._connect_all()
        until = min(deadline, self._loop.time() + patience_seconds)
        while (pending := [*self._attempts(), *self._asking.values()]) and self._loop.time() < until:
            await self._wait(pending, until)
        if len(self._clusters()) > 1:  # a host may be gone by now, or a proxy may have changed its cluster
            await self._wait([self.ask(each) for each in self._connections() if each.cluster_id], deadline)
        clusters = self._clusters()
        if len(clusters) > 1:
            self._accepted = None
            raise _mixed(clusters)
        self._accepted = next(iter(clusters), 0)
        self.has_agreed |= bool(clusters)

    def _clusters(self) -> dict[int, list[str]]:
        """Return the endpoints of each cluster ID."""
        clusters: dict[int, list[str]] = {}
        for connection in self._connections():
            if connection.cluster_id:
                clusters.setdefault(connection.cluster_id, []).append(str(connection.address))
        return clusters

    async def _wait(self, tasks: list[asyncio.Task[None]], until: float) -> None:
        await asyncio.wait(tasks, timeout=None if until == inf else max(0, until - self._loop.time()))

    async def _ask(self, connection: MemberConnection) -> None:
        found = None
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.CLUSTER_ID_SECONDS):
                found = await cluster_id_of(connection)
        connection.cluster_id = found
        if found and found != self._accepted:
            self._accepted = None


async def cluster_id_of(connection: MemberConnection) -> int | None:
    """Return the ID at the other end: 0 if that does not reveal it, and None if it cannot answer now."""
    for path, request, response in _QUESTIONS:
        if connection.engine.draining:
            return None
        try:
            answer: Any = response.FromString(await _first_response(connection, path, request))
        except DecodeError:
            continue
        except EtcdError as error:
            if is_temporary(error.code, error.message) and not is_lasting(error.message):
                return None
            continue
        if answer.header.cluster_id:
            return int(answer.header.cluster_id)
    return 0


async def _first_response(connection: MemberConnection, path: str, request: bytes) -> bytes:
    call = ClientStream(connection, limits.MESSAGE_BYTES)
    connection.start(call, path, b"", request, last=path != _WATCH)  # etcd's proxy would end the watch
    connection.engine.streams -= call.is_stream  # it ends at once, so it must not make the connection full
    call.is_stream = False
    try:
        answer = await call.read()
        if path != _WATCH:
            await call.read()  # a member counts a cancelled call as failed
        return answer or b""
    finally:
        if not call.closed:
            call.cancel()


def _mixed(clusters: dict[int, list[str]]) -> UnavailableError:
    parts = (f"cluster ID {number:x} at {', '.join(endpoints)}" for number, endpoints in clusters.items())
    advice = "use only the endpoints of one cluster, or check the members' --initial-cluster"
    error = UnavailableError(UNAVAILABLE, f"{MIXED_CLUSTERS} ({'; '.join(parts)}): {advice}")
    error.unprocessed = True
    return error
