"""The line in which clients wait for a lock, a semaphore or an election.

Each client has a key ``<name>/<lease in hexadecimal digits>``, which belongs to its lease. The clients whose
keys were created first have their turn. etcd's Go package ``concurrency``, ``etcdctl`` and the services Lock
and Election use the same keys, so that all of them exclude each other.
"""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final, final

from kvorum.client import limits
from kvorum.client.errors import DeadlineExceededError, LeaseNotFoundError, UnavailableError
from kvorum.client.keys import Text, encode, prefix
from kvorum.client.operations import Comparison, Get, Put, Txn, create_revision, missing
from kvorum.client.recipes.leases import lost, revoke
from kvorum.client.recipes.waiting import is_deletion, now, wait_change
from kvorum.client.results import KeyValues, key_values, txn_result
from kvorum.proto import rpc_pb2 as pb

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient


@final
class Place:
    """A client's place in a line, from ``take`` to ``leave``."""

    def __init__(
        self, client: "AsyncClient", name: Text, ttl: int, *, turns: int = 1, patient: bool = False
    ) -> None:
        """Create a place.

        Args:
            client: The client.
            name: The name of the line.
            ttl: The seconds after which the place of a dead client is free.
            turns: How many clients have their turn at the same time.
            patient: Whether a client that has joined the line continues to wait while no member answers.
        """
        self._patient: Final = patient
        self._client: Final = client
        self._line: Final = encode(name) + b"/"
        self._turns: Final = turns
        self._lease: Final = client.lease(ttl)
        self._value = b""
        self.token = 0
        """The create revision of the key. It grows from each owner of a lock to the next."""
        self.revision = 0
        """The store's revision when the client's turn came."""

    @property
    def key(self) -> bytes:
        """The client's key."""
        return self._line + b"%x" % self._lease.id

    @property
    def held(self) -> Comparison:
        """A condition for transactions: the place is still the client's."""
        return create_revision(self.key) == self.token

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired, and with it the place."""
        return self._lease.lost

    async def wait_lost(self) -> None:
        """Wait until the place may be lost."""
        await self._lease.wait_lost()

    async def take(self, until: float, value: Text = b"") -> bool:
        """Join the line with a value, and wait for the turn until a time.

        If the lease expires while the client waits, the client joins the line again at its end.

        Returns:
            False if it was not the client's turn in time. Then the client has left the line.

        Raises:
            EtcdError: No member answers, or the user may not use the keys.
        """
        self._value = encode(value)
        taken = False
        try:
            taken = await self._wait(until)
        finally:
            if not taken:
                await self.leave()
        return taken

    async def leave(self) -> None:
        """Delete the key. If no member answers, it is deleted when the lease expires."""
        await revoke(self._lease)

    async def revoke(self) -> None:
        """Delete the key. Raises EtcdError if that fails."""
        await self._lease.revoke()

    async def leave_checked(self) -> bool:
        """Leave the line. Return whether the place may have been lost before.

        Another client may have revoked the lease, or deleted the key. The answer to ``leave`` cannot show
        that, because the members may get its request twice.
        """
        is_lost = self.lost
        try:
            with suppress(UnavailableError, TimeoutError):
                async with asyncio.timeout(self._lease.remaining / 3):  # the key must not expire meanwhile
                    is_lost = is_lost or await self._client.get(self.key) is None
        finally:
            await self.leave()
        return is_lost

    # -- within --------------------------------------------------------------------------------------------

    async def _wait(self, until: float) -> bool:
        await self._join()
        while True:
            try:
                older = await self._older_or_join()
            except (UnavailableError, DeadlineExceededError):
                if not self._patient:
                    raise
                await asyncio.sleep(limits.LONGEST_REPEAT_SECONDS)
                continue
            if len(older) < self._turns:
                self.revision = older.revision
                return True
            if now() >= until:
                return False
            # For a lock, only the next older key matters. So a release wakes one client, and not all.
            keys = older[0].key if self._turns == 1 else prefix(self._line)
            # A look at the line in each period of the lease shows whether the own key still exists.
            look = min(until, now() + self._lease.remaining)
            with suppress(UnavailableError):  # the next look fails as well if no member answers
                await wait_change(self._client, keys, older.revision, look, wanted=is_deletion)

    async def _older_or_join(self) -> KeyValues:
        """Return the keys in front of the client's. If that one is gone, join the line again first."""
        for _ in range(limits.REPEATS):
            try:
                older = await self._older()
            except DeadlineExceededError:  # the member is silent, and is now avoided
                older = await self._older()
            if older is not None:
                return older
            await self.leave()
            await self._join()
        raise lost()  # each new key was gone at once

    async def _join(self) -> None:
        """Get a lease, and create the key. Repeat that if the lease has expired meanwhile."""
        for _ in range(limits.REPEATS):
            if await self._create():
                return
            await self.leave()
        raise lost()  # the endpoints may belong to different clusters

    async def _create(self) -> bool:
        """Create the key. Its name is new each time, so the members may get the request twice."""
        await self._lease.grant()
        key = self.key
        request = Txn([missing(key)], [Put(key, self._value, self._lease)], [Get(key)]).message()
        try:
            answer = await self._client.call("KV/Txn", request, pb.TxnResponse, repeatable=True)
        except LeaseNotFoundError:
            return False
        created = txn_result(answer)
        (found,) = created.results
        self.token = found[0].create_revision if isinstance(found, KeyValues) else created.revision
        return True

    async def _older(self) -> KeyValues | None:
        """Return the youngest keys in front of the client's, or None if that one is gone.

        It returns at most as many keys as there are turns: with fewer, it is the client's turn.
        """
        youngest = Get(
            prefix(self._line), self._turns + 1, sort_by="create_revision", descending=True, keys_only=True,
            max_create_revision=self.token,
        )  # fmt: skip
        answer = await self._client.call("KV/Range", youngest.message(), pb.RangeResponse, repeatable=True)
        if not answer.kvs or answer.kvs[0].key != self.key or self.lost:
            return None
        del answer.kvs[0]
        return key_values(answer)
