"""The lessor, which manages all leases.

Members must agree on which leases exist, their TTLs, their checkpoints and their keys. This state changes
only through calls from ``apply``, in log order. Only the primary lessor, the leader's, knows when leases
expire, by its own clock. It renews leases and returns the expired ones for revocation; a lease exists until
its revocation is applied. Times are monotonic seconds, passed as arguments.

A new primary does not know the old one's renewals. So it restarts every lease with its full TTL, or with the
remaining TTL from the last checkpoint in the log, plus an extension for the election (``promote``). A lease
may therefore live longer than its client expects, but never shorter. For the same reason, a lease with a
checkpoint is renewed only after a reset of that checkpoint is in the log (``needs_reset``).

With very many leases, a change of the primary takes up to a second, so ``continue_election`` does it in
steps. A lease cannot expire before it has a deadline. It gets one in its step, or earlier if a call asks.

Members may have different minimum TTLs, so only the TTL in the log is certain to be honoured by every later
primary. That one is stored and reported, and a member raises a client's TTL before it proposes the grant. The
deadlines still respect the minimum, because etcd proposes the requested TTL, but reports a raised one.

State is kept in one dict per field. Its keys are the leases' keys in the table (``name_of``), because clients
choose IDs that could collide in a dict. The garbage collector ignores dicts of bytes and numbers even for a
hundred thousand leases, and a renewal is one store into a dict (``deadlines.py``). Source of behaviour: etcd
``server/lease/lessor.go``.

Invariants (``check_invariants``): keys and leases refer to each other consistently; only a primary has
deadlines, and then one for each lease that does not wait for its step; expired leases and leases with
callbacks exist.
"""

from collections.abc import Callable, Generator, Iterable
from typing import Final, final

from kvorum import errors
from kvorum.base.keyset import KeySet, name_of, number_of
from kvorum.base.large_dict import LargeDict
from kvorum.base.limits import (
    LEASE_EXPIRIES_PER_SECOND_AFTER_PROMOTION,
    LEASE_REVOKES_PER_SECOND,
    MAX_LEASE_TTL_SECONDS,
)
from kvorum.base.steps import interruptible
from kvorum.base.tables import BackendTable
from kvorum.state.lease import codec
from kvorum.state.lease.deadlines import Deadlines, Spread
from kvorum.state.lease.listing import KeyListing
from kvorum.state.lease.types import NO_LEASE, NotPrimaryError, TimeToLive

LEASE_REVOKE_BURST: Final = 100
"""Expired leases revoked on a tick: a tenth of a second's number, or more if ticks are longer."""
LEASE_REVOKE_RETRY_SECONDS: Final = 3.0
"""An expired lease that still exists after this long is revoked again (etcd:
``defaultExpiredleaseRetryInterval``)."""
MAX_LEASE_CHECKPOINTS_PER_ENTRY: Final = 1000
"""Checkpoints in one log entry (etcd: ``maxLeaseCheckpointBatchSize``)."""


_NO_KEYS: Final = KeySet()
"""The keys of a lease without keys. Never changed."""
_STEP_LEASES = 5000  # not final: tests change it
"""Leases that get their deadlines in one step, which takes some 15 ms."""
_MOST_REVOKED: Final = 500
"""Expired leases revoked at once, however long a tick is (etcd: the same, twice a second)."""


@final
class Lessor:
    """Leases and their keys. A new lessor is not primary and has the leases of its table.

    Args:
        table: the table ``lease``, in the same transaction as the keys.
        minimum_ttl: a lease with a shorter TTL lives this long, in seconds.
        checkpoint_interval: seconds between checkpoints of a lease; None for no checkpoints by this member.
        retry_seconds: an expired lease that still exists after this time is returned again.
    """

    __slots__ = (
        "_checkpoint_interval",
        "_checkpoints",
        "_deadlines",
        "_expired",
        "_keys",
        "_lease_of",
        "_listings",
        "_old_deadlines",
        "_promoted_at",
        "_proposed",
        "_remaining",
        "_retry",
        "_revoke_allowance",
        "_revoked_at",
        "_spread",
        "_table",
        "_ttl",
        "_waiting",
        "_without_deadline",
        "generation",
        "granted",
        "minimum_ttl",
        "observe_ttl",
        "primary",
        "renewed",
        "revoked",
    )

    def __init__(
        self,
        table: BackendTable,
        *,
        minimum_ttl: int,
        checkpoint_interval: float | None = None,
        retry_seconds: float = LEASE_REVOKE_RETRY_SECONDS,
    ) -> None:
        self._table: Final = table
        self.minimum_ttl: Final = minimum_ttl
        self._checkpoint_interval: Final = checkpoint_interval
        self._retry: Final = retry_seconds
        self._ttl: dict[bytes, int] = {}
        self._remaining: dict[bytes, int] = {}
        """Remaining TTLs from the last checkpoint, for leases that have a valid one."""
        self._keys: dict[bytes, KeySet] = {}
        """Keys by lease; leases without keys are omitted."""
        self._lease_of: LargeDict[int] = LargeDict()
        self._listings: Final[list[KeyListing]] = []
        """The running listings of keys. The slots for long reads limit their number."""
        self.generation = 0
        """How often a snapshot has replaced the leases."""
        self.primary = False
        self._deadlines = Deadlines[bytes]()
        """When leases expire. For an expired lease: when ``expired`` returns it again."""
        self._without_deadline: list[bytes] = []
        """Leases that may not have a deadline yet, because they are older than this primary."""
        self._promoted_at = 0.0
        self._spread = Spread(0.0, LEASE_EXPIRIES_PER_SECOND_AFTER_PROMOTION)
        """Chooses the deadlines of those leases."""
        self._expired: dict[bytes, float] = {}
        """When the leases returned by ``expired`` had expired."""
        self._checkpoints = Deadlines[bytes]()
        self._proposed: set[bytes] = set()
        """Leases whose checkpoint is proposed but not yet applied."""
        self._old_deadlines: Final[list[Deadlines[bytes]]] = []
        """Deadlines from before the last change of the primary. Freeing them takes long."""
        self._revoke_allowance = 0.0
        self._revoked_at = 0.0
        self._waiting: dict[bytes, list[Callable[[bool], None]]] = {}
        self.granted = self.revoked = self.renewed = 0
        """Counters for the metrics."""
        self.observe_ttl: Callable[[float], None] = lambda _: None
        """Called with the TTL of each granted lease, in seconds."""
        self._load()

    def _load(self) -> None:
        for lease_id, ttl, remaining in codec.load(self._table):
            name = name_of(lease_id)
            self._ttl[name] = max(ttl, 1)
            if remaining > 0:
                self._remaining[name] = min(remaining, MAX_LEASE_TTL_SECONDS)

    def restore(self, loaded: Lessor) -> None:
        """Exchange the leases and their keys with a lessor that has loaded them from a snapshot.

        This lessor is then not primary. Its table must have the snapshot's records. Source: etcd
        ``lessor.Recover``.
        """
        self.demote()
        self.generation += 1
        self._ttl, loaded._ttl = loaded._ttl, self._ttl
        self._remaining, loaded._remaining = loaded._remaining, self._remaining
        self._keys, loaded._keys = loaded._keys, self._keys
        self._lease_of, loaded._lease_of = loaded._lease_of, self._lease_of

    def clear_gradually(self) -> None:
        """Remove all leases one by one, but not from the table. The lessor must not be used afterwards.

        To drop a million at once would block other threads for a fraction of a second.
        """
        self._lease_of.clear_gradually()
        for fields in (self._ttl, self._remaining):
            for _ in interruptible(range(len(fields))):
                fields.popitem()
        for _ in interruptible(range(len(self._keys))):
            self._keys.popitem()[1].clear_gradually()

    # --- by log entries -----------------------------------------------------------------------------------

    def grant(self, lease_id: int, ttl: int, now: float) -> int:
        """Create a lease; return its TTL, which is at least one second.

        Raises:
            EtcdError: ERR_LEASE_NOT_FOUND for the ID 0, ERR_LEASE_TTL_TOO_LARGE, ERR_LEASE_EXIST.
        """
        if lease_id == NO_LEASE:
            raise errors.ERR_LEASE_NOT_FOUND
        if ttl > MAX_LEASE_TTL_SECONDS:
            raise errors.ERR_LEASE_TTL_TOO_LARGE
        name = name_of(lease_id)
        if name in self._ttl:
            raise errors.ERR_LEASE_EXIST
        ttl = self._ttl[name] = max(ttl, 1)
        self._table.put(name, codec.encode(lease_id, ttl, 0))
        self.granted += 1
        self.observe_ttl(ttl)
        if self.primary:
            self._deadlines.set(name, now + max(ttl, self.minimum_ttl))
            self._schedule_checkpoint(name, now)
        return ttl

    def revoke(self, lease_id: int) -> list[bytes]:
        """End a lease; return its keys, in order, which the same transaction must delete.

        Raises:
            EtcdError: ERR_LEASE_NOT_FOUND.
        """
        name = name_of(lease_id)
        if self._ttl.pop(name, None) is None:
            raise errors.ERR_LEASE_NOT_FOUND
        self._table.delete(name)
        self._remaining.pop(name, None)
        self._expired.pop(name, None)
        self._proposed.discard(name)
        self._deadlines.remove(name)
        self._checkpoints.remove(name)
        keys = self._keys.pop(name, _NO_KEYS).page(b"", None)
        for key in keys:
            del self._lease_of[key]
        self.revoked += 1
        for callback in self._waiting.pop(name, ()):
            callback(True)
        return keys

    def checkpoint(self, lease_id: int, remaining: int, now: float) -> None:
        """Store a lease's remaining TTL at the time of the entry; 0 resets it to the full TTL.

        Does nothing if the lease no longer exists.
        """
        name = name_of(lease_id)
        ttl = self._ttl.get(name)
        if ttl is None:
            return
        if self.primary:
            self._expiry(name)  # a deadline counts from the old checkpoint
        self._proposed.discard(name)
        if remaining > 0:
            self._remaining[name] = min(remaining, MAX_LEASE_TTL_SECONDS)
        else:
            self._remaining.pop(name, None)
        self._table.put(name, codec.encode(lease_id, ttl, max(remaining, 0)))
        if self.primary:
            self._schedule_checkpoint(name, now)

    def attach(self, key: bytes, lease_id: int) -> None:
        """Attach a key to an existing lease, and detach it from its previous one."""
        name = name_of(lease_id)
        assert name in self._ttl, "apply checks the lease first"
        before = self._lease_of.get(key)
        if before == lease_id:
            return
        if before is not None:
            self._drop(key, before)
        self._lease_of[key] = lease_id
        keys = self._keys.get(name)
        if keys is None:
            keys = self._keys[name] = KeySet()
        keys.add(key)
        self._note_change(keys, key, is_added=True)

    def detach(self, key: bytes) -> None:
        """Detach a key that was deleted, or put without a lease."""
        lease_id = self._lease_of.pop(key)
        if lease_id is not None:
            self._drop(key, lease_id)

    def _drop(self, key: bytes, lease_id: int) -> None:
        name = name_of(lease_id)
        keys = self._keys[name]
        keys.remove(key)
        self._note_change(keys, key, is_added=False)
        if not keys:
            del self._keys[name]

    def _note_change(self, keys: KeySet, key: bytes, *, is_added: bool) -> None:
        for listing in self._listings:
            if listing.keys is keys:
                listing.note_change(key, is_added=is_added)

    def reattach(self, leases: LargeDict[int], keys: dict[bytes, KeySet]) -> None:
        """Attach all keys of the opened store, except those whose leases do not exist.

        ``keys`` are those of each lease (``group_keys``). Both arguments become part of the lessor: to copy a
        million keys would take a second.
        """
        assert not self._keys, "no key is attached before"
        for name in [name for name in interruptible(keys) if name not in self._ttl]:
            for key in keys.pop(name):
                del leases[key]
        self._lease_of, self._keys = leases, keys

    # --- what is there ------------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._ttl)

    def __bool__(self) -> bool:
        return len(self._ttl) > 0

    def __contains__(self, lease_id: int) -> bool:
        return name_of(lease_id) in self._ttl

    def count_without_keys(self) -> int:
        return len(self._ttl) - len(self._keys)

    def lease_of(self, key: bytes) -> int:
        return self._lease_of.get(key) or NO_LEASE

    def keys(self, lease_id: int) -> list[bytes]:
        """Return the keys attached to a lease, in order."""
        return self.attached(lease_id).page(b"", None)

    def key_pages(self, lease_id: int, limit: int) -> Generator[list[bytes]]:
        """Yield the same keys in pages, as they were before the first page. Changes may follow each page.

        The caller must not continue after ``restore``, because another thread frees the old keys. If it
        stops early, it must close the generator.
        """
        listing = KeyListing(self.attached(lease_id))
        self._listings.append(listing)
        try:
            yield from listing.pages(limit)
        finally:
            self._listings.remove(listing)

    def attached(self, lease_id: int) -> KeySet:
        """Return a lease's keys without a copy; valid until the next change."""
        return self._keys.get(name_of(lease_id), _NO_KEYS)

    def names(self) -> list[bytes]:
        """Return the names of all leases (``name_of``), in any order."""
        return list(self._ttl)

    def expiries(self, lease_ids: Iterable[int]) -> list[tuple[float, int]]:
        """Return (expiry, ID) of the given leases that exist. The expiry is 0 if this is not the primary."""
        found: list[tuple[float, int]] = []
        for lease_id in lease_ids:
            name = name_of(lease_id)
            if name in self._ttl:
                found.append((self._expiry(name) if self.primary else 0.0, lease_id))
        return found

    def _expiry(self, name: bytes) -> float:
        """Return when a lease of the primary expires or has expired."""
        expired = self._expired.get(name)
        if expired is not None:
            return expired
        at = self._deadlines.get(name)
        if at is None:
            at = self._spread.choose(self._remaining.get(name, max(self._ttl[name], self.minimum_ttl)))
            self._deadlines.set(name, at)
            self._schedule_checkpoint(name, self._promoted_at)
        return at

    def time_to_live(self, lease_id: int, now: float) -> TimeToLive:
        """Return the remaining time of a lease and its TTL.

        Raises:
            EtcdError: ERR_LEASE_NOT_FOUND.
            NotPrimaryError: only the leader's lessor knows the remaining time.
        """
        if not self.primary:
            raise NotPrimaryError
        name = name_of(lease_id)
        ttl = self._ttl.get(name)
        if ttl is None:
            raise errors.ERR_LEASE_NOT_FOUND
        remaining = int(self._expiry(name) - now)
        return TimeToLive(min(remaining, ttl) if ttl < self.minimum_ttl else remaining, ttl)

    # --- by the leader ------------------------------------------------------------------------------------

    def needs_reset(self, lease_id: int) -> bool:
        """Return whether ``checkpoint(lease_id, 0)`` must be applied before the lease may be renewed.

        This is also true while a checkpoint is proposed. If it were applied after the renewal, a new leader
        would use the old remaining TTL.
        """
        name = name_of(lease_id)
        return name in self._remaining or name in self._proposed

    def renew(self, lease_id: int, now: float) -> int | None:
        """Restart a lease's TTL and return it; 0 if the lease does not exist.

        Returns None if this is not the primary, if the lease has expired, or if it ``needs_reset``.
        """
        if not self.primary:
            return None
        name = name_of(lease_id)
        ttl = self._ttl.get(name)
        if ttl is None:
            return 0
        if name in self._remaining or name in self._proposed or self._expiry(name) <= now:
            return None
        self._deadlines.set(name, now + max(ttl, self.minimum_ttl))
        self.renewed += 1
        return ttl

    def renew_many(
        self, lease_ids: list[int], now: float, must_wait: Callable[[int], bool]
    ) -> list[int | None]:
        """Return the result of ``renew`` for each lease, or None if its renewal must wait."""
        return [None if must_wait(lease_id) else self.renew(lease_id, now) for lease_id in lease_ids]

    def prolong(self, lease_id: int, now: float) -> None:
        """Restart a lease's TTL while its renewal waits. Does nothing for an expired lease."""
        name = name_of(lease_id)
        ttl = self._ttl.get(name)
        if self.primary and ttl is not None:
            deadline = now + max(ttl, self.minimum_ttl)
            if now < self._expiry(name) < deadline:
                self._deadlines.set(name, deadline)

    def when_ended(self, lease_id: int, callback: Callable[[bool], None]) -> None:
        """Call ``callback`` with True once an expired lease is revoked, or with False after ``demote``."""
        assert self.primary, "only a primary knows what has expired"
        name = name_of(lease_id)
        assert name in self._ttl, "the lease has ended already"
        self._waiting.setdefault(name, []).append(callback)

    def cancel_when_ended(self, lease_id: int, callback: Callable[[bool], None]) -> None:
        """Cancel a callback of ``when_ended``; does nothing if it was already called."""
        name = name_of(lease_id)
        callbacks = self._waiting.get(name)
        if callbacks is not None and callback in callbacks:
            callbacks.remove(callback)
            if not callbacks:
                del self._waiting[name]

    def expired(self, now: float) -> list[int]:
        """Return leases to revoke now, at most LEASE_REVOKES_PER_SECOND. Call it on every tick."""
        if not self.primary:
            return []
        growth = min((now - self._revoked_at) * LEASE_REVOKES_PER_SECOND, _MOST_REVOKED)
        self._revoke_allowance = min(self._revoke_allowance + growth, max(growth, LEASE_REVOKE_BURST))
        self._revoked_at = now
        found: list[int] = []
        for at, name in self._deadlines.take(now, int(self._revoke_allowance)):
            self._expired.setdefault(name, at)
            self._deadlines.set(name, now + self._retry)
            found.append(number_of(name))
        self._revoke_allowance -= len(found)
        return found

    @property
    def has_timed_work(self) -> bool:
        """Whether a tick may find something to do: a lease to expire, or the rest of an election."""
        return self.primary or bool(self._old_deadlines)

    def has_expired(self, lease_id: int) -> bool:
        """Return whether ``expired`` has returned a lease that is not revoked yet."""
        return name_of(lease_id) in self._expired

    def due_checkpoints(
        self, now: float, is_outdated: Callable[[int], bool] = lambda _: False
    ) -> list[tuple[int, int]]:
        """Return checkpoints (ID, remaining TTL) to propose now, at most as many as one entry may have.

        ``is_outdated`` is true for a lease that the log may give a new deadline. It skips this checkpoint.
        """
        found: list[tuple[int, int]] = []
        for _, name in self._checkpoints.take(now, MAX_LEASE_CHECKPOINTS_PER_ENTRY):
            left = self._expiry(name) - now
            if left <= 0:
                continue
            remaining = -int(-left // 1)
            if remaining < self._ttl[name] and not is_outdated(number_of(name)):
                found.append((number_of(name), remaining))
                self._proposed.add(name)
            # The next checkpoint follows even if the entry is lost, or the lease has just been renewed.
            self._schedule_checkpoint(name, now)
        return found

    def _schedule_checkpoint(self, name: bytes, now: float) -> None:
        interval = self._checkpoint_interval
        if interval is None:
            return
        if self._remaining.get(name, self._ttl[name]) > interval:
            self._checkpoints.set(name, now + interval)
        else:
            self._checkpoints.remove(name)

    def promote(self, extend: float, now: float) -> None:
        """Become the primary: every lease gets its remaining TTL plus ``extend`` seconds.

        If more than LEASE_EXPIRIES_PER_SECOND_AFTER_PROMOTION leases would expire within a second, others are
        postponed, so that their revocations do not block the log.
        """
        self._clear_primary_state()
        self.primary = True
        self._promoted_at = self._revoked_at = now
        self._spread = Spread(now + extend, LEASE_EXPIRIES_PER_SECOND_AFTER_PROMOTION)
        self._without_deadline = list(self._ttl)

    def demote(self) -> None:
        """Stop being the primary: another member's clock now decides when leases expire."""
        self.primary = False
        self._clear_primary_state()

    def continue_election(self) -> None:
        """Do a step of what ``promote`` and ``demote`` left to do. Call it on every tick."""
        most = _STEP_LEASES
        if self._old_deadlines and not self._old_deadlines[-1].remove_some(most):
            self._old_deadlines.pop()
        if self._without_deadline:
            for name in self._without_deadline[-most:]:
                if name in self._ttl:
                    self._expiry(name)
            del self._without_deadline[-most:]

    def _clear_primary_state(self) -> None:
        """Clear all state of a primary; callbacks are called with False."""
        self._old_deadlines.extend(old for old in (self._deadlines, self._checkpoints) if old.entries)
        self._deadlines, self._checkpoints = Deadlines(), Deadlines()
        self._without_deadline = []
        self._expired.clear()
        self._proposed.clear()
        self._revoke_allowance = 0.0
        waiting, self._waiting = self._waiting, {}
        for callbacks in waiting.values():
            for callback in callbacks:
                callback(False)

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring; O(n)."""
        self._deadlines.check_invariants()
        self._checkpoints.check_invariants()
        attached = {key: number_of(name) for name, keys in self._keys.items() for key in keys}
        assert attached == dict(self._lease_of.items()), "keys and leases differ"
        assert all(self._keys.values()), "an empty set of keys"
        for keys in self._keys.values():
            keys.check_invariants()
        names = {*self._keys, *self._remaining, *self._expired, *self._waiting, *self._proposed}
        assert names <= self._ttl.keys(), "state of a lease that does not exist"
        assert self.primary or not (self._expired or self._waiting), "only a primary knows what has expired"
        timed = {name for name in self._ttl if self._deadlines.get(name) is not None}
        assert len(timed) == len(self._deadlines), "a deadline without a lease"
        if self.primary:
            assert timed.union(self._without_deadline) >= self._ttl.keys(), "a lease without a deadline"
        else:
            assert not timed, "a deadline on a lessor that is not primary"
            assert not self._without_deadline, "a lease waits in vain for a deadline"
        stored = {name_of(lease_id): remaining for lease_id, _, remaining in codec.load(self._table)}
        kept = {name: self._remaining.get(name, 0) for name in self._ttl}
        assert stored == kept, "the table holds other leases or checkpoints"
