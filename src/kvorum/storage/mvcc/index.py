"""The key index: key -> revisions, in memory, sans-IO.

etcd keeps a tree of objects (``server/mvcc/index.go``, ``key_index.go``). Here the same data is in four
structures:

- ``_head``: key -> state, for keys that exist now. The state of a key put once is its packed revision (12
  bytes). The state of a key put again is its revision, create revision and version (28 bytes). If the key
  has a lease, that field of its KeyValue follows (up to 11 bytes), so ``keys_only`` needs no records.
- ``_past``: key -> the packed revisions before the head's, oldest first, concatenated. For a deleted key it
  holds all revisions, and the last one is a tombstone. Most keys have no past and no entry here.
- ``_live``: the keys of ``_head`` in order. It can tell the rank of a key, so a count at the head costs two
  searches at most.
- ``_dead``: the keys of ``_past`` that do not exist now, in order, for reads at old revisions.

The garbage collector does not track bytes or dicts of bytes. A key costs 48 bytes here, besides its own
bytes, its dict entry and its place in a ``KeySet`` block. etcd also stores *generations*: a key's revisions
from its creation to its deletion. They are not stored here, because each one ends with a tombstone. A
generation's create revision and version are needed only at the head; each older KeyValue contains its own.

A read at an old revision R needs the newest revision up to R of each key in its range. Pages find their keys
lazily. Counts are exact. They rarely visit the whole range, because ``created`` and ``deleted`` have the
recent changes of ``_live`` (``key_log.py``).

Invariants (``check_invariants``): ``_live`` = keys of ``_head``; ``_dead`` = keys of ``_past`` less those of
``_head``; a past ascends, is never empty, and is older than its head; a dead key's past ends with a
tombstone.

Sorting or filtering by revisions and versions reads only the values that are returned. A revision has 12
bytes instead of etcd's 17, to save memory and disk space for each key.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from struct import Struct
from typing import Final, final

from kvorum.base.keyset import KeySet
from kvorum.base.large_dict import MASK, LargeDict
from kvorum.base.steps import interruptible
from kvorum.proto.wire import varint
from kvorum.storage.mvcc.checksum import CHECKSUM_BYTES
from kvorum.storage.mvcc.key_log import KeyLog
from kvorum.storage.mvcc.keyvalue import key_end, key_of, lease_field, parse_after_key
from kvorum.storage.mvcc.revision import REVISION_BYTES, after_main, is_tombstone
from kvorum.storage.mvcc.revision_list import RevisionList, offset_in

_PACKED_PAST_BYTES: Final = 16 * REVISION_BYTES
"""A past up to this size is ``bytes``: small, but copied to grow. A longer one is a ``bytearray``."""
_SORTED_BYTES: Final = 16 * 1024 * 1024
"""Bytes of keys that one step sorts. Keys with a common start of a megabyte take 0.1 ms to compare."""
UPDATED_BYTES: Final = 28
"""The state of a key that was put again has at least this size, and all other states are shorter."""
unpack_origin: Final = Struct(">12xQQ").unpack_from
"""Return the create revision and the version from the state of a key that was put again."""
_VERSION_2: Final = (2).to_bytes(8, "big")


def _offset(past: bytes | bytearray, bound: bytes) -> int:
    """Return the size of a past's records before the bound. Most reads ask for recent revisions."""
    return len(past) if past[-REVISION_BYTES:] < bound else offset_in(past, bound)


def create_revision_in(state: bytes) -> int:
    return int.from_bytes(state[:8] if len(state) < UPDATED_BYTES else state[12:20], "big")


def _varint_at(state: bytes, at: int) -> bytes:
    """Return a number of eight bytes as a varint. Compiled, this arithmetic creates no integer objects."""
    if state[at] or state[at + 1] or state[at + 2] or state[at + 3]:
        return varint(int.from_bytes(state[at : at + 8], "big"))
    return varint(state[at + 4] << 24 | state[at + 5] << 16 | state[at + 6] << 8 | state[at + 7])


def key_value_in(key: bytes, state: bytes) -> bytes:
    """Return a key's KeyValue without its value. The state has all other fields."""
    size, mod = varint(len(key)), _varint_at(state, 0)
    if len(state) < UPDATED_BYTES:
        kv, end = b"\n%b%b\x10%b\x18%b\x20\x01" % (size, key, mod, mod), REVISION_BYTES
    else:
        create, version = _varint_at(state, 12), _varint_at(state, 20)
        kv, end = b"\n%b%b\x10%b\x18%b\x20%b" % (size, key, create, mod, version), UPDATED_BYTES
    return kv if len(state) == end else kv + state[end:]


def version_in(state: bytes) -> int:
    return 1 if len(state) < UPDATED_BYTES else int.from_bytes(state[20:28], "big")


def _loaded_state(revision: bytes, kv: bytes, at: int, end: int) -> tuple[bytes, int]:
    """Return a key's state and lease from its newest KeyValue, which has ``kv[at:end]`` after the key."""
    # The fast path covers nearly all keys: this put created the key, so create and mod revision are the same
    # varint and the version is 1; and no lease follows the value.
    mod = kv.find(b"\x18", at + 2)
    size = mod - at
    if kv[at + 1 : mod] == kv[mod + 1 : mod + size] and kv[mod + size : mod + size + 2] == b"\x20\x01":
        value = mod + size + 2
        if value == end:
            return revision, 0
        length, behind = kv[value + 1], 2
        if length > 0x7F and kv[value + 2] < 0x80:
            length, behind = length & 0x7F | kv[value + 2] << 7, 3
        if kv[value] == 0x2A and value + behind + length == end:
            return revision, 0
    create, modified, version, lease, _, _ = parse_after_key(kv, at if kv[0] == 0x0A else 0, end)
    field = lease_field(lease) if lease else b""
    if version == 1 and create == modified:
        return revision + field, lease
    return revision + create.to_bytes(8, "big") + version.to_bytes(8, "big") + field, lease


@final
class KeyIndex:
    """Keys in order, each with its revisions. A range is [key, end); ``end`` None means no upper bound."""

    __slots__ = ("_dead", "_forgotten", "_head", "_live", "_past", "created", "deleted", "largest_bytes")

    def __init__(self) -> None:
        self._head: LargeDict[bytes] = LargeDict()
        self._past: LargeDict[bytes | bytearray] = LargeDict()
        self._live = KeySet()
        self._dead = KeySet()
        self.created = KeyLog()
        self.deleted = KeyLog()
        self._forgotten: Final[list[bytes]] = []
        self.largest_bytes = 0
        """The size of the largest KeyValue that has been loaded or written."""

    # --- writing ----------------------------------------------------------------------------------------

    def put(self, key: bytes, revision: bytes, lease: bytes = b"") -> bytes:
        """Record a put, and return the key's new state. ``lease`` is empty or comes from ``lease_field``."""
        part = hash(key) & MASK
        head = self._head.parts[part]
        state = head.get(key)
        if state is None:
            head[key] = state = revision + lease if lease else revision
            if key in self._past.parts[part]:
                self._dead.remove(key)
            self._live.add(key)
            self.created.add(key, revision)
            return state
        if len(state) < UPDATED_BYTES:
            self._append_past(key, state if len(state) == REVISION_BYTES else state[:12])
            state = b"".join((revision, state[:8], _VERSION_2, lease))
        else:
            self._append_past(key, state[:12])
            version: int = unpack_origin(state)[1] + 1
            state = b"".join((revision, state[12:20], version.to_bytes(8, "big"), lease))
        head[key] = state
        return state

    def _append_past(self, key: bytes, revision: bytes) -> None:
        pasts = self._past.parts[hash(key) & MASK]
        past = pasts.get(key)
        if past is None:
            pasts[key] = revision
        elif type(past) is bytearray:
            past += revision
        elif len(past) < _PACKED_PAST_BYTES:
            pasts[key] = past + revision
        else:
            pasts[key] = bytearray(past + revision)

    def tombstone(self, keys: list[bytes], revisions: list[bytes]) -> None:
        """Record the deletion of all existing keys of a range, in order, each with its revision."""
        heads, pasts = self._head.parts, self._past.parts
        for at, key in enumerate(keys):
            part = hash(key) & MASK
            added = heads[part].pop(key)[:REVISION_BYTES] + revisions[at]
            if pasts[part].setdefault(key, added) is not added:
                self._append_past(key, added)
            self.deleted.add(key, revisions[at])
        self._live.remove_page(keys)
        self._dead.add_sorted(keys)

    def undo(self, key: bytes, record: Callable[[bytes], bytes]) -> None:
        """Remove the newest revision of a key, a put or a deletion.

        ``record`` returns the KeyValue of a packed revision. It supplies the key's state before the change,
        because a tombstone does not keep it.
        """
        was_live = self._head.pop(key) is not None
        past = self._past.pop(key) or b""
        if not was_live:
            past = past[:-REVISION_BYTES]
        before = bytes(past[-REVISION_BYTES:])
        is_live = bool(before) and not is_tombstone(before)
        if is_live:
            kv = record(before)
            self._head[key] = _loaded_state(before, kv, key_end(kv), len(kv))[0]
            past = past[:-REVISION_BYTES]
        if past:
            self._past[key] = past
        if was_live != is_live:
            (self._live.add if is_live else self._live.remove)(key)
            (self.deleted if is_live else self.created).clear()
        was_dead, is_dead = not was_live, bool(past) and not is_live
        if was_dead != is_dead:
            (self._dead.add if is_dead else self._dead.remove)(key)

    # --- reading at the head ----------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._live)

    def __bool__(self) -> bool:
        return len(self._live) > 0

    def get(self, key: bytes) -> bytes | None:
        state = self._head.parts[hash(key) & MASK].get(key)
        if state is None or len(state) == REVISION_BYTES:
            return state
        return state[:REVISION_BYTES]

    def state(self, key: bytes) -> bytes | None:
        return self._head.parts[hash(key) & MASK].get(key)

    def count(self, key: bytes, end: bytes | None) -> int:
        return self._live.count(key, end)

    def keys(self, key: bytes, end: bytes | None, limit: int = 0) -> list[bytes]:
        """Return the first ``limit`` keys of the range that exist now, all if it is 0."""
        return self._live.page(key, end, limit)

    def revisions(self, keys: Iterable[bytes]) -> list[bytes]:
        return [state if len(state) == 12 else state[:12] for state in self._head.values_of(keys)]

    def states(self, keys: Iterable[bytes]) -> list[bytes]:
        """Return the states of keys that exist now; each begins with the packed revision."""
        return self._head.values_of(keys)

    # --- reading at an old revision -----------------------------------------------------------------------

    def newest_before(self, key: bytes, bound: bytes) -> bytes | None:
        """Return the key's newest packed revision before the bound, tombstone or not; None without one."""
        state = self._head.parts[hash(key) & MASK].get(key)
        if state is not None and state < bound:
            return state[:REVISION_BYTES]
        past = self._past.get(key)
        if past is None:
            return None
        at = _offset(past, bound)
        return bytes(past[at - REVISION_BYTES : at]) if at else None

    def has_past(self, key: bytes) -> bool:
        """Return whether the index has a revision of the key besides its head. Few keys have one."""
        return key in self._past.parts[hash(key) & MASK]

    def past_after(self, key: bytes, revision: bytes, limit: int) -> bytes:
        """Return up to ``limit`` packed revisions of the key's past after ``revision``, concatenated."""
        past = self._past.get(key)
        if past is None:
            return b""
        at = _offset(past, revision + b"\0") if revision else 0
        return bytes(past[at : at + limit * REVISION_BYTES])

    def get_at(self, key: bytes, main: int) -> bytes | None:
        """Return the key's packed revision as of a main revision, None if the key did not exist then."""
        return self._existing(key, after_main(main))

    def known_keys(
        self, key: bytes, end: bytes | None, limit: int, *, backwards: bool = False, dead: bool = False
    ) -> tuple[list[bytes], bool]:
        """Return the first ``limit`` keys of the range; with ``backwards`` the last ones, descending.

        With ``dead``, keys that do not exist now are included. Then fewer are returned if they are long. The
        second result is whether more keys may follow.
        """
        page = KeySet.last if backwards else KeySet.page
        keys = page(self._live, key, end, limit)
        gone = page(self._dead, key, end, limit) if dead and len(self._dead) else []
        if gone:
            # Long keys beyond this step must not shorten it.
            if lasts := [one[-1] for one in (keys, gone) if len(one) == limit]:
                key, end = (max(lasts), end) if backwards else (key, min(lasts) + b"\0")
                keys, gone = page(self._live, key, end, limit), page(self._dead, key, end, limit)
            limit = min(limit, 1 + _SORTED_BYTES // (1 + max(map(len, (*keys, *gone)))))
            keys = sorted([*keys[:limit], *gone[:limit]], reverse=backwards)[:limit]
        return keys, len(keys) == limit

    def states_at(
        self, keys: list[bytes], bound: bytes, record: Callable[[bytes], bytes], max_bytes: int
    ) -> tuple[list[bytes], list[bytes]]:
        """Return the states that keys had before the bound, omitting keys that did not exist then.

        ``record`` returns the KeyValue of a packed revision. It supplies the states of keys that have changed
        since. After ``max_bytes`` of these, the remaining keys are returned as the second result.
        """
        states: list[bytes] = []
        for at, key in enumerate(keys):
            if max_bytes <= 0:
                return states, keys[at:]
            state = self._head.get(key)
            if state is not None and state < bound:
                states.append(state)
            elif found := self._existing(key, bound):
                kv = record(found)
                max_bytes -= len(kv)
                states.append(_loaded_state(found, kv, key_end(kv), len(kv))[0])
        return states, []

    def count_known(self, key: bytes, end: bytes | None) -> int:
        """Return how many keys a read of the range at an old revision visits, including deleted ones."""
        return self._live.count(key, end) + self._dead.count(key, end)

    def count_at(self, keys: list[bytes], bound: bytes) -> int:
        """Return how many of the keys existed at the bound, which comes from ``after_main``."""
        parts, next_main = self._head.parts, bound[:8]
        count = 0
        for key in keys:
            state = parts[hash(key) & MASK].get(key, bound)
            is_older = state < bound or (len(state) >= UPDATED_BYTES and state[12:20] < next_main)
            if is_older or self._existing(key, bound) is not None:
                count += 1
        return count

    def existing_at(self, keys: Iterable[bytes], bound: bytes) -> list[bytes]:
        return [found for found in self.newest_at(keys, bound) if found is not None]

    def newest_at(self, keys: Iterable[bytes], bound: bytes) -> Iterator[bytes | None]:
        """Yield each key's newest packed revision before the bound, None if it did not exist then."""
        parts, existing = self._head.parts, self._existing
        return iter(
            [
                state[:REVISION_BYTES]
                if (state := parts[hash(key) & MASK].get(key, bound)) < bound
                else existing(key, bound)
                for key in keys
            ]
        )

    def _existing(self, key: bytes, bound: bytes) -> bytes | None:
        found = self.newest_before(key, bound)
        return None if found is None or is_tombstone(found) else found

    # --- compaction ---------------------------------------------------------------------------------------

    def prune(self, key: bytes, revision: bytes, compacted: bytes, bound: bytes) -> bytes:
        """Remove a key's revisions before ``revision``, and that one too unless a compaction keeps it.

        The compacted main revision is [compacted, bound). As in etcd since 3.5.16 (``key_index.go``), the
        newest revision before the bound is kept. A tombstone is kept only if it has the compacted revision
        itself, so that watchers that begin there see the deletion. Returns the removed revisions,
        concatenated. Call ``prune_finished`` before any other method.
        """
        part = hash(key) & MASK
        pasts = self._past.parts[part]
        past = pasts.get(key)
        if past is None:
            return b""
        if isinstance(past, bytes) and len(past) > REVISION_BYTES and past.startswith(revision):
            later = past[REVISION_BYTES:]
            if later < bound:  # the most frequent case: the oldest revision is superseded by the next
                pasts[key] = later
                return revision
        gone, cut = b"", 0
        rest = past if isinstance(past, bytes) else bytes(past[: 2 * REVISION_BYTES])
        if not rest.startswith(revision):
            cut = _offset(past, revision)
            gone, rest = bytes(past[:cut]), bytes(past[cut : cut + 2 * REVISION_BYTES])
        if rest.startswith(revision):
            rest = rest[REVISION_BYTES:]
            is_old_tombstone = revision[11] & 1 == 1 and revision < compacted
            if is_old_tombstone or (rest if len(rest) else self._head.parts[part].get(key, bound)) < bound:
                gone = gone + revision if cut else revision
                cut += REVISION_BYTES
        if cut == len(past):
            del pasts[key]
            if past[-1] & 1 and key not in self._head.parts[part]:
                self._forgotten.append(key)
        elif isinstance(past, bytes):
            pasts[key] = past[cut:]
        elif len(past) - cut > _PACKED_PAST_BYTES:
            del past[:cut]
        else:
            pasts[key] = bytes(past[cut:])
        return gone

    def forget_changes(self, main: int) -> None:
        """Shorten the logs of created and deleted keys, because no further read is before this revision."""
        if main > 0:
            self.created.forget_before(after_main(main))
            self.deleted.forget_before(after_main(main))

    def prune_finished(self) -> None:
        """Forget the deleted keys that have lost their last revision, at once if they were a range."""
        keys = self._forgotten
        if len(keys) > 1 and self._dead.page(keys[0], None, len(keys)) == keys:
            self._dead.remove_page(keys)
        else:
            for key in keys:
                self._dead.remove(key)
        keys.clear()

    # --- loading ------------------------------------------------------------------------------------------

    def load(
        self, batches: Iterable[tuple[list[bytes], list[bytes]]], leases: LargeDict[int], listed: RevisionList
    ) -> tuple[bytes, int]:
        """Add the records of the revision tree, as ``TableRecords.batches`` yields them.

        Call ``load_finished`` afterwards. ``leases`` receives key -> lease for the keys that exist and have
        one, and ``listed`` all revisions. Returns the last revision, and the size of all KeyValues.
        """
        last, size = b"", 0
        for revisions, stored in interruptible(batches):
            size += self._load_batch(revisions, stored, leases)
            listed.appended.extend(revisions)
            listed.pack()
            last = revisions[-1]
        return last, size

    def _load_batch(self, revisions: list[bytes], stored: list[bytes], leases: LargeDict[int]) -> int:
        heads = self._head.parts
        size = 0
        for number, revision in enumerate(revisions):
            kv = stored[number]
            end = len(kv) - CHECKSUM_BYTES
            size += end
            if end > self.largest_bytes:
                self.largest_bytes = end
            if not end:  # the mark of ``Store.skip_revisions``
                self.put(b"", revision)
                continue
            at = 2 + kv[1] if kv[1] < 0x80 else key_end(kv)
            key = kv[2:at] if kv[1] < 0x80 else key_of(kv)
            if at > end:
                raise ValueError("a key is longer than its KeyValue")
            head = heads[hash(key) & MASK]
            state = head.get(key)
            if revision[11] & 1:
                # If the key has no head, an interrupted compaction has left only the tombstone.
                self._append_past(key, revision if state is None else state[:12] + revision)
                if head.pop(key, None) is not None:
                    self.deleted.add(key, revision)
                leases.pop(key)
                continue
            if state is None:
                self.created.add(key, revision)
            else:
                self._append_past(key, state[:12])
                if len(state) not in (REVISION_BYTES, UPDATED_BYTES):
                    leases.pop(key)
            head[key], lease = _loaded_state(revision, kv, at, end)
            if lease:
                leases[key] = lease
        return size

    def load_finished(self) -> None:
        """Sort the loaded keys.

        No step takes long, because an event loop on another thread may be waiting for the interpreter lock.
        """
        self._live = KeySet.of(self._head)
        self._dead = KeySet.of([key for key in interruptible(self._past) if key not in self._head])

    def swap_contents(self, other: KeyIndex) -> None:
        self._head, other._head = other._head, self._head
        self._past, other._past = other._past, self._past
        self._live, other._live = other._live, self._live
        self._dead, other._dead = other._dead, self._dead
        self.created, other.created = other.created, self.created
        self.deleted, other.deleted = other.deleted, self.deleted
        self.largest_bytes, other.largest_bytes = other.largest_bytes, self.largest_bytes

    def clear_gradually(self) -> None:
        """Remove all keys one by one: to drop a million keys at once takes a fraction of a second."""
        self.created.clear()
        self.deleted.clear()
        for keys in (self._live, self._dead):
            keys.clear_gradually()
        self._head.clear_gradually()
        self._past.clear_gradually()

    # --- looking inside -----------------------------------------------------------------------------------

    def history(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield every known key with its packed revisions, concatenated, unordered (for checks and dumps)."""
        for key, state in self._head.items():
            yield key, bytes(self._past.get(key) or b"") + state[:REVISION_BYTES]
        for key in self._dead:
            yield key, bytes(self._past[key])

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring; O(n)."""
        self._live.check_invariants()
        self._dead.check_invariants()
        assert list(self._live) == sorted(self._head), "live keys differ from the head"
        assert list(self._dead) == sorted({*self._past} - {*self._head}), "dead keys differ from the past"
        for key, past in self._past.items():
            records = [past[at : at + REVISION_BYTES] for at in range(0, len(past), REVISION_BYTES)]
            state = self._head.get(key)
            assert records, f"an empty past: {key!r}"
            assert all(a < b for a, b in pairwise(records)), f"a past out of order: {key!r}"
            if state is None:
                assert is_tombstone(records[-1]), f"a dead key without a tombstone: {key!r}"
            else:
                assert records[-1] < state[:REVISION_BYTES], f"a past after its head: {key!r}"
        for key, state in self._head.items():
            size = REVISION_BYTES if len(state) < UPDATED_BYTES else UPDATED_BYTES
            assert len(state) == size or state[size] == 0x30, f"a state of {len(state)} bytes: {key!r}"
            assert not is_tombstone(state), f"a live key with a tombstone: {key!r}"
            assert version_in(state), f"a version of zero: {key!r}"
