"""The scheduler shares out the time of the event loop.

A *turn* is one pass of the loop, and has one deadline. All work that may be long or numerous runs in a
*lane*, as *steps* of at most a few milliseconds. A lane works until the deadline, but at least and at most
for its share. The steps that are left wait for the next turn, and their owners are served in rotation.

A turn begins with the waiting steps, consensus first. Then each lane has its share again, for work that
arrives now. So a small request runs at once, however much other work waits.

There are two ways to write such work. A callback does one step and returns whether more are left
(``Lane.submit``). A coroutine awaits ``checkpoint`` before each step (``tasks.py``).

Each step also counts with an estimated time. That covers work which a step only causes, and it ends the
turns of the simulator, whose clock stands still meanwhile.

Waking a task counts as a step too, because one event can wake thousands of them.

A small request needs up to four turns from its arrival to its response. If the bulk lanes used their share in
each of those turns, it would pay for them four times. The lanes input, long and handshakes therefore rest for
three turns, or 2 ms, after using up their share.
"""

from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple, final

from kvorum.base.round_robin import RoundRobin
from kvorum.runtime.timers import Timers

type Step = Callable[[], bool | None]
"""Does one step. Returns True if more are left."""


class Share(NamedTuple):
    least_seconds: float
    most_seconds: float
    step_seconds: float = 0.00003
    rest_turns: int = 0
    """Turns that the lane leaves out after it has used up its share. A small request takes up to four."""


TURN_SECONDS: Final = 0.012
SHARES: Final = {
    "consensus": Share(0.008, 0.010),
    "priority": Share(0.004, 0.006),
    "read_ahead": Share(0.004, 0.006),
    "logins": Share(0.002, 0.004),
    "requests": Share(0.004, 0.006),
    "events": Share(0.004, 0.008),
    "input": Share(0.003, 0.005, rest_turns=3),
    "long": Share(0.003, 0.004, step_seconds=0.001, rest_turns=3),
    "handshakes": Share(0.008, 0.010, step_seconds=0.001, rest_turns=3),
    "maintenance": Share(0.010, 0.012, step_seconds=0.001),
}
STEP_SECONDS = 0.002
"""The time of a step that ends by the clock."""
REST_SECONDS = 0.002
"""The longest rest of a lane. Neither is final, so that tests can change them in compiled code."""
WAKE_SECONDS: Final = 0.0001
"""The estimate for a task that is woken, and runs in the next turn."""


@final
class Lane:
    """One kind of work. Invariant: a turn is scheduled while steps wait, and while the lane is open."""

    def __init__(self, name: str, clock: Callable[[], float], deadline: Callable[[], float]) -> None:
        self._name: Final = name
        self._clock: Final = clock
        self._deadline: Final = deadline
        self.waiting: Final[RoundRobin[Step]] = RoundRobin()
        self.is_open = False
        """Whether the lane has begun to use its share."""
        self._end = self._left_seconds = self._step_seconds = 0.0
        self._is_running = False
        self._rest_turns = 0
        self._rest_end = 0.0

    def end(self) -> float:
        """Return until when the lane may work in this turn, for a loop that reads the clock anyway."""
        if not self.is_open:
            self.is_open = True
            share, now = SHARES[self._name], self._clock()
            self._left_seconds = min(max(self._deadline() - now, share.least_seconds), share.most_seconds)
            self._end, self._step_seconds = now + self._left_seconds, share.step_seconds
        return self._end

    def has_time(self) -> bool:
        return (self._end if self.is_open else self.end()) > self._clock() and self._left_seconds > 1e-9

    def spend(self, seconds: float = inf) -> None:
        """Count the estimated time of some work within a step. The default is the rest of the share."""
        self._left_seconds -= seconds

    def admits(self, owner: object) -> bool:
        """Return whether an owner may do one step now, and count that step."""
        waiting = self.waiting.queues
        if waiting and (self._is_running or owner in waiting):
            return False
        if (self._end if self.is_open else self.end()) <= self._clock() or self._left_seconds <= 1e-9:
            return False  # as in ``has_time``, whose call each HTTP request would pay for
        self._left_seconds -= self._step_seconds
        return True

    def submit(self, owner: object, step: Step) -> None:
        """Repeat a step until it is done: at once while there is time, and then in later turns.

        ``owner`` is mostly a connection. Its steps begin in order. A step that raises is dropped.
        """
        if not self._is_running and self.admits(owner):
            self._is_running = True
            try:
                while step():
                    if not self.admits(owner):
                        self.later(owner, step)
                        break
            finally:
                self._is_running = False
        else:
            self.later(owner, step)

    def later(self, owner: object, step: Step) -> None:
        """Submit a step that must not run within the caller. Does nothing if an equal step waits."""
        self.waiting.add(owner, step)
        self._deadline()

    def wake(self, owner: object, callback: Callable[[], object]) -> None:
        """Submit a callback that wakes a task. One event can wake thousands."""

        def step() -> None:
            self.spend(WAKE_SECONDS - self._step_seconds)
            callback()

        self.submit(owner, step)

    def run_waiting(self) -> None:
        """Run at least one of the waiting steps, unless the lane rests."""
        if self._rest_turns and self._clock() < self._rest_end:
            self._rest_turns -= 1
            return
        self.is_open, self._is_running, self._rest_turns = False, True, 0
        self.end()
        try:
            while self.waiting.queues:
                owner, step = self.waiting.pop()
                self._left_seconds -= self._step_seconds
                if step():
                    self.waiting.add(owner, step)
                if self.waiting.queues and not self.has_time():
                    self._rest_turns = SHARES[self._name].rest_turns
                    self._rest_end = self._clock() + REST_SECONDS
                    break
        finally:
            self.is_open = self._is_running = False


@final
class Scheduler:
    """The lanes of one event loop. An idle scheduler has no timer."""

    def __init__(self, timers: Timers) -> None:
        self._timers: Final = timers
        self._ends_at = inf
        """The deadline of this turn. While it is finite, the next turn is scheduled."""
        self._lanes: Final = {name: Lane(name, timers.time, self._deadline) for name in SHARES}
        self._in_order: Final = list(self._lanes.values())
        self.consensus: Final = self._lanes["consensus"]
        """Input on outgoing connections such as Raft's streams, committed entries, and confirmed reads."""
        self.priority: Final = self._lanes["priority"]
        """Renewals, probes, diagnosis and the requests of other members (``net/priority_calls.py``)."""
        self.read_ahead: Final = self._lanes["read_ahead"]
        """The search for priority calls in input that has waited long."""
        self.logins: Final = self._lanes["logins"]
        """A priority call may need a login first, but a flood of logins must not delay the others."""
        self.requests: Final = self._lanes["requests"]
        """The first step of a request, and calls that continue or end."""
        self.events: Final = self._lanes["events"]
        """Responses to watchers, and the history for those that catch up."""
        self.input: Final = self._lanes["input"]
        """The rest of the bytes, if a client has sent many requests at once."""
        self.long: Final = self._lanes["long"]
        """Requests over many keys, large JSON, and hashes."""
        self.handshakes: Final = self._lanes["handshakes"]
        """TLS handshakes. Their share is large, because a new client can send nothing until its own ends."""
        self.maintenance: Final = self._lanes["maintenance"]
        """Compaction and defragmentation. Their share is large, because they must gain on the writes."""

    def _deadline(self) -> float:
        if self._ends_at == inf:
            self._ends_at = self._timers.time() + TURN_SECONDS
            self._timers.call_later(0, self._begin_turn)
        return self._ends_at

    def _begin_turn(self) -> None:
        self._ends_at = inf
        for lane in self._in_order:
            lane.is_open = False
        for lane in self._in_order:
            if lane.waiting.queues:
                self._deadline()  # first, because a step may raise
                lane.run_waiting()


def scheduler_of(loop: Timers) -> Scheduler:
    """Return the scheduler of an event loop. The loop holds it, so that both are freed together."""
    found: Scheduler | None = getattr(loop, "_kvorum_scheduler", None)
    if found is None:
        found = vars(loop)["_kvorum_scheduler"] = Scheduler(loop)
    return found
