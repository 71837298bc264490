"""Messages between members: lost, delayed, duplicated, reordered, or delivered in one direction only.

They are encoded with ``raft/codec.py``. Two guarantees of TCP hold here as well. A proposal that a follower
forwards is not delivered twice: the leader would append it as two entries, and Raft does not prevent that. A
snapshot arrives complete; it may arrive twice, the second time much later.
"""

import asyncio
import math
import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, final

from kvorum.raft.codec import decode_message, encode_message
from kvorum.raft.types import MSG_PROP, Message
from kvorum.sim.platform.loop import SimulatedLoop
from kvorum.sim.platform.process import Process

RESPONSE_SECONDS: Final = 5.0
"""How long the sender of a snapshot waits for the response, by its own clock."""
REPEATED_SNAPSHOTS: Final = 0.15
"""The share of snapshots that arrive twice."""

type ReceiveSnapshot = Callable[[int, bytes, Sequence[bytes], Callable[[bool], None]], None]
"""Passes a member a message and the parts of its database.

The last argument is called with whether the member accepted them.
"""


@final
@dataclass(eq=False)
class Network:
    """The links between members, by ``(sender, receiver)``."""

    loop: SimulatedLoop
    dice: random.Random
    deliver: Callable[[Message], None]
    lost: Callable[[Message], None]
    deliver_snapshot: ReceiveSnapshot

    def __post_init__(self) -> None:
        self.cuts: set[tuple[int, int]] = set()
        self.loss = 0.0
        self.duplication = 0.0
        self.delay_seconds = 0.001
        self.snapshot_seconds = 0.3
        self.in_order = True
        self.bytes_per_second = 0
        """The bandwidth of each link in each direction; 0 means no limit."""
        self.sent_bytes: Counter[tuple[int, int]] = Counter()
        """How much each link has carried."""
        self._busy_until: dict[tuple[int, int], float] = {}
        self._last_arrival: dict[tuple[int, int], float] = {}

    def is_cut(self, sender: int, receiver: int) -> bool:
        return (sender, receiver) in self.cuts

    def send(self, message: Message) -> None:
        link = message.from_, message.to
        if self._is_lost(link):
            self.lost(message)
            return
        self._start(link, message)
        if self.duplication and message.type != MSG_PROP and self.dice.random() < self.duplication:
            self._start(link, message)

    def delay(self) -> float:
        return self.delay_seconds * (0.2 + self.dice.expovariate(1.0))

    def carry(self, link: tuple[int, int], size_bytes: int) -> None:
        """Count bytes that a link carries. They occupy it after all earlier ones."""
        self.sent_bytes[link] += size_bytes
        if self.bytes_per_second:
            begins = self.loop.now + self.busy_seconds(link)
            self._busy_until[link] = begins + size_bytes / self.bytes_per_second

    def busy_seconds(self, link: tuple[int, int]) -> float:
        """Return how long a link remains occupied."""
        return max(0.0, self._busy_until.get(link, 0.0) - self.loop.now)

    def _is_lost(self, link: tuple[int, int]) -> bool:
        return link in self.cuts or (self.loss > 0 and self.dice.random() < self.loss)

    def _start(self, link: tuple[int, int], message: Message) -> None:
        data = encode_message(message)
        self.carry(link, len(data))
        at = self.loop.now + self.busy_seconds(link) + self.delay()
        if self.in_order:
            # asyncio's heap does not keep the order of timers with equal times, so each one must be later.
            earliest = math.nextafter(self._last_arrival.get(link, 0.0), math.inf)
            at = self._last_arrival[link] = max(at, earliest)
        self.loop.call_at(at, self._arrive, link, data)

    def _arrive(self, link: tuple[int, int], data: bytes) -> None:
        if link not in self.cuts:
            self.deliver(decode_message(data))

    async def send_snapshot(
        self, process: Process, message: Message, whole: bytes, pieces: Sequence[bytes]
    ) -> bool:
        """Send a snapshot for a process.

        Returns whether the receiver confirmed that it accepted the snapshot.
        """
        link = message.from_, message.to
        answer: asyncio.Future[bool] = process.create_future()

        def settle(taken: bool) -> None:
            if not answer.done():
                answer.set_result(taken)

        def answered(taken: bool) -> None:
            if link[::-1] not in self.cuts:
                self.loop.call_later(self.delay(), process.run, lambda: settle(taken))

        def arrive() -> None:
            if link in self.cuts:
                answered(False)
            else:
                self.deliver_snapshot(message.to, whole, pieces, answered)

        if self._is_lost(link):
            return False
        self.carry(link, len(whole) + sum(map(len, pieces)))
        sending = self.busy_seconds(link)
        self.loop.call_later(sending + self.snapshot_seconds * self.dice.expovariate(1.0), arrive)
        if self.dice.random() < REPEATED_SNAPSHOTS:
            self.loop.call_later(sending + 10 * self.snapshot_seconds * self.dice.expovariate(1.0), arrive)
        process.call_later(sending + RESPONSE_SECONDS, settle, False)
        return await answer
