"""The health check that a member must pass after a failure, so that no call of the program has to find out.

The check is a linearizable ``MemberList`` that requires a leader. It needs no permission for any key, and it
succeeds only if the member reaches a leader that has a quorum. A PING would not do, because a partitioned
member answers it (etcd issue 8673). Members look for their leader before they look at the user, so a refusal
of the credentials still shows that there is one.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kvorum.client import limits
from kvorum.client.transport.calls import SingleCall
from kvorum.client.transport.connection import MemberConnection
from kvorum.net.http2.client import End
from kvorum.net.http2.frames import encode_fields

REQUIRE_LEADER: Final = encode_fields([("hasleader", "true")])
_MEMBER_LIST: Final = "/etcdserverpb.Cluster/MemberList"
_LINEARIZABLE: Final = b"\x08\x01"
"""A serialized ``MemberListRequest`` with ``linearizable``."""


@contextmanager
def health_check(connection: MemberConnection, credentials: bytes) -> Iterator[asyncio.Future[End]]:
    """Send a check, and yield the future of its status. The end of the block cancels it."""
    call = SingleCall(asyncio.get_running_loop().create_future(), limits.MESSAGE_BYTES)
    connection.start(call, _MEMBER_LIST, credentials + REQUIRE_LEADER, _LINEARIZABLE, last=True)
    try:
        yield call.future
    finally:
        if not call.closed and not call.future.get_loop().is_closed():
            connection.cancel(call)
