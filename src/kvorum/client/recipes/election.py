"""Elections: one of several clients is the leader, and all can see which."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, final

from kvorum.client.core import CoreClient
from kvorum.client.errors import CompactedError, FutureRevisionError
from kvorum.client.expiry import Seconds, Ttl, seconds_of
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import Text, encode
from kvorum.client.operations import Comparison, Put
from kvorum.client.recipes.leading import Run, run_task
from kvorum.client.recipes.leases import checked_hold, lost
from kvorum.client.recipes.line import Place, keys_of, read_line
from kvorum.client.recipes.misuse import log_once
from kvorum.client.recipes.waiting import Wait, shown
from kvorum.client.results import Event, KeyValue, KeyValues, key_values
from kvorum.client.threads import forks
from kvorum.proto import rpc_pb2 as pb


@final
@guarded_async
class AsyncElection:
    """An election. Its leader has a value that all clients can read, such as an address.

    ``run_as_leader`` runs a function only while the process leads. To do the same by hand:

        async with client.election("scheduler") as election:
            await election.campaign("10.0.0.1")
            while election.is_leader:
                ...

    Candidates become leader in the order in which they have begun to campaign. The client stays leader until
    ``resign`` or the end of the block. If the program ends without that, the next candidate follows after
    ``ttl`` seconds.

    A leader that was paused, or cut off from the members, for ``ttl`` seconds is no longer the leader. It can
    continue for a moment before it notices. ``held`` in a transaction makes sure that its writes fail.
    Other systems can use ``token`` as a fencing token: they refuse a smaller one than the largest so far.

    The election is the same as that of ``etcdctl elect``, the Election service, and ``concurrency.Election``
    of etcd's Go client.
    """

    def __init__(
        self,
        client: CoreClient,
        name: Text,
        ttl: Ttl,
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> None:
        self._client: Final = client
        self._name: Final = name
        self._ttl: Final = ttl
        self._wait_seconds: Final = seconds_of(wait_seconds)
        self._hold_seconds: Final = checked_hold(hold_seconds)
        self._subject: Final = f"the election {shown(name)}"
        self._campaigns = self._has_worked = False
        self._place: Place | None = None
        self._was_in_doubt = False
        """Whether ``is_leader`` has been false for the present place. Then the program may campaign again."""
        self._run: Run | None = None
        self._stopped = False
        self._inherited = False
        """Whether a parent process was the leader when it forked."""
        self._used = False
        """Whether the program has campaigned, or has asked for the leader."""
        self._reminder: asyncio.TimerHandle | None = None
        forks.register(self)

    def __repr__(self) -> str:
        place = self._place
        state = "campaigning" if self._campaigns else "not campaigning"
        if place is not None:
            state = "leadership in doubt" if place.in_doubt else f"leader, token {place.token}"
        return f"<AsyncElection {shown(self._name)}, {state}>"

    @property
    def is_leader(self) -> bool:
        """Whether the client leads. This costs no call to the members.

        It is false as soon as that is in doubt: when four fifths of ``ttl`` have passed since the last
        confirmed renewal was sent, or the client has seen that its key is gone, or may not read it. If a
        renewal or a read then still succeeds in time, no other client has led, and it is true again.
        """
        place, run = self._place, self._run
        if run is not None:
            return bool(run.leadership)
        if place is not None and place.in_doubt:
            self._was_in_doubt = True
            return False
        return place is not None

    @property
    def token(self) -> int:
        """A fencing token: a number that is larger than that of each earlier leader."""
        return self._led().token

    @property
    def held(self) -> Comparison:
        """A condition for transactions: the client is still the leader."""
        return self._led().held

    @property
    def lost(self) -> bool:
        """Whether the client was elected, and may not be the leader any more. ``resign`` resets it."""
        return self._inherited if self._place is None else self._place.lost

    async def __aenter__(self) -> AsyncElection:
        seconds = seconds_of(self._ttl, "ttl") or 0
        self._reminder = asyncio.get_running_loop().call_later(seconds, self._warn_if_unused)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._reminder is not None:
            self._reminder.cancel()
        if not any(_[:1]):  # an exception may have come before the campaign
            self._warn_if_unused()
        if self._run is not None:
            await self._run.stop(asyncio.current_task())
        else:
            await self.resign()

    async def run_as_leader[T](self, function: Callable[[], Awaitable[T]], value: Text = "") -> T | None:
        """Campaign, run a function while the process leads, and campaign again if it is deposed.

            leading = asyncio.create_task(client.election("scheduler").run_as_leader(schedule))

        The function is cancelled as soon as ``is_leader`` is false. It then has a fifth of ``ttl`` before
        another process can lead, unless this process was paused or its key was deleted. ``held`` in a
        transaction protects its writes even in these cases. A cancellation of this call, or ``stop``, cancels
        the function, waits for its end, and then resigns. It does not stop work in ``asyncio.to_thread``.

        - If the function returns while the process leads, the process resigns and the call returns.
        - If it raises an exception, that is logged. The process resigns, pauses, and campaigns again.
        - If it ignores its cancellation, an error is logged after ``ttl`` seconds. The next campaign waits
          for its end.

        Args:
            function: What only the leader runs: an async function without arguments.
            value: What ``leader`` returns to all clients.

        Returns:
            The function's result, or None after ``stop``.

        Raises:
            WaitTimeoutError: A campaign was not won within the ``wait_seconds`` of the election.
            EtcdError: The first campaign is refused, or the client was closed. Outages, alarms and later
                refusals raise nothing before ``wait_seconds`` have passed.
        """
        return await run_task(self, function, value)

    async def stop(self) -> None:
        """End ``run_as_leader`` permanently: cancel its function, wait for the end of that, and resign."""
        await self._stop(asyncio.current_task())

    async def campaign(self, value: Text, *, wait_seconds: Seconds | None = None) -> bool:
        """Become the leader.

        Args:
            value: What ``leader`` returns to all clients.
            wait_seconds: How long to wait for other leaders to resign. None means the limit that
                ``election`` was given, or else no limit.

        Returns:
            Whether the client is the leader.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the end of ``wait_seconds``.
            RuntimeError: This object campaigns already, or its client is the leader.
        """
        if self._run is not None:
            raise _second_campaign()
        return await self._campaign(value, wait_seconds)

    async def proclaim(self, value: Text) -> None:
        """Change the leader's value.

        Raises:
            LeaseNotFoundError: The client is not the leader any more.
        """
        place = self._led()
        change = Put(place.key, encode(value), keep_lease=True)
        if not await self._client.txn(when=[place.held], then=[change]):
            await place.leave()  # sets ``lost``
            raise lost(f"This process no longer leads {self._subject}, so the value was not changed.")

    async def resign(self) -> None:
        """Make the next candidate the leader. If this client is not the leader, this does nothing.

        A ``campaign`` that still waits continues, also after the end of the block. If it returns True, its
        caller must resign. Under ``run_as_leader``, the function must stop, and a new campaign follows.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the lease, so use ``with`` in a program that survives such exceptions.
        """
        if self._run is not None:
            self._run.step_down()
        else:
            await self._leave()

    async def wait_lost(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the client may not lead any more, at most for ``wait_seconds``. Return ``lost``."""
        return self.lost or await self._led().wait_lost(wait_seconds)

    async def leader(self) -> KeyValue | None:
        """Return the present leader's key and value, or None if there is no leader."""
        self._used = True
        found = key_values(await read_line(self._client, self._name, 1))
        return found[0] if found else None

    def observe(self) -> AsyncLeaders:
        """Return an iterator over the present leader and all later ones."""
        self._used = True
        return AsyncLeaders(self._client, self._name)

    async def _campaign(self, value: Text, wait_seconds: Seconds | None) -> bool:
        self._used = True
        seconds = self._wait_seconds if wait_seconds is None else wait_seconds
        wait = Wait(self._client, self._subject, seconds, has_worked=self._has_worked)
        if self._was_in_doubt or self.lost:
            await self._leave(wait.cleanup_seconds)
        if self._campaigns:
            raise _second_campaign()
        place = Place(self._client, self._name, self._ttl, kind="election")
        self._campaigns = True
        try:
            if await place.take(wait, value):
                self._place, self._was_in_doubt = place, False
                place.guard(hold_seconds=self._hold_seconds)
        finally:
            self._campaigns, self._has_worked = self._place is not None, wait.has_worked
        return self._campaigns

    async def _leave(self, seconds: float | None = None) -> None:
        place, self._place, self._inherited = self._place, None, False
        if place is not None:
            self._campaigns = False  # an interrupted caller does not wait, and may campaign again at once
            await place.leave(seconds)
        elif self._campaigns:
            text = "a campaign for %s continues after `resign`; cancel it, or resign once it has won"
            log_once(self._client, text, self._subject)

    def _warn_if_unused(self) -> None:
        if not self._used:
            text = "`with` does not campaign in %s: call `run_as_leader` or `campaign`"
            log_once(self._client, text, self._subject)

    def _register(self, run: Run) -> None:
        """Make a run the only user of this object."""
        if self._run is not run and (self._run is not None or (self._campaigns and not self.lost)):
            raise _second_campaign()
        self._run, self._used = run, True
        run.stopped = run.stopped or self._stopped

    async def _stop(self, caller: object) -> None:
        self._stopped = True
        if self._run is not None:
            await self._run.stop(caller)
        else:
            await self._leave()

    def _after_fork(self) -> None:
        forks.keep(self._place, self._run, self._reminder)
        self._inherited = self._inherited or self._place is not None
        self._place = self._run = self._reminder = None
        self._campaigns = self._was_in_doubt = False

    def _led(self) -> Place:
        if self._inherited:
            raise forks.parents("the leadership")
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
    but never the last one. While there is no leader, or it cannot read the election, it waits.
    """

    def __init__(self, client: CoreClient, name: Text, *, skips: bool = True) -> None:
        self._client: Final = client
        self._name: Final = name
        self._skips: Final = skips
        """False: return each leader and value that the history still has, as ``etcdctl elect -l`` does."""
        self._revision = 0
        """The revision to read next; 0 is the newest."""
        self._seen: KeyValue | None = None
        """What was returned last."""
        self._reading: asyncio.Task[pb.RangeResponse] | None = None
        self._wait: Final = Wait(client, f"an observer of the election {shown(name)}")
        self._closed = False

    def __repr__(self) -> str:
        return f"<AsyncLeaders of {shown(self._name)}{', closed' if self._closed else ''}>"

    @property
    def stale(self) -> bool:
        """Whether the observer is closed, or its last attempt to read the election has failed."""
        return self._closed or self._client.closed or self._wait.in_outage or self._wait.refusals > 0

    async def __aenter__(self) -> AsyncLeaders:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> AsyncLeaders:
        return self

    async def __anext__(self) -> KeyValue:
        return key_values(await self._next_response())[0]

    async def _next_response(self) -> pb.RangeResponse:
        """Return the next leader as the member has sent it."""
        if self._reading is not None:
            raise RuntimeError("an observer has one reader; call `observe` for each thread or task")
        if self._closed:
            raise StopAsyncIteration
        reading = self._reading = asyncio.create_task(self._read())  # ``close`` cancels it
        try:
            await asyncio.wait([reading])
        finally:
            self._reading = None
            reading.cancel()
        if reading.cancelled():
            raise StopAsyncIteration
        self._seen = key_values(reading.result())[0]
        return reading.result()

    async def _read(self) -> pb.RangeResponse:
        wait = self._wait
        while True:
            try:
                answer = await wait.outlast(
                    lambda client: read_line(client, self._name, 1, revision=self._revision)
                )
                wait.has_worked = self._skips  # kvorumctl, which skips nothing, reports a refusal
                found = key_values(answer)
                if not self._skips:
                    self._revision = self._revision or found.revision
                if found and found[0] != self._seen:
                    return answer
                await self._wait_change(wait, found)
            except CompactedError, FutureRevisionError:
                self._revision = 0

    def _unread(self, _: KeyValue) -> None:
        """Return the leader once more, because the reader was interrupted."""
        self._seen = None

    async def _wait_change(self, wait: Wait, found: KeyValues) -> None:
        """Wait for a change of the leader's key, or for any key if there is no leader."""

        def note(event: Event) -> bool:
            self._revision = 0 if self._skips else event.revision
            return True

        keys = found[0].key if found else keys_of(self._name)
        await wait.change(keys, self._revision or found.revision, wanted=note)

    def close(self) -> None:
        """End the iteration."""
        self._closed = True
        if self._reading is not None:
            self._reading.cancel()


def _second_campaign() -> RuntimeError:
    return RuntimeError("an election object has one campaign at a time; create another one")
