"""Delays commit notices and drops needless heartbeats, which saves messages and wake-ups on both sides.

A leader notifies its followers of a commit with an append without entries. The next append or heartbeat
carries the same information. Only a follower whose own clients are waiting needs the notice at once, and such
a follower has recently forwarded a proposal or a read. For all other followers, the notice is held briefly,
and dropped if an append with entries follows. To Raft, a late or lost notice is harmless.

That pays only while writes follow each other closely. Otherwise, the timer would cost the leader a wake-up,
and watchers on the followers would wait for nothing.

A periodic heartbeat is dropped if its follower was sent entries since the last one, and has acknowledged
some, because both sides then know all that it would tell them. An idle follower responds only to every second
heartbeat. So each side hears the other after at most two intervals, also if a disk stalls. Nothing is dropped
if the election timeout has fewer intervals than its default, because it then has no margin to spare.
"""

from collections.abc import Sequence
from math import inf
from typing import Final, Protocol, final

from kvorum.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_HEARTBEAT_RESP, Message
from kvorum.runtime.timers import Timers

COMMIT_NOTICE_SECONDS: Final = 0.002
"""How long a commit notice to a follower without waiting clients may be delayed. The next append of a client
that puts one value after another arrives within that time; a heartbeat takes far longer."""
COMMIT_NOTICE_AWAITED_SECONDS: Final = 0.5
"""How long after a forwarded proposal or read a follower gets commit notices without delay."""
_BUSY_SECONDS: Final = COMMIT_NOTICE_SECONDS + 0.0005
"""``COMMIT_NOTICE_SECONDS`` on a clock that counts whole milliseconds."""
_AMPLE_TICKS: Final = 10


class MessageTransport(Protocol):
    """Sends the messages (``peer.PeerTransport``)."""

    def send(self, messages: Sequence[Message]) -> None:
        """Send each message to the member it is addressed to."""


@final
class CommitNotices:
    """A transport that holds back commit notices and passes everything else to another transport.

    Invariant: while a notice is held, a timer is running that sends it.
    """

    def __init__(
        self, transport: MessageTransport, timers: Timers, election_ticks: int = _AMPLE_TICKS
    ) -> None:
        self._drops_heartbeats: Final = election_ticks >= _AMPLE_TICKS
        self._transport: Final = transport
        self._timers: Final = timers
        self._held: Final[dict[int, Message]] = {}
        self._asked_at: Final[dict[int, float]] = {}
        self._clock: Final = timers.time
        self._noticed_at = -inf
        self._is_busy = False
        """Whether the last entries have followed a commit so soon that they could have carried its notice."""
        self._timer_runs = self._has_just_responded = False
        self._appended: Final[dict[int, bool]] = {}
        """The followers that were sent entries since their last heartbeat, and whether they responded."""

    def acknowledged_by(self, member_id: int) -> None:
        """Record that a member has accepted an append."""
        if member_id in self._appended:
            self._appended[member_id] = True

    def awaited_by(self, member_id: int) -> None:
        """Record that a member has forwarded a proposal or a read, so that its clients may be waiting."""
        self._asked_at[member_id] = self._clock()

    def send(self, messages: Sequence[Message]) -> None:
        at_once: list[Message] = []
        now = -inf
        for message in messages:
            if message.type == MSG_APP:
                now = self._clock() if now == -inf else now
                if self._holds(message, now):
                    continue
            elif self._drops_heartbeats and self._is_needless(message):
                continue
            at_once.append(message)
        if at_once:
            self._transport.send(at_once)
        if self._held and not self._timer_runs:
            self._timer_runs = True
            self._timers.call_later(COMMIT_NOTICE_SECONDS, self._flush)

    def _is_needless(self, message: Message) -> bool:
        """Return whether a heartbeat or its response is dropped. Reads wait for those with a context."""
        if message.type == MSG_HEARTBEAT:
            return not message.context and self._appended.pop(message.to, False)
        is_idle_response = message.type == MSG_HEARTBEAT_RESP and not message.context
        self._has_just_responded = is_idle_response and not self._has_just_responded
        return is_idle_response and not self._has_just_responded

    def _holds(self, append: Message, now: float) -> bool:
        """Return whether an append is held. It replaces the one that was held for its follower."""
        if append.entries:
            self._is_busy = now - self._noticed_at <= _BUSY_SECONDS
            self._appended.setdefault(append.to, False)
        else:
            self._noticed_at = now
            if self._is_busy and not self._is_awaited(append.to, now):
                self._held[append.to] = append
                return True
        if self._held:
            self._held.pop(append.to, None)
        return False

    def _is_awaited(self, member_id: int, now: float) -> bool:
        asked_at = self._asked_at.get(member_id)
        if asked_at is None:
            return False
        if now - asked_at < COMMIT_NOTICE_AWAITED_SECONDS:
            return True
        del self._asked_at[member_id]
        return False

    def _flush(self) -> None:
        self._timer_runs = False
        if self._held:
            messages = list(self._held.values())
            self._held.clear()
            self._transport.send(messages)
