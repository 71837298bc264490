"""Delays commit notices, which saves messages and wake-ups on both sides.

A leader notifies its followers of a commit with an append without entries. The next append or heartbeat
carries the same information. Only a follower whose own clients are waiting needs the notice at once, and such
a follower has recently forwarded a proposal or a read. For all other followers, the notice is held briefly,
and dropped if an append with entries follows. To Raft, a late or lost notice is harmless.

Measured with three members and one client on two cores, with sequential puts through the leader: half of the
messages between members were notices and their responses.
"""

from collections.abc import Sequence
from typing import Final, Protocol, final

from kvorum.raft.types import MSG_APP, MSG_PROP, MSG_READ_INDEX, Message
from kvorum.runtime.timers import Timers

COMMIT_NOTICE_SECONDS: Final = 0.002
"""How long a commit notice to a follower without waiting clients may be delayed. The next append of a client
that puts one value after another arrives within that time; a heartbeat takes far longer."""
COMMIT_NOTICE_AWAITED_SECONDS: Final = 0.5
"""How long after a forwarded proposal or read a follower gets commit notices without delay."""


class MessageTransport(Protocol):
    """Sends the messages (``peer.PeerTransport``)."""

    def send(self, messages: Sequence[Message]) -> None:
        """Send each message to the member it is addressed to."""


@final
class CommitNotices:
    """A transport that holds back commit notices and passes everything else to another transport.

    Invariant: while a notice is held, a timer is running that sends it.
    """

    def __init__(self, transport: MessageTransport, timers: Timers) -> None:
        self._transport: Final = transport
        self._timers: Final = timers
        self._held: Final[dict[int, Message]] = {}
        self._asked_at: Final[dict[int, float]] = {}
        self._timer_runs = False

    def received(self, message: Message) -> None:
        """Record a message from another member, which shows whether its clients may be waiting."""
        if message.type == MSG_PROP or message.type == MSG_READ_INDEX:
            self._asked_at[message.from_] = self._timers.time()

    def send(self, messages: Sequence[Message]) -> None:
        """Send messages; commit notices may be held briefly."""
        held = self._held
        now: list[Message] = []
        for message in messages:
            if message.type != MSG_APP:
                now.append(message)
            elif message.entries or self._is_awaited(message.to):
                held.pop(message.to, None)
                now.append(message)
            else:
                held[message.to] = message
        if now:
            self._transport.send(now)
        if held and not self._timer_runs:
            self._timer_runs = True
            self._timers.call_later(COMMIT_NOTICE_SECONDS, self._flush)

    def _is_awaited(self, member_id: int) -> bool:
        asked_at = self._asked_at.get(member_id)
        if asked_at is None:
            return False
        if self._timers.time() - asked_at < COMMIT_NOTICE_AWAITED_SECONDS:
            return True
        del self._asked_at[member_id]
        return False

    def _flush(self) -> None:
        self._timer_runs = False
        if self._held:
            messages = list(self._held.values())
            self._held.clear()
            self._transport.send(messages)
