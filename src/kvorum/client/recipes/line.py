"""The line in which clients wait for a lock, a semaphore or an election.

Each client has a key ``<name>/<lease in hexadecimal digits>``, which belongs to its lease. The clients whose
keys were created first have their turn. etcd's Go package ``concurrency``, ``etcdctl`` and the services Lock
and Election use the same keys, so that all of them exclude each other. Other keys below the name, such as
data or the places of a longer name, are not part of the line.
"""

import asyncio
import logging
import math
import re
from contextlib import suppress
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import EtcdError, LeaseNotFoundError, PermissionDeniedError, UnavailableError
from kvorum.client.expiry import Seconds, Ttl
from kvorum.client.interruptions.signals import discard_task
from kvorum.client.keys import KeyRange, Text, encode
from kvorum.client.operations import Comparison, Get, Put, Txn, create_revision, missing
from kvorum.client.recipes.leases import lost, lost_at_once, revoke, revoke_now, stop_renewing
from kvorum.client.recipes.waiting import Wait, end_of, is_deletion, is_outage, now, shown
from kvorum.client.results import KeyValues, key_values, txn_result
from kvorum.client.threads import forks
from kvorum.client.transport.renewals import clock
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb

_LOGGER: Final = logging.getLogger(__name__)
_GENERATED_ID: Final = re.compile(rb"[1-9a-f][0-9a-f]{13,14}|[1-7][0-9a-f]{15}")
"""The form of a lease ID that a member has chosen."""


def keys_of(name: Text) -> KeyRange:
    """Return the range that has the places of a line. The ID of a lease may be negative."""
    return KeyRange(encode(name) + b"/-", encode(name) + b"/g")


async def read_line(
    client: CoreClient, name: Text, limit: int = 0, *, revision: int = 0, up_to: int = 0
) -> pb.RangeResponse:
    """Return the oldest places of a line, or the youngest ones whose token is at most ``up_to``.

    The values are read too, because some members leave the lease out together with them. Only if other keys
    are in the way, a second read gets the whole range.
    """
    request = Get(
        keys_of(name), limit, revision, "create_revision", bool(up_to), max_create_revision=up_to
    ).message()
    start = len(encode(name)) + 1
    while True:
        answer = await client._range(request)
        places = [kv for kv in answer.kvs if _is_place(kv.key[start:], kv)]
        if len(places) == len(answer.kvs):
            return answer
        if not request.limit or len(answer.kvs) < limit:
            places = places[: limit or None]
            return pb.RangeResponse(header=answer.header, kvs=places, count=len(places))
        request.limit = 0


def _is_place(suffix: bytes, kv: kv_pb2.KeyValue) -> bool:
    """Return whether a key is named after its lease, or may have been before a put took that lease away."""
    if kv.lease and suffix in (b"%x" % kv.lease, b"%d" % kv.lease):  # other clients may use decimal digits
        return True
    return kv.version > 1 and _GENERATED_ID.fullmatch(suffix) is not None


@final
class Place:
    """A client's place in a line, from ``take`` to ``leave``."""

    def __init__(
        self, client: CoreClient, name: Text, ttl: Ttl, *, turns: int = 1, kind: str = "lock"
    ) -> None:
        """``turns`` clients have their turn at the same time. ``kind`` is what the log calls the line."""
        self._client: Final = client
        self._name: Final = encode(name)
        self._turns: Final = turns
        self._ttl: Final = ttl
        self._lease = client.lease(ttl)
        self._value = b""
        self._guard: asyncio.Task[None] | None = None
        self._limit: asyncio.TimerHandle | None = None
        self._held_until = math.inf
        self._known_until = math.inf
        """While reads of the line are refused: from when on the turn counts as lost, until one succeeds."""
        self._ended: Final = asyncio.Event()
        """Set when the client has left the line, or has noticed that it has lost its turn."""
        self._is_deposed = False
        """Whether the store has shown that the turn is over. A restore of the key does not bring it back."""
        self.subject: Final = f"the {kind} {shown(name)}"
        self.token = 0
        """The create revision of the key. It grows from each owner of a lock to the next."""
        self.revision = 0
        """The store's revision when the client's turn came."""

    @property
    def ttl(self) -> int:
        """The seconds that the members have granted."""
        return self._lease.ttl

    @property
    def key(self) -> bytes:
        return self._name + b"/%x" % self._lease.id

    @property
    def held(self) -> Comparison:
        """A condition for transactions: the place is still the client's."""
        self.check_process()
        return self._client._held(create_revision(self.key) == (-1 if self._is_deposed else self.token))

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired, or ``guard`` has ended, misses the key, or may not read it."""
        guard = self._guard
        is_over = self._ended.is_set() or (guard is not None and guard.done()) or clock() >= self._held_until
        return self._lease.lost or is_over or clock() >= self._known_until

    @property
    def has_ended(self) -> bool:
        """Whether the client has left the line, is closed, or has logged the loss of its turn."""
        return self._ended.is_set() or self._client.closed

    @property
    def in_doubt(self) -> bool:
        """Whether the place is lost, or its renewal is so late that work which depends on it must stop."""
        return self.lost or self._client.closed or self._lease.remaining <= self.ttl * limits.DOUBT_SHARE

    def check_process(self) -> None:
        """Raise RuntimeError if the place is that of a parent process."""
        if self._lease._inherited:
            raise forks.parents(self.subject)

    async def wait_lost(self, wait_seconds: Seconds | None = None) -> bool:
        until = end_of(wait_seconds)
        while not self.lost and now() < until:
            await self._wait_ended(min(self._lease.remaining, limits.DOUBT_SECONDS, until - now()))
        return self.lost

    async def wait_doubt(self, seconds: float) -> None:
        """Wait until the place would be in doubt without another renewal, at most some seconds."""
        await self._wait_ended(min(self._lease.remaining - self.ttl * limits.DOUBT_SHARE, seconds))

    async def take(self, wait: Wait, value: Text = b"") -> bool:
        """Join the line with a value, and wait for the turn.

        If the lease expires while the client waits, the client joins the line again at its end.

        Returns:
            False if it was not the client's turn in time. Then the client has left the line.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the limit of the wait.
        """
        self._value = encode(value)
        taken = False
        try:
            taken = await self._wait(wait)
        finally:
            if not taken:
                await self.leave(wait.cleanup_seconds)
        return taken

    async def take_if_available(self, value: Text) -> None:
        """Wait for the turn without a limit. But fail if the cluster is unavailable at the beginning."""
        self._value = encode(value)
        await self._join(self._client)
        await self.take(Wait(self._client, self.subject), value)

    def guard(self, after_seconds: float = 0.0, hold_seconds: float | None = None) -> None:
        """Watch the key from some time on, so that ``lost`` notices its deletion. Log a loss of the turn.

        After ``hold_seconds``, the turn counts as lost, and its lease is no longer renewed.
        """
        self._guard = self._client._session.renewals.spawn(self._watch_key(after_seconds))
        if hold_seconds is not None:
            self._held_until = clock() + hold_seconds  # the timer is late if the event loop is blocked
            self._limit = asyncio.get_running_loop().call_later(hold_seconds, self._end_hold, hold_seconds)

    async def leave(self, seconds: float | None = None) -> None:
        """Delete the key. During an outage, or after ``seconds``, that continues in the background."""
        self._stop_guard()
        await revoke(self._client, self._lease, seconds)

    async def revoke(self) -> None:
        """Delete the key. Raises EtcdError if that fails."""
        self._stop_guard()
        await self._lease.revoke()

    async def leave_checked(self) -> bool:
        """Leave the line. Return whether the place may have been lost before.

        Another client may have revoked the lease, or deleted the key. The response to ``leave`` cannot show
        that, because the members may get its request twice.
        """
        is_lost = self.lost
        self._stop_guard()
        try:
            with suppress(UnavailableError, TimeoutError):
                async with asyncio.timeout(self._lease.remaining / 3):  # the key must not expire meanwhile
                    is_lost = is_lost or await self._client.get(self.key) is None
        finally:
            await self.leave()
        return is_lost

    # -- within --------------------------------------------------------------------------------------------

    def _stop_guard(self) -> None:
        if self._lease._inherited:
            return  # the tasks are those of the parent's event loop
        self._ended.set()
        discard_task(self._guard)
        if self._limit is not None:
            self._limit.cancel()
        self._guard = self._limit = None

    def _end_hold(self, seconds: float) -> None:
        stop_renewing(self._client, self._lease, self.subject, seconds)
        self._stop_guard()

    async def _wait_ended(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._ended.wait()

    async def _watch_key(self, after_seconds: float) -> None:
        try:
            await asyncio.sleep(after_seconds)
            _LOGGER.warning("this process has lost %s: %s", self.subject, await self._reason_of_loss())
        except EtcdError as error:
            if not self._client.closed:
                _LOGGER.warning("this process may have lost %s: %s", self.subject, error.message)
        finally:
            self._ended.set()

    async def _reason_of_loss(self) -> str:
        """Wait until the turn is lost. Reads between the watches get past a member that hangs."""
        wait = Wait(self._client, self.subject, has_worked=True)
        while not self._lease.lost:
            try:
                async with asyncio.timeout(self._lease.remaining):
                    older = await wait.outlast(self._confirm)
                    if older is not None and len(older) >= self._turns:
                        self._is_deposed = True
                        return "a restore has brought back the key of a former owner"
                    if older is None or await wait.change(
                        self.key, older.revision, self.ttl / 3, wanted=is_deletion
                    ):
                        self._is_deposed = True
                        return "its key was deleted, or its lease has expired or was revoked"
            except TimeoutError:
                continue
        return "its lease was not renewed in time"

    async def _confirm(self, client: CoreClient) -> KeyValues | None:
        """Return ``_older``. After a refusal, renewals may still succeed, but a deletion would go unseen."""
        try:
            older = await self._older(client)
        except EtcdError as error:
            if not is_outage(client, error):
                # A program whose password was changed gets as much time for the new one as in an outage.
                is_denied = isinstance(error, PermissionDeniedError)
                seconds = 0 if is_denied else self._lease.remaining - self.ttl * limits.DOUBT_SHARE
                self._known_until = min(self._known_until, clock() + seconds)
            raise
        if older is not None and len(older) < self._turns:
            self._known_until = math.inf
        return older

    async def _wait(self, wait: Wait) -> bool:
        while True:
            older = await wait.outlast(self._older_or_join)
            wait.has_worked = True
            if len(older) < self._turns:
                self.revision = older.revision
                return True
            if wait.is_over:
                return False
            # For a lock, only the next older key matters. So a release wakes one client, and not all.
            keys = older[0].key if self._turns == 1 else keys_of(self._name)
            # A read of the line in each period of the lease shows whether the own key still exists.
            await wait.change(keys, older.revision, self._lease.remaining, wanted=is_deletion)

    async def _older_or_join(self, client: CoreClient) -> KeyValues:
        """Return the keys in front of the client's. If that one is missing, join the line first."""
        for _ in range(limits.RETRIES):
            try:
                if not self.token:
                    await self._join(client)
                older = await self._older(client)
            except EtcdError as error:
                if not is_outage(client, error) and self._lease._grant is not None:
                    client._session.renewals.remove(self._lease._grant)  # it would block those behind it
                    self.token = 0
                raise
            if older is not None and not self.lost:
                return older
            self.token = 0
        raise lost(f"Each new key for {self.subject} was deleted at once, or its lease has expired.")

    async def _join(self, client: CoreClient) -> None:
        """Get a new lease, and create the key. Repeat that if the lease has expired meanwhile.

        The former lease is revoked first. That removes a key whose creation had an unknown outcome, and makes
        the members refuse a request for it that is still under way.
        """
        for _ in range(limits.RETRIES):
            await revoke_now(client, self._lease)
            self._lease = client.lease(self._ttl)
            if await self._create(client):
                return
        raise lost_at_once(self.subject)

    async def _create(self, client: CoreClient) -> bool:
        """Create the key. Its name is new each time, so the members may get the request twice."""
        await self._lease.grant()
        key = self.key
        request = Txn([missing(key)], [Put(key, self._value, self._lease)], [Get(key)]).message()
        try:
            answer = await client.call("KV/Txn", request, pb.TxnResponse, repeatable=True)
        except LeaseNotFoundError:
            return False
        created = txn_result(answer)
        (found,) = created.results
        self.token = found[0].create_revision if isinstance(found, KeyValues) else created.revision
        return True

    async def _older(self, client: CoreClient) -> KeyValues | None:
        """Return the youngest keys in front of the client's, or None if that one is gone.

        It returns at most as many keys as there are turns: with fewer, it is the client's turn.
        """
        answer = await read_line(client, self._name, self._turns + 1, up_to=self.token)
        if not answer.kvs or answer.kvs[0].key != self.key:
            return None
        del answer.kvs[0]
        return key_values(answer)
