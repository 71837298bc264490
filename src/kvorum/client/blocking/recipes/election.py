"""The blocking form of ``recipes/election.py``. Written by ``scripts/blocking_client.py``."""

from contextlib import suppress
from typing import final

from kvorum.client.errors import EtcdError
from kvorum.client.expiry import Seconds
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.keys import Text
from kvorum.client.operations import Comparison
from kvorum.client.recipes.election import AsyncElection, AsyncLeaders
from kvorum.client.recipes.leading import BlockingLeading
from kvorum.client.results import KeyValue
from kvorum.client.threads.portal import BlockingContext


@final
@guarded
class Election(BlockingContext[AsyncElection], BlockingLeading):
    """An election. Its leader has a value that all clients can read, such as an address.

    ``run_as_leader`` runs a function only while the process leads. To do the same by hand:

        with client.election("scheduler") as election:
            election.campaign("10.0.0.1")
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

    @property
    def is_leader(self) -> bool:
        """Whether the client leads. This costs no call to the members.

        It is false as soon as that is in doubt: when four fifths of ``ttl`` have passed since the last
        confirmed renewal was sent, or the client has seen that its key is gone, or may not read it. If a
        renewal or a read then still succeeds in time, no other client has led, and it is true again.
        """
        return self._inner.is_leader

    @property
    def token(self) -> int:
        """A fencing token: a number that is larger than that of each earlier leader."""
        return self._inner.token

    @property
    def held(self) -> Comparison:
        """A condition for transactions: the client is still the leader."""
        return self._inner.held

    @property
    def lost(self) -> bool:
        """Whether the client was elected, and may not be the leader any more. ``resign`` resets it."""
        return self._inner.lost

    def campaign(self, value: Text, *, wait_seconds: Seconds | None = None) -> bool:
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
        return self._portal.take(self._inner.campaign(value, wait_seconds=wait_seconds), self._inner.resign)

    def proclaim(self, value: Text) -> None:
        """Change the leader's value.

        Raises:
            LeaseNotFoundError: The client is not the leader any more.
        """
        self._portal.run(self._inner.proclaim(value))

    def resign(self) -> None:
        """Make the next candidate the leader. If this client is not the leader, this does nothing.

        A ``campaign`` that still waits continues, also after the end of the block. If it returns True, its
        caller must resign. Under ``run_as_leader``, the function must stop, and a new campaign follows.

        An exception from a signal handler can come before this call has begun, even in a ``finally`` clause.
        The client then keeps renewing the lease, so use ``with`` in a program that survives such exceptions.
        """
        self._portal.finish(self._inner.resign())

    def wait_lost(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the client may not lead any more, at most for ``wait_seconds``. Return ``lost``."""
        return self._portal.run(self._inner.wait_lost(wait_seconds=wait_seconds))

    def leader(self) -> KeyValue | None:
        """Return the present leader's key and value, or None if there is no leader."""
        return self._portal.run(self._inner.leader())

    def observe(self) -> Leaders:
        """Return an iterator over the present leader and all later ones."""
        return Leaders.wrap(self._portal, self._inner.observe())


@final
@guarded
class Leaders(BlockingContext[AsyncLeaders]):
    """The leaders of an election, as an iterator.

        with client.election("scheduler").observe() as leaders:
            for leader in leaders:
                connect(leader.text)

    It returns the present leader, and then each new leader or new value. A slow reader may miss some of them,
    but never the last one. While there is no leader, or it cannot read the election, it waits.
    """

    @property
    def stale(self) -> bool:
        """Whether the observer is closed, or its last attempt to read the election has failed."""
        return self._inner.stale

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        with suppress(EtcdError):  # the client is closed already
            self._portal.leave(self._inner, error)

    def __iter__(self) -> Leaders:
        return self

    def __next__(self) -> KeyValue:
        return self._portal.next(self._inner.__anext__(), self._inner._unread)

    def close(self) -> None:
        """End the iteration."""
        with suppress(EtcdError):  # the client is closed already
            self._portal.call(lambda: self._inner.close())
