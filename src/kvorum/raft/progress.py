"""What a leader knows about each member, and flow control (etcd ``raft/tracker``).

A member is in one of three states:

- PROBE: the leader does not know where the two logs agree. It sends one small message, and waits for its
  response or for the next heartbeat response.
- REPLICATE: the leader knows it, and sends without waiting, up to a window of messages and bytes.
- SNAPSHOT: the leader has sent a snapshot, and sends nothing more until the transfer succeeds or fails.
"""

from collections import deque
from typing import Final, final

PROBE: Final = 0
REPLICATE: Final = 1
SNAPSHOT: Final = 2
STATE_NAMES: Final = ("StateProbe", "StateReplicate", "StateSnapshot")

PROBE_BYTES: Final = 1024
"""Size of the entries in a probe. It may be rejected, and is repeated after each heartbeat, so the copies of
a full message would fill a slow link (etcd: a full message)."""


@final
class Inflights:
    """The appends in flight: ``(last index, bytes)`` of each, in ascending order.

    ``count ≤ max_messages``. Only the last message may exceed ``max_bytes`` (0 for no limit).
    """

    __slots__ = ("_bytes", "_max_bytes", "_max_messages", "_window")

    def __init__(self, max_messages: int, max_bytes: int) -> None:
        self._max_messages = max_messages
        self._max_bytes = max_bytes
        self._window: deque[tuple[int, int]] = deque()
        self._bytes = 0

    @property
    def count(self) -> int:
        return len(self._window)

    @property
    def size_bytes(self) -> int:
        return self._bytes

    def is_full(self) -> bool:
        return len(self._window) >= self._max_messages or 0 < self._max_bytes <= self._bytes

    def add(self, last: int, size_bytes: int) -> None:
        """Record a sent message whose last entry is ``last``."""
        assert not self.is_full()
        self._window.append((last, size_bytes))
        self._bytes += size_bytes

    def free_up_to(self, index: int) -> None:
        """Remove the messages whose entries up to ``index`` are acknowledged."""
        window = self._window
        while window and window[0][0] <= index:
            self._bytes -= window.popleft()[1]

    def clear(self) -> None:
        self._window.clear()
        self._bytes = 0


@final
class Progress:
    """The leader's view of one member.

    Invariants::

        match < next                        match: the logs agree up to here; next: the next index to send
        state = SNAPSHOT ⇔ pending_snapshot ≠ 0
        state ≠ REPLICATE ⇒ inflights is empty
    """

    __slots__ = (
        "inflights",
        "is_learner",
        "match",
        "may_retry",
        "next",
        "paused",
        "pending_snapshot",
        "recent_active",
        "sent_commit",
        "state",
    )

    def __init__(self, next_index: int, inflights: Inflights, is_learner: bool) -> None:
        self.match = 0
        self.next = next_index
        self.sent_commit = 0
        self.state = PROBE
        self.pending_snapshot = 0
        self.recent_active = False
        self.paused = False
        """Set after a probe, or when the window is full. A heartbeat response permits one more append."""
        self.may_retry = True
        """Whether the next heartbeat response may cause an append, which finds lost ones; once a tick."""
        self.inflights = inflights
        self.is_learner = is_learner

    def is_paused(self) -> bool:
        return self.paused or self.state == SNAPSHOT

    def become_probe(self) -> None:
        """Start probing where the logs agree, beginning after the snapshot if one was sent."""
        pending = self.pending_snapshot
        self._reset(PROBE)
        self.next = max(self.match, pending) + 1
        self.sent_commit = min(self.sent_commit, self.next - 1)

    def become_replicate(self) -> None:
        """Start sending without waiting, because the logs agree up to ``match``."""
        self._reset(REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Wait for a snapshot at ``index``, which is being sent."""
        self._reset(SNAPSHOT)
        self.pending_snapshot = index
        self.next = index + 1
        self.sent_commit = index

    def _reset(self, state: int) -> None:
        self.state = state
        self.paused = False
        self.pending_snapshot = 0
        self.inflights.clear()

    def sent_entries(self, count: int, size_bytes: int) -> None:
        if self.state == REPLICATE:
            if count:
                self.next += count
                self.inflights.add(self.next - 1, size_bytes)
            self.paused = self.inflights.is_full()
        else:
            assert self.state == PROBE
            if count:
                self.paused = True

    def wants_commit(self, committed: int) -> bool:
        """Return whether a new commit index would be useful to the member, given the entries it was sent."""
        return self.sent_commit < committed and self.sent_commit < self.next - 1

    def maybe_update(self, index: int) -> bool:
        """Record that the member has all entries up to ``index``. Returns False if that was known."""
        if index <= self.match:
            return False
        self.match = index
        self.next = max(self.next, index + 1)
        self.paused = False
        return True

    def maybe_decrease(self, rejected: int, hint: int) -> bool:
        """Handle a rejected append after index ``rejected``. Returns False if the rejection is outdated.

        ``hint`` is where the logs may agree. A rejection is outdated if it contradicts ``match``, or if it
        does not belong to the current probe.
        """
        if self.state == REPLICATE:
            if rejected <= self.match:
                return False
            self.next = self.match + 1
        else:
            if self.next - 1 != rejected or 0 < rejected <= self.match:
                return False
            self.next = max(min(rejected, hint + 1), self.match + 1)
            self.paused = False
        self.sent_commit = min(self.sent_commit, self.next - 1)
        return True

    def check_invariants(self) -> None:
        assert 0 <= self.match < self.next, self
        assert (self.state == SNAPSHOT) == (self.pending_snapshot != 0), self
        assert self.state == REPLICATE or self.inflights.count == 0, self

    def __repr__(self) -> str:
        parts = [f"{STATE_NAMES[self.state]} match={self.match} next={self.next}"]
        if self.is_learner:
            parts.append("learner")
        if self.is_paused():
            parts.append("paused")
        if self.pending_snapshot:
            parts.append(f"pendingSnap={self.pending_snapshot}")
        if not self.recent_active:
            parts.append("inactive")
        if self.inflights.count:
            parts.append(f"inflight={self.inflights.count}{'[full]' if self.inflights.is_full() else ''}")
        return " ".join(parts)
