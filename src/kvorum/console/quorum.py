"""Notices that the members behind the endpoints have lost their quorum.

It reads ``etcd_server_has_leader``. That needs no login, which is impossible without a quorum, and unlike
``/health`` or a refused call it adds nothing to a member's logs. Callers learn only what ``/health`` says.
"""

import asyncio
import time
from collections.abc import Coroutine, Sequence
from math import inf
from typing import Any, Final, final

from kvorum.client import Tls
from kvorum.client.address import Address
from kvorum.console import limits
from kvorum.console.calls import ConsoleError
from kvorum.diagnosis import metric_lines
from kvorum.diagnosis.member_http import NoResponseError


@final
class QuorumCheck:
    """The check of one cluster, which all its pages share."""

    def __init__(self, endpoints: Sequence[Address], tls: Tls | None) -> None:
        self._endpoints: Final = endpoints
        self._tls: Final = tls
        self._preferred = endpoints[0]
        self._turn: Final = asyncio.Lock()
        self._is_lost = False
        self._checked_at = -inf

    async def is_lost(self) -> bool:
        """Return whether voters respond, and none has had a leader for longer than an election takes."""
        async with self._turn:
            age = time.monotonic() - self._checked_at
            if not self._is_lost and age < limits.LEADER_KEPT_SECONDS:
                return False
            is_lost = await self._is_leaderless()
            if not (self._is_lost and age < limits.ELECTION_SECONDS):
                end = time.monotonic() + limits.ELECTION_SECONDS
                while is_lost and time.monotonic() < end:
                    await asyncio.sleep(limits.POLL_SECONDS / 2)
                    is_lost = await self._is_leaderless()
            self._is_lost, self._checked_at = is_lost, time.monotonic()
            return is_lost

    async def unless_lost[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        """Return the result of work that needs a quorum. Raises ConsoleError instead of waiting in vain."""
        working, losing = asyncio.create_task(work), asyncio.create_task(self._until_lost())
        try:
            await asyncio.wait((working, losing), return_when=asyncio.FIRST_COMPLETED)
            if working.done():
                return working.result()
            losing.result()
            raise ConsoleError("no_quorum", "etcdserver: no leader")
        finally:
            working.cancel()
            losing.cancel()

    async def _until_lost(self) -> None:
        while not await self.is_lost():  # noqa: ASYNC110 - members announce nothing without a login
            await asyncio.sleep(limits.POLL_SECONDS)

    async def _is_leaderless(self) -> bool:
        """Ask the member that last had a leader, and the others only if it has none."""
        if first := await self._has_leader(self._preferred):
            return False
        others = [address for address in self._endpoints if address != self._preferred]
        found = await asyncio.gather(*map(self._has_leader, others))
        if True in found:
            self._preferred = others[found.index(True)]
            return False
        return False in (first, *found)

    async def _has_leader(self, address: Address) -> bool | None:
        """Return None if that is unknown. A learner reports its last leader until there is a new one."""
        try:
            metrics = await metric_lines.read(address.endpoint, self._tls)
        except NoResponseError:
            return None
        is_learner = metrics.total("etcd_server_is_learner")
        return None if is_learner else bool(metrics.total("etcd_server_has_leader"))
