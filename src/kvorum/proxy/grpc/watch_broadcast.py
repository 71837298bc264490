"""Maps clients' watchers to watches at the members. Sans-IO.

A *broadcast* is one watch at a member, whose events go to many watchers of the same interval. It stores the
next revision that it will deliver, and each watcher stores the next revision that it needs. A watcher can
join a broadcast that is at this revision, or a current one that has not passed it. Every watcher has a start
revision. If the client gave none, the watcher starts after the revision that was the newest at its creation.
So a broadcast can be reopened at any member at any time, and no event is lost or repeated.

Only watchers with the same token share a broadcast. The proxy does not see changes of users and roles, so it
relies on the member to end the watch of a user who has lost the permission.

A watcher that starts in the past gets a broadcast of its own. This broadcast is merged into another one as
soon as possible. After each delivery, the proxy looks for another broadcast of the same interval that has
reached the same revision. If there is one, the watchers are moved to it, and their old broadcast is closed.
They never move to one that is behind, because new watches of the past could then stop their events.

A slow watcher shares its broadcast with no other, so that the broadcast can wait for its client.

Invariants (``check_invariants``): a broadcast has watchers, each watcher refers to its broadcast, and no
watcher needs a revision before its broadcast's. Source of behaviour: etcd
``server/proxy/grpcproxy/watch_broadcast(s).go``.
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from typing import Final, final

from kvorum.base.limits import WATCHER_BYTES
from kvorum.proto import kv_pb2

type StreamKey = tuple[str, bool, object]
"""A stream to a member: its token, whether it uses the reserve, and its slow client or None."""


@final
@dataclass(slots=True, eq=False, repr=False)
class ClientWatcher:
    """One watcher of a client's stream."""

    stream: object
    id: int
    key: bytes
    end: bytes
    next_revision: int
    """The first revision not yet delivered."""
    token: str = ""
    begins_later: int = 0
    """The start revision, if it was in the future when the watcher was created; otherwise 0."""
    connection_bytes: int = 0
    """The size of this watcher and of those that its connection had before."""
    is_slow: bool = False
    """Whether it has fallen behind. It may change only while the watcher has no broadcast."""
    progress: bool = False
    prev_kv: bool = False
    no_put: bool = False
    no_delete: bool = False
    fragment: bool = False
    broadcast: WatchBroadcast | None = None

    @property
    def group(self) -> Hashable:
        """Watchers of the same group may share a broadcast."""
        return self if self.is_slow else (self.token, self.key, self.end)

    @property
    def options(self) -> tuple[bool, bool, bool]:
        """The options that affect the encoding of events. Watchers with equal options get the same bytes."""
        return self.prev_kv, self.no_put, self.no_delete

    @property
    def size_bytes(self) -> int:
        """The memory that a member counts for such a watch."""
        return WATCHER_BYTES + len(self.key) + len(self.end)

    @property
    def sent_revision(self) -> int:
        """The revision up to which the watcher has received all its events."""
        return max(self.next_revision, self.broadcast.next_revision if self.broadcast else 0) - 1

    def wants(self, event: kv_pb2.Event) -> bool:
        return not (self.no_delete if event.type == kv_pb2.Event.DELETE else self.no_put)


@final
class WatchBroadcast:
    """One watch at a member, and its watchers. ``id`` is the watch's ID at the member."""

    __slots__ = (
        "created_revision", "earlier_requests", "end", "group", "id", "is_current", "key", "next_revision",
        "slow_watcher", "token", "uses_reserve", "watchers",
    )  # fmt: skip

    def __init__(self, watch_id: int, first: ClientWatcher) -> None:
        self.id: Final = watch_id
        self.key: Final = first.key
        self.end: Final = first.end
        self.token: Final = first.token
        """The token of all its watchers."""
        self.group: Final = first.group
        self.slow_watcher: Final = first if first.is_slow else None
        self.next_revision = first.next_revision
        self.created_revision = 0
        """The member's revision when it created the watch. Earlier events are from the past."""
        self.earlier_requests = 0
        """The progress requests that its stream had sent before, whose responses do not cover it."""
        self.is_current = False
        """Whether it is known to deliver new events: it is neither in the past nor in the future."""
        self.uses_reserve = False
        self.watchers: Final[dict[ClientWatcher, None]] = {}

    @property
    def stream_key(self) -> StreamKey:
        """Broadcasts with the same key share a stream to a member."""
        return self.token, self.uses_reserve, self.slow_watcher and self.slow_watcher.stream


@final
class WatchBroadcasts:
    """All broadcasts, by the group of their watchers."""

    def __init__(self) -> None:
        self._groups: Final[dict[Hashable, list[WatchBroadcast]]] = {}
        self._made = self._open = 0
        self.watchers = 0
        """Number of watchers that have a broadcast."""

    def __iter__(self) -> Iterator[WatchBroadcast]:
        for group in self._groups.values():
            yield from group

    @property
    def shared_watchers(self) -> int:
        """Number of watchers beyond the first of each broadcast."""
        return self.watchers - self._open

    def next_revision(self, token: str, key: bytes, end: bytes) -> int:
        """Return the highest next revision of an interval's current broadcasts; 1 without one."""
        group = self._groups.get((token, key, end), ())
        return max((broadcast.next_revision for broadcast in group if broadcast.is_current), default=1)

    def add(self, watcher: ClientWatcher, *, from_now: bool = False) -> WatchBroadcast | None:
        """Assign a watcher to a broadcast. Return the broadcast if it is new and must be opened, else None.

        ``from_now`` means that the client gave no start revision, so its watch may start at any revision from
        now on. Then every current broadcast of the interval is suitable, even one that has already
        delivered newer revisions than the watcher's.
        """
        group = self._groups.setdefault(watcher.group, [])
        fitting = [
            broadcast
            for broadcast in group
            if broadcast.next_revision == watcher.next_revision
            or (broadcast.is_current and (from_now or broadcast.next_revision < watcher.next_revision))
        ]
        self.watchers += 1
        if fitting:
            chosen = max(fitting, key=lambda broadcast: broadcast.next_revision)
            watcher.next_revision = max(watcher.next_revision, chosen.next_revision)
            _join(chosen, watcher)
            return None
        self._made += 1
        self._open += 1
        broadcast = WatchBroadcast(self._made, watcher)
        broadcast.is_current = from_now
        group.append(broadcast)
        _join(broadcast, watcher)
        return broadcast

    def remove(self, watcher: ClientWatcher) -> WatchBroadcast | None:
        """Remove a watcher. Return its broadcast if that has no watchers left and has to be closed."""
        broadcast = watcher.broadcast
        if broadcast is None:
            return None
        watcher.broadcast = None
        del broadcast.watchers[watcher]
        self.watchers -= 1
        if broadcast.watchers:
            return None
        self._drop(broadcast)
        return broadcast

    def advance(self, broadcast: WatchBroadcast, next_revision: int) -> bool:
        """Update the next revision of a broadcast after it has delivered all earlier ones.

        Returns True if another broadcast has taken over its watchers. The caller must then close this one.
        """
        broadcast.next_revision = max(broadcast.next_revision, next_revision)
        group = self._groups[broadcast.group]
        for other in group:
            if other is not broadcast and other.next_revision == broadcast.next_revision:
                other.is_current |= broadcast.is_current
                for watcher in broadcast.watchers:
                    watcher.next_revision = max(watcher.next_revision, broadcast.next_revision)
                    _join(other, watcher)
                broadcast.watchers.clear()
                self._drop(broadcast)
                return True
        return False

    def dissolve(self, broadcast: WatchBroadcast) -> list[ClientWatcher]:
        """Remove a broadcast that has ended at the member. Return its watchers, which need a new one."""
        watchers = list(broadcast.watchers)
        for watcher in watchers:
            watcher.next_revision = max(watcher.next_revision, broadcast.next_revision)
            watcher.broadcast = None
        self.watchers -= len(watchers)
        broadcast.watchers.clear()
        self._drop(broadcast)
        return watchers

    def check_invariants(self) -> None:
        count = 0
        for name, group in self._groups.items():
            assert group, "an interval has no broadcasts"
            for broadcast in group:
                assert all(watcher.group == name for watcher in broadcast.watchers)
                assert broadcast.watchers, "a broadcast has no watchers"
                for watcher in broadcast.watchers:
                    count += 1
                    assert watcher.broadcast is broadcast
                    assert watcher.next_revision >= broadcast.next_revision or watcher.id < 0, "events missed"
        assert (count, len([*self])) == (self.watchers, self._open)

    def _drop(self, broadcast: WatchBroadcast) -> None:
        group = self._groups[broadcast.group]
        group.remove(broadcast)
        self._open -= 1
        if not group:
            del self._groups[broadcast.group]


def _join(broadcast: WatchBroadcast, watcher: ClientWatcher) -> None:
    watcher.broadcast = broadcast
    broadcast.watchers[watcher] = None
