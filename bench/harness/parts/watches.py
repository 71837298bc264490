"""Rows about watches: delivery to many watchers of one prefix, and the cost of watchers without events.

A thousand watchers use eight connections with five streams each, as the watchers of several programs would.
The value of each put begins with the time when it was sent. Sampled messages show this time, and puts and
deliveries use the same clock. Every event is counted: none may be missing or duplicated.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise
from typing import Final

from bench.harness.load import messages
from bench.harness.load.generator import Connection
from bench.harness.load.h2load import LoadError, percentiles
from bench.harness.load.streams import Streams
from bench.harness.load.wire import Loop
from bench.harness.model import Bench, Sample
from bench.harness.parts import checked
from kvorum.proto import rpc_pb2 as pb

PREFIX: Final = b"bench/watched/"
"""The key of every event begins with it. No other data on the connection contains it."""
IDLE_PREFIX: Final = b"bench/idle/"
PUTS_PER_SECOND: Final = 50
PUTS_AHEAD: Final = 32
CONNECTIONS: Final = 8
STREAMS: Final = 5
SAMPLE_EVERY: Final = 61
"""One message in this many is decoded. The number is a prime, so that the samples include every watcher."""

_STAMP_DIGITS: Final = 20
_NANOSECONDS: Final = 1_000_000_000
_QUIET_SECONDS: Final = 0.05


def open_watches(bench: Bench, mark: bytes, bodies: Sequence[bytes]) -> list[Streams]:
    """Create watches, spread evenly over connections and streams. Returns when all are confirmed."""
    fleet = [Streams(*bench.address, messages.WATCH_PATH, mark=mark) for _ in range(CONNECTIONS)]
    slots = [(wire, wire.open()) for wire in fleet for _ in range(STREAMS)]
    for number, (wire, stream) in enumerate(slots):
        share = bodies[number :: len(slots)]
        if share:
            wire.send(stream, b"".join(share))
    try:
        _confirm(fleet, len(bodies))
    except LoadError:
        for wire in fleet:
            wire.close()
        raise
    return fleet


def _confirm(fleet: Sequence[Streams], watches: int) -> None:
    """Wait until all watches are confirmed, then reset the counters."""
    loop = Loop(fleet)
    while sum(wire.messages for wire in fleet) < watches:
        loop.progress()
    loop.release()  # another loop will drive the connections
    for wire in fleet:
        for _, _, message in wire.samples:
            response = pb.WatchResponse.FromString(message)
            if not response.created or response.canceled:
                raise LoadError(f"a watch was refused: {response}")
        wire.restart(SAMPLE_EVERY)


class Delivery:
    """Watchers of the prefix, a connection for puts, and the loop that drives them."""

    def __init__(self, bench: Bench) -> None:
        self.bench: Final = bench
        self.watchers: Final = bench.sizes.watchers
        create = messages.watch_prefix(PREFIX)
        self.fleet: Final = open_watches(bench, PREFIX, [create] * self.watchers)
        self.putter: Final = Connection(*bench.address, messages.PUT_PATH, in_flight=PUTS_AHEAD)
        self.loop: Final = Loop([*self.fleet, self.putter])
        self.before: Final = bench.revision()
        self.puts = 0

    @property
    def delivered(self) -> int:
        """The number of events so far."""
        return sum(wire.marks for wire in self.fleet)

    def put(self) -> None:
        """Put the next key, with the current time in its value."""
        stamp = b"%0*d" % (_STAMP_DIGITS, int(time.perf_counter() * _NANOSECONDS))
        key = PREFIX + b"%06d" % self.puts
        value = stamp + messages.VALUE[_STAMP_DIGITS:]
        self.putter.start(messages.framed(pb.PutRequest(key=key, value=value)))
        self.puts += 1

    def paced(self, puts: int) -> float:
        """Put at the fixed rate until all events are delivered. Returns the seconds it took."""
        started = time.perf_counter()
        while self.delivered < puts * self.watchers or self.putter.open:
            due = started + self.puts / PUTS_PER_SECOND
            left = due - time.perf_counter()
            if self.puts == puts:
                self.loop.progress()
            elif left > 0:
                self.loop.turn(left)
            else:
                self.put()
        return time.perf_counter() - started

    def saturated(self, puts: int) -> float:
        """Put as fast as events are delivered. Returns the seconds it took."""
        started = time.perf_counter()
        while (delivered := self.delivered) < puts * self.watchers or self.putter.open:
            while self.puts < min(puts, delivered // self.watchers + PUTS_AHEAD):
                self.put()
            self.loop.progress()
        return time.perf_counter() - started

    def check(self) -> None:
        """Raise LoadError unless each put made one revision and one event for each watcher."""
        while self.loop.turn(_QUIET_SECONDS):
            pass
        checked.check_revision(self.bench, self.before, self.puts)
        if self.delivered != self.puts * self.watchers:
            raise LoadError(f"{self.puts} puts for {self.watchers} watchers: {self.delivered} events came")

    def delays_ms(self) -> list[float]:
        """Return the delays of the sampled events. Raises LoadError if a sample is wrong."""
        delays = []
        key_at: dict[int, bytes] = {}
        for wire in self.fleet:
            for now, _, message in wire.samples:
                response = pb.WatchResponse.FromString(message)
                _check_response(response, self.before, self.before + self.puts)
                for event in response.events:
                    if key_at.setdefault(event.kv.mod_revision, event.kv.key) != event.kv.key:
                        raise LoadError(f"watchers disagree: {key_at[event.kv.mod_revision]!r} and {event}")
                    sent = int(event.kv.value[:_STAMP_DIGITS]) / _NANOSECONDS
                    delays.append((now - sent) * 1000)
        if len({*key_at.values()}) != len(key_at):
            raise LoadError("a put was seen at two revisions")
        return delays


def _check_response(response: pb.WatchResponse, before: int, last: int) -> None:
    """Raise LoadError unless the events are new keys in order, after ``before`` and up to ``last``."""
    revisions = [before, *(event.kv.mod_revision for event in response.events)]
    in_order = all(one < two for one, two in pairwise(revisions)) and revisions[-1] <= last
    new = all(
        event.kv.key.startswith(PREFIX)
        and event.kv.value[_STAMP_DIGITS:] == messages.VALUE[_STAMP_DIGITS:]
        and event.kv.version == 1
        for event in response.events
    )
    if not (response.events and in_order and new and revisions[-1] <= response.header.revision):
        raise LoadError(f"a response that cannot be: {response}")


@contextmanager
def _delivery(bench: Bench) -> Iterator[Delivery]:
    """Yield a delivery on a prefix without keys, and delete the keys afterwards."""
    delivery = Delivery(bench)
    with delivery.loop:
        yield delivery
    bench.client.delete(PREFIX, messages.after(PREFIX))


def paced(bench: Bench) -> Sample:
    """Return the delay from put to delivery at a rate that both servers keep up with."""
    with _delivery(bench) as delivery:
        busy = time.process_time()
        seconds = delivery.paced(bench.sizes.paced_puts)
        share = (time.process_time() - busy) / seconds
        delivery.check()
        p50, p99 = percentiles(delivery.delays_ms())
    return Sample(p50, p50, p99, generator_share=share)


def saturated(bench: Bench) -> Sample:
    """Return the events delivered per second, while puts stay a few ahead of the deliveries."""
    with _delivery(bench) as delivery:
        busy = time.process_time()
        seconds = delivery.saturated(bench.sizes.watched_puts)
        share = (time.process_time() - busy) / seconds
        delivery.check()
        p50, p99 = percentiles(delivery.delays_ms())
    return Sample(delivery.delivered / seconds, p50, p99, generator_share=share)


# --- idle watchers ------------------------------------------------------------------------------------------


def idle_rss(bench: Bench) -> Sample:
    """Return how much the member's memory grows with idle watchers."""
    return _idle(bench)[0]


def idle_puts(bench: Bench) -> Sample:
    """Return the rate of puts to a key without watchers, while there are idle watchers on other keys."""
    return _idle(bench)[1]


def _idle(bench: Bench) -> tuple[Sample, Sample]:
    """Measure both rows together when the first of them runs."""
    kept = bench.kept
    if "idle-rss" not in kept:
        before = bench.member.rss_bytes()
        keys = [IDLE_PREFIX + b"%0*d" % (messages.DIGITS, number) for number in range(bench.sizes.idle)]
        fleet = open_watches(bench, IDLE_PREFIX, [messages.watch(key) for key in keys])
        with Loop(fleet) as loop:
            kept["idle-rss"] = Sample((bench.member.rss_bytes() - before) / 2**20)
            kept["idle-puts"] = checked.put_many(bench)
            _check_idle(bench, loop, fleet, keys)
    return kept["idle-rss"], kept["idle-puts"]


def _check_idle(bench: Bench, loop: Loop, fleet: Sequence[Streams], keys: Sequence[bytes]) -> None:
    """Raise LoadError unless the watchers got no event so far, and still work."""
    seen = keys[:: len(keys) // 50 or 1]
    for expected in (0, len(seen)):
        if expected:
            for key in seen:
                bench.client.put(key, messages.VALUE)
        while sum(wire.marks for wire in fleet) < expected:
            loop.progress()
        while loop.turn(_QUIET_SECONDS):
            pass
        if (marks := sum(wire.marks for wire in fleet)) != expected:
            raise LoadError(f"{expected} events were expected, {marks} came")
