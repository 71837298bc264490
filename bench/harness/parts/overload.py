"""The slowest lease renewal at a leader that gets several times as many reads as it can answer.

h2load keeps 20,000 linearizable reads under way, each for the oldest of fifty keys. Meanwhile a client on a
connection of its own renews a lease four times a second. The first second, in which the load arrives at once,
counts as well.
"""

import time
from typing import Final

from tests.support import overload
from tests.support.clients.streams import KeepAliveCall

from bench.harness.load.h2load import LoadError, percentiles
from bench.harness.model import COST, Bench, Part, Row, Sample


def slowest_renewal(bench: Bench) -> Sample:
    """Measure the longest time for a renewal, in ms."""
    leader = bench.cluster.wait_leader()
    client = bench.cluster.client(leader)
    lease_id = client.grant(overload.TTL_SECONDS).ID
    with (
        KeepAliveCall(client) as stream,
        overload.repeating({"renewal": overload.renewer(stream, lease_id)}) as timed,
        overload.flooding(leader, overload.LOADS["reads"], bench.scratch),
    ):
        time.sleep(bench.sizes.turn_seconds)
    if timed.errors:
        raise LoadError(f"a renewal has failed: {timed.errors[0][1]!r}")
    client.revoke(lease_id)
    waits = [1000 * seconds for seconds in timed.seconds["renewal"]]
    return Sample(max(waits), *percentiles(waits), max(waits))


_TITLE: Final = "Maximum latency: a lease renewal, beside 20,000 reads in flight"
PART: Final = Part(
    "overload",
    "Three members",
    [Row("overload-renewal", _TITLE, COST, "ms", 0.5, slowest_renewal, ("h2load",))],
    (0, 0, 0),
    prepare=lambda bench: overload.write_keys(bench.client),
)
