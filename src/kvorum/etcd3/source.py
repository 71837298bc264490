"""The watch of ``kvorum.client`` below each watch of this package. It is imported for the first one."""

import logging
import time
from collections.abc import Callable
from math import inf
from typing import Any, Final, final

from kvorum.client.errors import EtcdError
from kvorum.client.watching.cursor import ALL_WATCHES
from kvorum.client.watching.stream import Failure, WatchStream
from kvorum.errors import DEADLINE_EXCEEDED, ERR_NO_LEADER
from kvorum.etcd3.events import WatchResponse, new_event
from kvorum.proto import rpc_pb2 as pb

_LOGGER: Final = logging.getLogger("kvorum.etcd3.watch")


@final
class Source:
    """Passes whole responses on, with their headers and with python-etcd3's events."""

    leader_deadline = inf
    """Until when a new watch waits for a leader (``time.monotonic``), besides the client's timeout."""
    _is_interrupted = False

    def __init__(
        self, stream: WatchStream, deliver: Callable[[WatchResponse], object], *, reports_progress: bool
    ) -> None:
        self._stream: Final = stream
        self._deliver: Final = deliver
        self._reports_progress: Final = reports_progress

    async def receive(self) -> None:
        """Deliver the next response, or prepare the next attempt after a failure."""
        found = await self._stream.read()
        if isinstance(found, Failure):
            await self._recover(found)
        elif found is not None:
            self._pass_on(found)

    def _pass_on(self, response: pb.WatchResponse) -> None:
        received: list[Any] = [*map(new_event, response.events)]
        events: Any = received
        cursor = self._stream.cursor
        if received and received[0].revision >= cursor.next and not (response.fragment or cursor.fragments):
            self._stream.take(response, received[-1:])  # all are new, and only the last says where to resume
        else:
            events = self._stream.take(response, received)
        is_notification = not (received or response.created or response.watch_id == ALL_WATCHES)
        if events and response.fragment:  # its header also covers the events that are still to come
            response.header.revision = events[-1].revision
        if events or (self._reports_progress and is_notification):
            self._deliver(WatchResponse(response.header, events))
        if self._is_interrupted:
            self._is_interrupted = False
            _LOGGER.info("the watch of %r has resumed", self._stream.request.key)

    async def _recover(self, failure: Failure) -> None:
        stream, error = self._stream, failure.error
        is_late = time.monotonic() >= self.leader_deadline
        if is_late and not stream.phase.is_confirmed and error.message == ERR_NO_LEADER.message:
            raise EtcdError(DEADLINE_EXCEEDED, "no member has got a leader in time")
        await stream.recover(failure)
        is_active = stream.phase.is_confirmed and not stream.phase.is_closed
        if is_active and stream.retries.failures > 1 and not self._is_interrupted:
            self._is_interrupted = True
            _LOGGER.warning("the watch of %r is interrupted, and will resume: %s", stream.request.key, error)
