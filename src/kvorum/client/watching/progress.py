"""Progress requests for idle watches, so that they can resume after a compaction.

Old releases of etcd may respond before they have sent all events (etcd issues 15220 and 17507). Their members
are not asked, so their watches advance only with the periodic notifications.

A proxy or load balancer answers PINGs even if its member hangs. So a watch that hears nothing checks its
member with a read, and moves if that fails.
"""

import asyncio
import re
import weakref
from typing import Final

from kvorum.client import limits
from kvorum.client.errors import EtcdError, PermissionDeniedError
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.connection import MemberConnection
from kvorum.client.transport.ends import is_unavailable
from kvorum.client.transport.health import read_at_member
from kvorum.client.transport.session import ClientSession
from kvorum.errors import RESOURCE_EXHAUSTED
from kvorum.proto import rpc_pb2 as pb

_FIRST_RELIABLE: Final = (3, 5, 13)
_RELIABLE: Final[weakref.WeakKeyDictionary[MemberConnection, bool]] = weakref.WeakKeyDictionary()
"""Whether the member of a connection reports progress in order. False while it is being asked."""
_CHECKS: Final[weakref.WeakKeyDictionary[MemberConnection, list[tuple[ClientStream, object]]]] = (
    weakref.WeakKeyDictionary()
)
"""The silent streams that share the check of a connection, each with what it had received."""


async def leave_if_hung(session: ClientSession, call: ClientStream, key: bytes) -> None:
    """End the silent streams of a connection if its member cannot read a key, so that their watches move."""
    connection = call.connection
    silent = _CHECKS.setdefault(connection, [])
    silent.append((call, _received(call)))
    if len(silent) > 1:
        return
    try:
        await asyncio.sleep(limits.PROGRESS_SECONDS)  # the other watches join meanwhile
        await session.call(
            "KV/Range", read_at_member(key), pb.RangeResponse, limits.HEALTH_CHECK_SECONDS, repeatable=True,
            endpoint=connection.address.endpoint,
        )  # fmt: skip
    except EtcdError as error:
        if is_unavailable(error.code, error.message) and error.code != RESOURCE_EXHAUSTED:
            for stream, received in silent:
                if _received(stream) == received:
                    stream.cancel()
    finally:
        del _CHECKS[connection]


def _received(stream: ClientStream) -> tuple[int, int]:
    """Return a value that changes with each part of a response. A large one may delay the check."""
    return stream.responses, len(stream.body or b"")


def is_reliable_version(version: str) -> bool:
    """Return whether a release sends all earlier events before it responds to a progress request."""
    return tuple(map(int, re.findall(r"\d{1,9}", version))) >= _FIRST_RELIABLE


async def is_reliable(session: ClientSession, connection: MemberConnection) -> bool:
    """Return whether the member may be asked for progress. Only the first call for a connection asks it."""
    if connection not in _RELIABLE:
        _RELIABLE[connection] = False
        try:
            status = await session.call(
                "Maintenance/Status", pb.StatusRequest(), pb.StatusResponse, limits.CALL_SECONDS,
                endpoint=connection.address.endpoint,
            )  # fmt: skip
        except PermissionDeniedError:  # the old releases tell their status to every user
            _RELIABLE[connection] = True
        except EtcdError:
            del _RELIABLE[connection]
            return False
        else:
            _RELIABLE[connection] = is_reliable_version(status.version)
    return _RELIABLE[connection]
