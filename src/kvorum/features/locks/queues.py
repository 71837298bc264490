"""The queues of locks and elections. The oldest key under a name has the lock, or leads.

A call that ends without an answer deletes its key. But the client may have repeated the call with the same
lease, also at another member, and the repetition uses the same key. If the deletion were applied after that
call got the lock, the next client would get it, too. The conditions of the deletion prevent that:

1. The member that created a key deletes it only if the key has not been put again. A repetition puts the key
   again before it waits, unless its own member can rule out such a deletion.
2. Every other deletion requires that an older key still exists. Then no call has the lock with the key.

So a key that was put again, and is the oldest, stays until the client unlocks it or its lease ends.

Source: etcd ``client/v3/concurrency``. Its deletions have no such conditions.

Unlike in etcd, the key of a call that has ended stays in these cases:

- one of two calls with the same lease ends while the other waits on the same member;
- a waiting call ends in a cluster after something else, possibly a retry on another member, has put its key;
- a retry ends when no older key is left, or a retried campaign fails to change its value, because the client
  may hold the lock through its other call.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.features.locks import limits
from kvorum.features.locks.local_client import CreatedKey, LocalClient, created_at, put_at
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.rpc_pb2 import PutRequest, RequestOp, TxnRequest
from kvorum.state.apply.applier import Result
from kvorum.state.apply.range import create_revision_of, mod_revision_of

_NOT_APPLIED: Final = (
    errors.ERR_AUTH_OLD_REVISION,
    errors.ERR_USER_EMPTY,
    errors.ERR_REQUEST_TOO_MANY_REQUESTS,
    errors.ERR_TIMEOUT,
    errors.ERR_TIMEOUT_DUE_TO_LEADER_FAIL,
    errors.ERR_TIMEOUT_DUE_TO_CONNECTION_LOST,
)
"""Errors after which a deletion is repeated: the users or the leader have changed, or the member is busy."""


@final
@dataclass(eq=False, slots=True)
class _Place:
    """A key in a queue, while calls of this member use it or while this member deletes it."""

    key: bytes
    create_revision: int
    is_new: bool
    """This member has created the key, and has answered no call with it."""
    mod_revision: int = 0
    """The last put that calls of this member have seen. After a later one, another member uses the key."""
    calls: int = 0
    """How many calls use the key. Zero: this member is deleting it."""
    older: CreatedKey | None = None
    """A key before it in the queue, as last seen."""

    @property
    def created(self) -> CreatedKey:
        return self.key, self.create_revision


@final
class Queues:
    """The keys that this member's calls have in queues. A lock and an election may use the same key."""

    def __init__(self, client: LocalClient) -> None:
        self.client: Final = client
        self._places: Final[dict[CreatedKey, _Place]] = {}
        self._granted: Final[dict[int, None]] = {}
        """Create revisions of keys with which calls got the lock here. Forgetting one only costs a put."""
        self._newest: Final[dict[bytes, _Place]] = {}
        """For each prefix, the newest key that calls use. The next call waits for that key, and so doesn't
        need to read all keys with the prefix."""
        self._without_older: Final[dict[bytes, list[_Place]]] = {}
        """By prefix: keys to delete by rule 2, for which no older key is known."""
        self._searched_keys = 0
        self._search: asyncio.Task[None] | None = None

    def must_put_again(self, found: KeyValue) -> bool:
        """Return whether the end of an earlier call might delete a key that a call has found."""
        created = found.key, found.create_revision
        place = self._places.get(created)
        if not self.client.exists(*created) or (place is not None and not place.calls):
            return True
        if place is not None and place.mod_revision >= found.mod_revision:
            return False
        return not (found.create_revision in self._granted or self.client.leases.is_alone())

    def enter(self, created: CreatedKey, mod_revision: int, *, is_new: bool) -> _Place:
        """Count a call that uses a key, and return the key's place."""
        place = self._places.get(created)
        if place is None or not place.calls:
            place = self._places[created] = _Place(*created, is_new)
            prefix = _prefix_of(place.key)
            newest = self._newest.setdefault(prefix, place)
            if newest.create_revision < place.create_revision:
                place.older, self._newest[prefix] = newest.created, place
        place.calls += 1
        place.mod_revision = max(place.mod_revision, mod_revision)
        return place

    async def wait(self, call: UnaryCall, place: _Place) -> int:
        """Wait until all older keys of a queue are deleted. Returns a revision without them.

        The call waits for one key at a time, the newest, so that each deletion wakes only one call. After a
        wait, this member has applied everything that the cluster had committed.

        Raises:
            EtcdError: as a linearizable KV.Range.
        """
        client, prefix = self.client, _prefix_of(place.key)
        client.check_read(call, prefix)
        older = place.older
        if older is None and client.is_only_key(prefix, place.created):
            return client.reader.revision
        while True:
            if older is None:
                revision, older = await client.newest_before(call, prefix, place.create_revision)
                if older is None:
                    return revision
            place.older = older
            if client.exists(*older):
                with client.while_permitted(call, prefix, place.key):
                    await client.deletion(call, older[0])
            await client.linearizable_read(call)
            older = None

    def grant(self, place: _Place) -> None:
        """Note that a call is answered: its client has the lock with a key."""
        place.is_new = False
        self._granted[place.create_revision] = None
        if len(self._granted) > limits.TRACKED_LOCK_KEYS:
            del self._granted[next(iter(self._granted))]

    def exit(self, place: _Place, *, delete: bool) -> None:
        """Stop counting a call. With ``delete``, the last call of a key deletes the key."""
        place.calls -= 1
        if place.calls:
            return
        if self._newest.get(prefix := _prefix_of(place.key)) is place:
            del self._newest[prefix]
        if not delete:
            self._forget(place)
            return
        if self.client.leases.is_alone():  # a later put cannot be that of a repetition elsewhere
            place.mod_revision = self._current_mod_revision(place)
        self._delete(place)

    def _current_mod_revision(self, place: _Place) -> int:
        """Return when a key was put last, or 0 if it was deleted."""
        kv = self.client.reader.view().get(place.key)
        return mod_revision_of(kv) if kv is not None and self.client.exists(*place.created) else 0

    def _must_delete(self, place: _Place) -> bool:
        """Return whether a key is still as its last call left it."""
        return 0 < place.mod_revision == self._current_mod_revision(place)

    def _delete(self, place: _Place) -> None:
        """Propose to delete a key by rule 1 or 2, until it is gone or in use. Returns at once."""
        if not self._must_delete(place):
            self._forget(place)
            return
        # An older key that this member is deleting will be gone first.
        while place.older and (before := self._places.get(place.older)) and not before.calls and before.older:
            place.older = before.older
        if place.is_new and place.mod_revision == place.create_revision:
            self._propose_deletion(place, None)
        elif place.older is not None and self._is_before(place.older, place):
            self._propose_deletion(place, place.older)
        else:
            self._start_search(place)

    def _propose_deletion(self, place: _Place, older: CreatedKey | None) -> None:
        """Propose to delete a key by rule 2, or by rule 1 if ``older`` is None."""
        conditions = [put_at(place.key, place.mod_revision)]
        if older is not None:
            conditions.append(created_at(*older))
        self.client.delete_as_root(place.key, conditions, partial(self._deleted, place))

    def _deleted(self, place: _Place, result: Result) -> None:
        """Check the result of a deletion. After an error that will not pass, the key ends with its lease."""
        if result.error is None or isinstance(result.error, _NOT_APPLIED):
            self._delete(place)
        else:
            self._forget(place)

    def _start_search(self, place: _Place) -> None:
        """Look for an older key in the background. If too many keys need that, this one stays."""
        if self._searched_keys >= limits.TRACKED_LOCK_KEYS:
            self._forget(place)
            return
        self._searched_keys += 1
        self._without_older.setdefault(_prefix_of(place.key), []).append(place)
        if self._search is None or self._search.done():
            self._search = asyncio.get_running_loop().create_task(self._delete_behind_oldest())

    async def _delete_behind_oldest(self) -> None:
        """Delete keys by rule 2, with the oldest key of their queue. One read serves thousands of them."""
        while self._without_older:
            prefix = next(iter(self._without_older))
            oldest: CreatedKey | None = None
            for place in self._without_older.pop(prefix):
                if self._must_delete(place) and not (oldest and self._is_before(oldest, place)):
                    oldest = await self._oldest(prefix)
                self._searched_keys -= 1
                if oldest and self._is_before(oldest, place) and self._must_delete(place):
                    place.older = oldest
                    self._propose_deletion(place, oldest)
                else:
                    self._forget(place)
                await asyncio.sleep(0)

    def _is_before(self, other: CreatedKey, place: _Place) -> bool:
        is_older = other[1] < place.create_revision and other[0].startswith(_prefix_of(place.key))
        return is_older and self.client.exists(*other)

    async def _oldest(self, prefix: bytes) -> CreatedKey | None:
        """Return the oldest key with a prefix. Returns None if no key has it, or if the read fails."""
        with suppress(errors.EtcdError):
            _, kv = await self.client.first_created(None, prefix)
            if kv is not None:
                return self.client.shared_key(kv), create_revision_of(kv)
        return None

    def _forget(self, place: _Place) -> None:
        if self._places.get(place.created) is place:
            del self._places[place.created]


@final
class QueueEntry:
    """One Lock or Campaign call in a queue. The first of ``answer``, ``stay`` and ``leave`` ends it."""

    __slots__ = ("_deletes", "_place", "_queues")

    def __init__(self, queues: Queues) -> None:
        self._queues: Final = queues
        self._place: _Place | None = None
        self._deletes: bool | None = None
        """Whether the end of the call deletes the key. None while the call runs."""

    async def join(self, call: UnaryCall, request: TxnRequest) -> int:
        """Create the call's key, or use that of an earlier call. Returns the revision of ``request``.

        ``request`` first puts the key if the key doesn't exist, and else gets it. If the key has another
        value than in that put, the value is changed.

        Raises:
            EtcdError: as KV.Txn.
        """
        client, put = self._queues.client, request.success[0]
        key = put.request_put.key
        while True:
            revision, response = await client.txn(call, request, partial(self._has_put, key, 0))
            if response.succeeded:
                return revision
            found = response.responses[0].response_range.kvs[0]
            create_revision, is_same = found.create_revision, found.value == put.request_put.value
            if is_same and not self._queues.must_put_again(found):
                self._enter((key, create_revision), found.mod_revision, is_new=False)
                return revision
            del response, found  # the old value may be long, and no limit counts it
            again = TxnRequest(
                compare=[created_at(key, create_revision)], success=[_touch(key) if is_same else put]
            )
            if (await client.txn(call, again, partial(self._has_put, key, create_revision)))[1].succeeded:
                return revision

    def _has_put(self, key: bytes, create_revision: int, result: Result) -> None:
        """Enter the queue after a put, also if the call has ended. ``create_revision`` is 0 for a new key."""
        self._enter((key, create_revision or result.revision), result.revision, is_new=not create_revision)

    def _enter(self, created: CreatedKey, mod_revision: int, *, is_new: bool) -> None:
        place = self._queues.enter(created, mod_revision, is_new=is_new)
        if self._deletes is None:
            self._place = place
        else:
            self._queues.exit(place, delete=self._deletes)

    async def wait(self, call: UnaryCall) -> tuple[int, CreatedKey | None]:
        """Wait until all older keys are deleted. Call it after ``join``.

        Returns:
            A revision without older keys, and the call's key: None if it was deleted, too.

        Raises:
            EtcdError: as a linearizable KV.Range.
        """
        place = self._place
        assert place is not None
        revision = await self._queues.wait(call, place)
        return revision, place.created if self._queues.client.exists(*place.created) else None

    def answer(self) -> None:
        """End the call with its answer: the client has the lock."""
        if self._place is not None:
            self._queues.grant(self._place)
        self.stay()

    def stay(self) -> None:
        """End the call, and keep its key."""
        self._end(delete=False)

    def leave(self) -> None:
        """End the call, and delete its key unless another call needs it."""
        self._end(delete=True)

    def _end(self, *, delete: bool) -> None:
        if self._deletes is None:
            self._deletes = delete
        place, self._place = self._place, None
        if place is not None:
            self._queues.exit(place, delete=delete)


def _prefix_of(key: bytes) -> bytes:
    return key[: key.rindex(b"/") + 1]


def _touch(key: bytes) -> RequestOp:
    """Return a put that changes only the revision and the version of a key."""
    return RequestOp(request_put=PutRequest(key=key, ignore_value=True, ignore_lease=True))
