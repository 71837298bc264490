"""The watch of ``kvorum.client`` below each watch of this package. It is imported for the first one."""

import logging
import time
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final, final

from kvorum.client.errors import EtcdError
from kvorum.client.transport.calls import ClientStream
from kvorum.client.watch import AsyncWatch, _Answer
from kvorum.client.watching.cursor import ALL_WATCHES
from kvorum.errors import DEADLINE_EXCEEDED, ERR_NO_LEADER
from kvorum.etcd3.events import Event, new_event
from kvorum.proto import rpc_pb2 as pb

_LOGGER: Final = logging.getLogger("kvorum.etcd3.watch")


@final
class Source(AsyncWatch):  # type: ignore[misc]  # it is final for users
    """A watch that passes whole responses on, with their headers and with python-etcd3's events."""

    deliver: Callable[[pb.ResponseHeader, list[Event]], None]
    reports_progress = False
    leader_deadline = inf
    """Until when a new watch waits for a leader (``time.monotonic``), besides the client's timeout."""
    _is_interrupted = False

    async def _continue_response(self, answer: _Answer) -> Sequence[Any]:
        self._answer = None
        response = answer.response
        received: list[Any] = [*map(new_event, response.events)]
        events: Any = received
        cursor = self._cursor
        if received and received[0].revision >= cursor.next and not (response.fragment or cursor.fragments):
            self._take(response, received[-1:])  # all are new, and only the last says where to resume
        else:
            events = self._take(response, received)
        is_notification = not (received or response.created or response.watch_id == ALL_WATCHES)
        if events and response.fragment:  # its header also covers the events that are still to come
            response.header.revision = events[-1].revision
        if events or (self.reports_progress and is_notification):
            self.deliver(response.header, events)
        if self._is_interrupted:
            self._is_interrupted = False
            _LOGGER.info("the watch of %r has resumed", self._create.key)
        return ()

    async def _recover(self, error: EtcdError, call: ClientStream | None) -> None:
        is_late = time.monotonic() >= self.leader_deadline
        if is_late and not self._phase.has_begun and error.message == ERR_NO_LEADER.message:
            raise EtcdError(DEADLINE_EXCEEDED, "no member has got a leader in time")
        await super()._recover(error, call)
        is_active = self._phase.has_begun and not self._phase.is_closed
        if is_active and self._retries.failures > 1 and not self._is_interrupted:
            self._is_interrupted = True
            _LOGGER.warning("the watch of %r is interrupted, and will resume: %s", self._create.key, error)
