"""Elections: one of several clients is the leader, and all can see which."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final, final

from kvorum.client import limits
from kvorum.client.errors import CompactedError, DeadlineExceededError, FutureRevisionError, UnavailableError
from kvorum.client.keys import Text, encode, prefix
from kvorum.client.operations import Comparison, Get, Put
from kvorum.client.recipes.leases import lost
from kvorum.client.recipes.line import Place
from kvorum.client.recipes.waiting import end_of
from kvorum.client.results import KeyValue, KeyValues, key_values
from kvorum.client.watch import AsyncWatch
from kvorum.proto import rpc_pb2 as pb

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient


@final
class AsyncElection:
    """An election. Its leader has a value that all clients can read, such as an address.

        async with client.election("scheduler") as election:
            await election.campaign("10.0.0.1")
            while not election.lost:
                ...

    Candidates become leader in the order in which they have begun to campaign. The client stays leader until
    ``resign`` or the end of the block. If the program ends without that, the next candidate follows after
    ``ttl`` seconds.

    A leader that was paused, or cut off from the members, for ``ttl`` seconds is leader no longer. It can
    continue for a moment before it notices. ``held`` in a transaction makes sure that its writes fail.
    ``lost`` follows the lease, so only ``held`` notices if another client has deleted the leader's key.
    Other systems can use ``token`` as a fencing token: they refuse a smaller one than the largest so far.

    The election is the same as that of ``etcdctl elect``, the Election service, and ``concurrency.Election``
    of etcd's Go client.
    """

    def __init__(self, client: "AsyncClient", name: Text, ttl: int) -> None:
        self._client: Final = client
        self._name: Final = name
        self._ttl: Final = ttl
        self._campaigns = False
        self._place: Place | None = None

    @property
    def token(self) -> int:
        """A number that is larger than that of each earlier leader."""
        return self._led().token

    @property
    def held(self) -> Comparison:
        """A condition for transactions: the client is still the leader."""
        return self._led().held

    @property
    def lost(self) -> bool:
        """Whether the client was elected, and may not be the leader any more. ``resign`` resets it."""
        return self._place is not None and self._place.lost

    async def __aenter__(self) -> "AsyncElection":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.resign()

    async def campaign(self, value: Text, *, wait_seconds: float | None = None) -> bool:
        """Become the leader.

        Args:
            value: What ``leader`` returns to all clients.
            wait_seconds: How long to wait for other leaders to resign. None is no limit.

        Returns:
            Whether the client is the leader.

        Raises:
            EtcdError: No member answers, or the user may not use the keys.
            RuntimeError: This object campaigns already, or its client is the leader.
        """
        if self.lost:
            await self.resign()
        if self._campaigns:
            raise RuntimeError("an election object has one campaign at a time; create another one")
        self._campaigns = True
        place = Place(self._client, self._name, self._ttl)
        try:
            if await place.take(end_of(wait_seconds), value):
                self._place = place
        finally:
            self._campaigns = self._place is not None
        return self._campaigns

    async def proclaim(self, value: Text) -> None:
        """Change the leader's value.

        Raises:
            LeaseNotFoundError: The client is not the leader any more.
        """
        place = self._led()
        change = Put(place.key, encode(value), keep_lease=True)
        if not await self._client.txn(when=[place.held], then=[change]):
            await place.leave()  # sets ``lost``
            raise lost()

    async def resign(self) -> None:
        """Make the next candidate the leader. If this client is not the leader, this does nothing.

        A ``campaign`` that still waits continues, also after the end of the block. If it returns True, its
        caller must resign.
        """
        place, self._place = self._place, None
        if place is not None:
            try:
                await place.leave()
            finally:
                self._campaigns = False

    async def wait_lost(self) -> None:
        """Wait until the client may not be the leader any more."""
        await self._led().wait_lost()

    async def leader(self) -> KeyValue | None:
        """Return the present leader's key and value, or None if there is no leader."""
        found = key_values(await _first(self._client, self._name))
        return found[0] if found else None

    def observe(self) -> "AsyncLeaders":
        """Return an iterator over the present leader and all later ones."""
        return AsyncLeaders(self._client, self._name)

    def _led(self) -> Place:
        if self._place is None:
            raise RuntimeError("the client is not the leader")
        return self._place


@final
class AsyncLeaders:
    """The leaders of an election, as an asynchronous iterator.

        async with client.election("scheduler").observe() as leaders:
            async for leader in leaders:
                connect(leader.text)

    It returns the present leader, and then each new leader or new value. A slow reader may miss some of them,
    but never the last one. While there is no leader, it waits.
    """

    def __init__(self, client: "AsyncClient", name: Text, *, skips: bool = True) -> None:
        self._client: Final = client
        self._name: Final = name
        self._skips: Final = skips
        """False: return each leader and value that the history still has, as ``etcdctl elect -l`` does."""
        self._revision = 0
        """The revision to read next; 0 is the newest."""
        self._watch: AsyncWatch | None = None
        self._seen: KeyValue | None = None
        """What was returned last."""
        self._begun = False
        """Whether a member has answered. From then on, the iteration continues after each outage."""
        self._closed = False

    async def __aenter__(self) -> "AsyncLeaders":
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> "AsyncLeaders":
        return self

    async def __anext__(self) -> KeyValue:
        return key_values(await self._next_answer())[0]

    async def _next_answer(self) -> pb.RangeResponse:
        """Return the next leader as the member has sent it."""
        while not self._closed:
            try:
                answer = await _first(self._client, self._name, self._revision)
                found, self._begun = key_values(answer), True
                if not self._skips:
                    self._revision = self._revision or found.revision
                if found and found[0] != self._seen:
                    self._seen = found[0]
                    return answer
                await self._wait_change(found)
            except (CompactedError, FutureRevisionError):
                self._revision = 0
            except (UnavailableError, DeadlineExceededError):
                if not self._begun:
                    raise
                await asyncio.sleep(limits.LONGEST_REPEAT_SECONDS)  # a learner refuses at once
        raise StopAsyncIteration

    def _unread(self, _: KeyValue) -> None:
        """Return the leader once more, because the reader was interrupted."""
        self._seen = None

    async def _wait_change(self, found: KeyValues) -> None:
        """Wait for a change of the leader's key, or for any key if there is no leader."""
        if self._closed:
            return
        if self._watch is not None:
            raise RuntimeError("an observer has one reader; call `observe` for each thread or task")
        keys = found[0].key if found else prefix(encode(self._name) + b"/")
        self._watch = self._client.watch(keys, start_revision=(self._revision or found.revision) + 1)
        try:
            with suppress(StopAsyncIteration):
                event = await anext(self._watch)
                self._revision = 0 if self._skips else event.revision
        finally:
            self._watch.close()
            self._watch = None

    def close(self) -> None:
        """End the iteration."""
        self._closed = True
        if self._watch is not None:
            self._watch.close()


async def _first(client: "AsyncClient", name: Text, revision: int = 0) -> pb.RangeResponse:
    """Return the oldest key of a line, which is the leader's."""
    oldest = Get(prefix(encode(name) + b"/"), 1, revision=revision, sort_by="create_revision")
    return await client._range(oldest.message())
