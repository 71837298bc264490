"""Rows about leases: renewals, and puts while many leases expire together."""

import time
from collections.abc import Sequence
from itertools import repeat
from typing import Final

from bench.harness.load import generator, messages
from bench.harness.load.generator import Connection
from bench.harness.load.h2load import LoadError, percentiles
from bench.harness.load.streams import Streams
from bench.harness.load.wire import Loop
from bench.harness.model import Bench, Sample
from bench.harness.parts import watches
from kvorum.proto import rpc_pb2 as pb

PREFIX: Final = b"bench/leased/"
CONNECTIONS: Final = 16
IN_FLIGHT: Final = 64
"""Renewals in flight on the one stream of each connection."""
PUTS_PER_SECOND: Final = 500

_FIRST_RENEWED: Final = 1_000_001
_FIRST_EXPIRING: Final = 2_000_001
_LONG_TTL_SECONDS: Final = 3600
_SHORT_TTL_SECONDS: Final = 4
_GONE_SECONDS: Final = 60.0


def _grant(bench: Bench, leases: Sequence[int], ttl_seconds: int) -> None:
    bodies = (messages.grant(lease, ttl_seconds) for lease in leases)
    generator.run(bench.member.endpoint, messages.GRANT_PATH, bodies, connections=8, in_flight=64)
    missing = {*leases} - {*bench.client.leases()}
    if missing:
        raise LoadError(f"{len(missing)} of {len(leases)} leases were not granted")


class Renewals:
    """A stream that renews its leases repeatedly, with a fixed number of renewals in flight.

    Responses come in the order of the requests. The number of a response therefore gives its lease and the
    time of the request.
    """

    def __init__(self, bench: Bench, leases: Sequence[int], total: int) -> None:
        self.wire: Final = Streams(*bench.address, messages.KEEPALIVE_PATH)
        self.wire.restart(watches.SAMPLE_EVERY)
        self.stream: Final = self.wire.open()
        self.leases: Final = leases
        self.bodies: Final = [messages.keepalive(lease) for lease in leases]
        self.total: Final = total
        self.asked: Final[list[float]] = []

    @property
    def done(self) -> bool:
        """Whether all renewals were answered."""
        return self.wire.messages >= self.total

    def refill(self) -> None:
        """Send renewals until enough are in flight."""
        asked = len(self.asked)
        more = min(IN_FLIGHT - asked + self.wire.messages, self.total - asked)
        if more > 0:
            bodies = [self.bodies[number % len(self.bodies)] for number in range(asked, asked + more)]
            self.asked.extend(repeat(time.perf_counter(), more))
            self.wire.send(self.stream, b"".join(bodies))

    def latencies_ms(self) -> list[float]:
        """Return the latencies of the samples. Raises LoadError if one renewed the wrong lease."""
        if self.wire.messages != self.total:
            raise LoadError(f"{self.total} renewals were asked for, {self.wire.messages} were answered")
        latencies = []
        for now, number, message in self.wire.samples:
            response = pb.LeaseKeepAliveResponse.FromString(message)
            expected = self.leases[number % len(self.leases)], _LONG_TTL_SECONDS
            if expected != (response.ID, response.TTL):
                raise LoadError(f"{expected} was to be renewed: {response}")
            latencies.append((now - self.asked[number]) * 1000)
        return latencies


def renewed(bench: Bench) -> Sample:
    """Return the renewals per second."""
    leases = range(_FIRST_RENEWED, _FIRST_RENEWED + bench.sizes.leases)
    _grant(bench, leases, _LONG_TTL_SECONDS)
    total = bench.sizes.keepalives // CONNECTIONS
    streams = [Renewals(bench, leases[number::CONNECTIONS], total) for number in range(CONNECTIONS)]
    with Loop([stream.wire for stream in streams]) as loop:
        busy, started = time.process_time(), time.perf_counter()
        while not all(stream.done for stream in streams):
            for stream in streams:
                stream.refill()
            loop.progress()
        seconds = time.perf_counter() - started
        share = (time.process_time() - busy) / seconds
    p50, p99 = percentiles([latency for stream in streams for latency in stream.latencies_ms()])
    return Sample(total * CONNECTIONS / seconds, p50, p99, generator_share=share)


def expiring(bench: Bench) -> Sample:
    """Return the p99 of puts at a fixed rate, from the expiry of the leases until the last one is gone.

    Each lease deletes a key when it expires, and a watcher counts these events.
    """
    leases = range(_FIRST_EXPIRING, _FIRST_EXPIRING + bench.sizes.expiring)
    due = time.perf_counter() + _SHORT_TTL_SECONDS
    _grant(bench, leases, _SHORT_TTL_SECONDS)
    bodies = (messages.leased_put(PREFIX + b"%d" % lease, lease) for lease in leases)
    generator.run(bench.member.endpoint, messages.PUT_PATH, bodies, connections=8, in_flight=64)
    fleet = watches.open_watches(bench, PREFIX, [messages.watch_prefix(PREFIX)])
    putter = Connection(*bench.address, messages.PUT_PATH, in_flight=1, timed=True)
    with Loop([*fleet, putter]) as loop:
        _wait(loop, fleet, due)
        busy = time.process_time()
        _put_until_gone(loop, fleet, putter, due, len(leases))
        share = (time.process_time() - busy) / (time.perf_counter() - due)
    left = bench.client.range(PREFIX, messages.after(PREFIX), count_only=True).count
    if left or {*leases} & {*bench.client.leases()}:
        raise LoadError(f"leases have expired, {left} of their keys are still there")
    latencies = [seconds * 1000 for seconds in putter.latencies]
    p50, p99 = percentiles(latencies)
    return Sample(p99, p50, p99, worst_ms=max(latencies), generator_share=share)


def _wait(loop: Loop, fleet: Sequence[Streams], due: float) -> None:
    """Wait until the leases are due. The last turn ends later than that, so its events are not too early."""
    left = due - time.perf_counter()
    if left <= 0:
        raise LoadError(f"granting took more than the {_SHORT_TTL_SECONDS} s that the leases have")
    while left > 0:
        if any(wire.marks for wire in fleet):
            raise LoadError("a lease expired before it was due")
        loop.turn(left)
        left = due - time.perf_counter()


def _put_until_gone(
    loop: Loop, fleet: Sequence[Streams], putter: Connection, due: float, leases: int
) -> None:
    body, puts = messages.put(0), 0
    while (is_expiring := sum(wire.marks for wire in fleet) < leases) or putter.open:
        now = time.perf_counter()
        if now - due > _GONE_SECONDS:
            raise LoadError(f"leases that were due {_GONE_SECONDS:g} s ago have not expired")
        if not is_expiring:  # with further puts, a slow member would always have one open
            loop.turn(1.0)
        elif now >= due + puts / PUTS_PER_SECOND:
            putter.start(body)
            puts += 1
        else:
            loop.turn(due + puts / PUTS_PER_SECOND - now)
