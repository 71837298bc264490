"""The renewal of all leases of a client."""

import asyncio
import heapq
import logging
import sys
import time
import weakref
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final, final

from google.protobuf.message import DecodeError

from kvorum.client import limits
from kvorum.client.errors import AuthenticationError, EtcdError
from kvorum.client.interruptions.background import Background
from kvorum.client.threads import forks, uwsgi
from kvorum.client.threads.portal import has_green_threads
from kvorum.client.transport.calls import ClientStream
from kvorum.errors import PERMISSION_DENIED
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.backoff import backoff
lazy from kvorum.client.transport.session import ClientSession

_LOGGER: Final = logging.getLogger(__name__)


def _clock() -> Callable[[], float]:
    boot_time = getattr(time, "CLOCK_MONOTONIC" if sys.platform == "darwin" else "CLOCK_BOOTTIME", None)
    return time.monotonic if boot_time is None else partial(getattr(time, "clock_gettime"), boot_time)  # noqa: B009


clock: Final = _clock()
"""Returns the time by which leases expire, in seconds. On Linux and macOS, it also runs during a suspend."""


@final
class Grant:
    """A lease that the client renews. ``ended`` is set when it stops doing so."""

    __slots__ = ("_generation", "ended", "expires_at", "id", "renew_at", "renewer", "ttl", "was_refused")

    def __init__(self, lease_id: int) -> None:
        self.id: Final = lease_id
        self._generation: Final = forks.generation()
        self.ended: Final = asyncio.Event()
        self.ttl = 0
        self.expires_at = 0.0
        self.renew_at = 0.0
        self.renewer: Background | None = None
        self.was_refused = False

    def renewed(self, sent: float, ttl: int) -> None:
        """Note a renewal that was sent at ``sent``. The member counts ``ttl`` seconds from a later time."""
        self.ttl = ttl
        self.expires_at = sent + ttl
        self.renew_at = sent + ttl / 3
        self.was_refused = False

    @property
    def inherited(self) -> bool:
        """Whether the lease is that of a parent process, which alone may renew and revoke it."""
        return self._generation != forks.generation()

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired, was revoked, or is not renewed by this process any more."""
        if self.ended.is_set() or self.inherited:
            return True
        return self.renewer is None or self.renewer.ended or clock() >= self.expires_at


@final
class Renewals:
    """Renews leases over one stream, each after a third of its time.

    Each lease is either in ``_due``, a heap by the time of the next renewal, or in ``_sent``, while its
    renewal has no answer yet.
    """

    def __init__(self, session: ClientSession) -> None:
        self._session: Final[ClientSession] = weakref.proxy(session)
        self._reference: Final = weakref.ref(session)
        """Only the renewer keeps the session alive, so that a dropped client without leases is freed."""
        self._grants: Final[dict[int, Grant]] = {}
        self._due: Final[list[tuple[float, int]]] = []
        self._sent: Final[dict[int, tuple[float, float]]] = {}
        """When each renewal was sent, and when its answer is late."""
        self._renewer: Background | None = None
        self._changed: Final = asyncio.Event()
        self._others: Final[dict[asyncio.Task[None], None]] = {}
        self._problem = ""
        """Why the last stream could not be opened."""

    @property
    def active(self) -> bool:
        return bool(self._grants)

    def add(self, grant: Grant) -> None:
        if self._renewer is None or self._renewer.ended:
            uwsgi.check_renewals(green=has_green_threads())
            session = self._reference()
            assert session is not None
            self._renewer = Background(
                asyncio.create_task(self._run(session)),
                session,
                "the client's leases are no longer renewed",
                is_needed=lambda: self.active,
                on_end=self._forget_renewer,
            )
        grant.renewer = self._renewer
        self._grants[grant.id] = grant
        self._plan(grant)

    def remove(self, grant: Grant) -> None:
        grant.ended.set()
        self._grants.pop(grant.id, None)
        if not self._grants:
            self.wake()

    def wake(self) -> None:
        """End the pause of the renewer, because the leases or the password have changed."""
        self._changed.set()

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run other work for a lease in the background, at most until the client is closed."""
        task = asyncio.create_task(work)
        self._others[task] = None
        task.add_done_callback(self._others.pop)
        return task

    def close(self) -> None:
        """Stop renewing. The leases expire by themselves."""
        for task in self._others:
            task.cancel()
        if self._renewer is not None:
            self._renewer.cancel()
        self._forget_lost()

    def _forget_renewer(self) -> None:
        self._forget_lost()
        if self._renewer is not None and self._renewer.ended:
            self._renewer = None

    def _plan(self, grant: Grant) -> None:
        heapq.heappush(self._due, (grant.renew_at, grant.id))
        self._changed.set()

    async def _run(self, session: ClientSession) -> None:
        """Renew the leases over a new stream after each failure, unless no lease is left by then."""
        await asyncio.sleep(0)  # an eager task factory runs this before ``add`` has stored the lease
        refused_logins = 0
        while self._forget_lost():
            for lease_id in self._sent:
                heapq.heappush(self._due, (0.0, lease_id))
            self._sent.clear()
            call = None
            sending = None
            pause = limits.FIRST_RETRY_SECONDS
            self._changed.clear()
            try:
                call = await self._open()
                refused_logins = 0
                sending = self._start_sending(call)
                while (message := await call.read()) is not None:
                    self._handle(pb.LeaseKeepAliveResponse.FromString(message))
                if sending.done() and not sending.cancelled():
                    sending.result()
            except (EtcdError, DecodeError) as error:
                if isinstance(error, EtcdError) and error.code == PERMISSION_DENIED:
                    if self._postpone_refused():
                        pause = 0.0  # the other renewals are late already
                elif isinstance(error, EtcdError) and session.is_stale_token(error):
                    pass  # the next stream begins with a login
                elif call is not None:
                    session.renewal_channel.note_broken(call)
                elif isinstance(error, AuthenticationError):  # a member works long to check a password
                    pause = backoff(refused_logins, pause, limits.LONGEST_RETRY_SECONDS)
                    refused_logins += 1
            finally:
                if sending is not None:
                    sending.cancel()
                if call is not None:
                    call.cancel()
            if refused_logins:
                await self._wait(pause)
            else:
                await asyncio.sleep(pause)

    async def _wait(self, seconds: float | None) -> bool:
        """Wait for ``wake`` or a new lease, and return whether that has come in time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._changed.wait()
        return self._changed.is_set()

    async def _open(self) -> ClientStream:
        """Log in if necessary, and open a stream. Raises EtcdError, and logs each new reason for it."""
        session = self._session
        patience = min([limits.LOGIN_PATIENCE_SECONDS, *(grant.ttl / 4 for grant in self._grants.values())])
        try:
            channel = session.renewal_channel
            await session.login(channel, limits.CALL_SECONDS, patience)
            call = await session.stream("Lease/LeaseKeepAlive", limits.RENEWAL_SECONDS, channel=channel)
        except EtcdError as error:
            if error.message != self._problem:
                self._problem = error.message
                _LOGGER.warning("cannot renew leases: %s", error.message)
            raise
        self._problem = ""
        return call

    def _forget_lost(self) -> bool:
        """Forget the leases that are lost. Return whether others are left."""
        for grant in tuple(self._grants.values()):
            if grant.lost:
                self.remove(grant)
        return self.active

    def _start_sending(self, call: ClientStream) -> asyncio.Task[None]:
        """Send in another task. The stream ends with it, or its reader would wait forever."""
        sending = asyncio.create_task(self._send(call))
        sending.add_done_callback(lambda _: call.cancel())
        return sending

    async def _send(self, call: ClientStream) -> None:
        """Send the renewals that are due. End the stream if one gets no answer, or if no lease is left."""
        while True:
            self._changed.clear()
            if self._sent and not call.connection.usable:  # it is replaced, and may be the silent one
                call.cancel()
                return
            self._session.renewal_channel.connect_all()
            now = clock()
            while self._due and self._due[0][0] <= now:
                _, lease_id = heapq.heappop(self._due)
                grant = self._grants.get(lease_id)
                if grant is not None and grant.lost:
                    self.remove(grant)
                elif grant is not None:
                    self._sent[lease_id] = now, now + min(limits.RENEWAL_SECONDS, grant.ttl / 3)
                    call.write(pb.LeaseKeepAliveRequest(ID=lease_id).SerializeToString())
            late_at = min((late_at for _, late_at in self._sent.values()), default=inf)
            if now >= late_at:
                self._session.renewal_channel.avoid(call.connection)
                # A firewall may have dropped this connection, and the idle ones to the other members.
                self._session.renewal_channel.replace_connections(self._changed.set)
                call.cancel()
                return
            next_at = min(late_at, self._due[0][0] if self._due else inf)
            pause = None if next_at == inf else max(next_at - now, limits.RENEWAL_PAUSE_SECONDS)
            if self.active:
                await self._wait(pause)
            elif not await self._wait(limits.IDLE_RENEWALS_SECONDS):
                return

    def _postpone_refused(self) -> bool:
        """Renew the refused lease later than the others. Return whether there is one.

        A member ends the stream if the user may no longer write the keys of a lease. It answers in order, so
        the refused renewal is the first one without an answer. Those behind it would never have their turn.
        """
        grant = self._grants.get(next(iter(self._sent), 0))
        if grant is None:
            return False
        del self._sent[grant.id]
        if not grant.was_refused:
            grant.was_refused = True
            _LOGGER.warning("cannot renew the lease %x: the user may not write all of its keys", grant.id)
        grant.renew_at = clock() + grant.ttl / 3
        self._plan(grant)
        return True

    def _handle(self, response: pb.LeaseKeepAliveResponse) -> None:
        sent, _ = self._sent.pop(response.ID, (None, None))
        grant = self._grants.get(response.ID)
        if grant is None or sent is None:
            return
        if response.TTL > 0 and not grant.lost:  # the owner of a lost lease may have replaced it
            grant.renewed(sent, response.TTL)
            self._plan(grant)
        else:
            self.remove(grant)
