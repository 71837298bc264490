"""Progress requests for idle watches, so that they can resume after a compaction.

Old releases of etcd may respond before they have sent all events (etcd issues 15220 and 17507). Their members
are not asked, so their watches advance only with the periodic notifications.
"""

import asyncio
import re
import weakref
from typing import TYPE_CHECKING, Final

from kvorum.client import limits
from kvorum.client.errors import EtcdError, PermissionDeniedError
from kvorum.client.transport.connection import MemberConnection
from kvorum.proto import rpc_pb2 as pb

if TYPE_CHECKING:
    from kvorum.client.transport.session import ClientSession
    from kvorum.client.watch import AsyncWatch

_FIRST_RELIABLE: Final = (3, 5, 13)
_RELIABLE: Final[weakref.WeakKeyDictionary[MemberConnection, bool]] = weakref.WeakKeyDictionary()
"""Whether the member of a connection reports progress in order. False while it is being asked."""


def keep_current(watch: "AsyncWatch") -> None:
    """Ask for progress at intervals, until the watch is closed or nothing else refers to it."""
    asyncio.get_running_loop().call_later(limits.PROGRESS_SECONDS, _tick, weakref.ref(watch))


def _tick(reference: "weakref.ref[AsyncWatch]") -> None:
    if (watch := reference()) is None or watch._closed or watch._session.closed:
        return
    keep_current(watch)
    if (call := watch._call) is None or call.is_readable:
        return  # responses must not pile up for a reader that is away

    async def ask() -> None:
        if await _is_reliable(watch._session, call.connection):
            watch._confirm_position(call)

    watch._session.renewals.spawn(ask())


async def _is_reliable(session: "ClientSession", connection: MemberConnection) -> bool:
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
            version = tuple(map(int, re.findall(r"\d{1,9}", status.version)))
            _RELIABLE[connection] = version >= _FIRST_RELIABLE
    return _RELIABLE[connection]
