"""The store as requests read it."""

import asyncio
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from functools import partial
from typing import final

from kvorum.base.steps import Steps
from kvorum.errors import ERR_LEADER_CHANGED, ERR_TIMEOUT, EtcdError
from kvorum.runtime.callbacks import settle
from kvorum.runtime.timers import Timers
from kvorum.server.observe.durations import RangeTimes
from kvorum.server.reads.linearizable import HealthCheck, LinearizableReads, Read
from kvorum.server.reads.long_reads import LongReads
from kvorum.server.reads.spool import Spool
from kvorum.server.stalls import Stalls
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.view import ReadView


@final
@dataclass(kw_only=True)
class Reader:
    store: Store
    linearizable: LinearizableReads
    long_reads: LongReads
    spool: Spool
    stalls: Stalls
    timers: Timers
    times: RangeTimes

    @property
    def revision(self) -> int:
        return self.store.revision

    def view(self) -> ReadView:
        """Return the current state of the store for reading; valid until the next entry is applied."""
        return self.store.read()

    @property
    def is_finishing_write(self) -> bool:
        """Whether a long entry's revision may be visible, while the leases have not followed it yet."""
        return self.store.paused and self.store.head >= 0

    def wait_for_lease_keys(self) -> Steps[None]:
        while self.is_finishing_write:
            yield

    async def linearizable_read(self, *, is_health_check: bool = False, request_bytes: int = 0) -> None:
        """Return once the store is known to be up to date with the moment of the call.

        A health check does not wait for log entries that take long to apply. It fails while writes time out
        because of the disk. ``request_bytes`` is the size of a client's request that the caller keeps
        meanwhile. Without one, the read has priority, so it does not wait behind those of clients.
        Raises ERR_TIMEOUT, ERR_LEADER_CHANGED, ERR_STOPPED, ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        if is_health_check and self.stalls.do_writes_time_out():
            raise ERR_TIMEOUT
        confirmed: asyncio.Future[EtcdError | None] = asyncio.get_running_loop().create_future()
        read: Read = partial(settle, confirmed)
        if request_bytes:
            self.linearizable.wait(read, request_bytes)
        else:
            self.linearizable.wait_with_priority(HealthCheck(read) if is_health_check else read)
        error = await confirmed
        if error is not None:
            raise copy(error)  # the reads of a batch share the error, and this frame refers to it

    async def catch_up(self, *, is_health_check: bool = False) -> None:
        """Do a ``linearizable_read`` that an election only delays. Raises the other errors of that call."""
        while True:
            with suppress(ERR_LEADER_CHANGED):
                return await self.linearizable_read(is_health_check=is_health_check)
