"""The health check that a member must pass after a failure, so that no call of the program has to find out.

The check is a linearizable ``MemberList`` that requires a leader. It needs no permission for any key, and it
succeeds only if the member reaches a leader that has a quorum. A PING would not do, because a partitioned
member answers it (etcd issue 8673). Members look for their leader before they look at the user, so a refusal
of the credentials still shows that there is one.

A gRPC proxy answers ``MemberList`` by itself, so it also gets a linearizable read. Members confirm it
with the leader before they check the permission, so a refusal passes here, too. A member that has reported a
lasting error gets the same read, because one that a scrub has outvoted still answers ``MemberList``.

The check runs at most once a second while the program makes calls. If the failed call had waited for 0.2
seconds or more, the cause may be the leader, or a firewall that has forgotten all connections. The client
then checks every member at once, and replaces the connections that stay silent.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from google.protobuf.message import DecodeError

from kvorum.client import limits
from kvorum.client.hidden import HiddenBytes
from kvorum.client.transport.calls import SingleCall
from kvorum.client.transport.connection import MemberConnection
from kvorum.errors import UNAVAILABLE
from kvorum.net.http2.client import End
from kvorum.net.http2.frames import encode_fields
from kvorum.proto import rpc_pb2 as pb

REQUIRE_LEADER: Final = encode_fields([("hasleader", "true")])
_MEMBER_LIST: Final = "/etcdserverpb.Cluster/MemberList"
_RANGE: Final = "/etcdserverpb.KV/Range"
_LINEARIZABLE: Final = b"\x08\x01"
"""A serialized ``MemberListRequest`` with ``linearizable``."""


@contextmanager
def health_check(
    connection: MemberConnection, credentials: bytes, *, with_read: bool = False
) -> Iterator[asyncio.Future[End]]:
    """Send a check, and yield the future of its status. The end of the block cancels it."""
    task = asyncio.create_task(_check(connection, HiddenBytes(credentials + REQUIRE_LEADER), with_read))
    try:
        yield task
    finally:
        if not task.get_loop().is_closed():
            task.cancel()


def read_at_member(key: bytes) -> pb.RangeRequest:
    """Return the cheapest read that no proxy answers. It is a range, since proxies lease single keys."""
    return pb.RangeRequest(key=key, range_end=key + b"\0", count_only=True)


async def _check(connection: MemberConnection, metadata: bytes, with_read: bool) -> End:
    end, answer = await _call(connection, _MEMBER_LIST, metadata, _LINEARIZABLE)
    if with_read or _is_from_proxy(answer):
        end, _ = await _call(connection, _RANGE, metadata, read_at_member(b"health").SerializeToString())
    return end


def _is_from_proxy(answer: bytes) -> bool:
    try:
        response = pb.MemberListResponse.FromString(answer)
    except DecodeError:
        return False
    return bool(response.members) and not response.header.member_id


async def _call(
    connection: MemberConnection, path: str, metadata: bytes, request: bytes
) -> tuple[End, bytes]:
    if connection.engine.draining:
        return End(UNAVAILABLE, "the member has closed the connection"), b""
    call = SingleCall(asyncio.get_running_loop().create_future(), limits.MESSAGE_BYTES)
    connection.start(call, path, metadata, request, last=True)
    try:
        return await call.future, bytes(call.answer or b"")
    except asyncio.CancelledError:
        if not call.closed:
            connection.cancel(call)
        raise
