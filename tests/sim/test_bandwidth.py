"""A follower catches up over a slow link in about the time, and with about the bytes, that its gap needs.

The follower misses 4 MB because of a crash, a power cut or a partition, and catches up at 3 Mbit/s. The
leader must stay in office and send at most 1.2 times the missing bytes. The follower gets 2 seconds to
connect, plus 1.2 times what the link needs for these bytes, or 1.5 times with 2% loss.
"""

import asyncio
import random

import pytest

from kvorum.proto.rpc_pb2 import PutRequest
from tests.sim.storms.clients.kv import StormClient
from tests.sim.storms.profile import StormProfile
from tests.sim.storms.run import run
from tests.support.simulated import leader_of, simulate

pytestmark = pytest.mark.long

BYTES_PER_SECOND = 375_000
VALUE_BYTES = 100_000
MISSING_BYTES = 4_000_000
IDEAL_SECONDS = MISSING_BYTES / BYTES_PER_SECOND


async def miss_writes(cluster, leader, follower, absence):
    """Write while a follower is away, for longer than its connections last. Then bring it back."""
    dice = random.Random(1)
    client = StormClient(cluster, "writer", dice)
    if absence == "partition":
        for other in cluster.members:
            cluster.network.cuts |= {(follower.id, other.id), (other.id, follower.id)}
        await asyncio.sleep(10)
    else:
        follower.crash(power=absence == "power_cut")
    for number in range(MISSING_BYTES // VALUE_BYTES):
        await client.do("put", PutRequest(key=b"k%d" % number, value=dice.randbytes(VALUE_BYTES)), leader)
    await asyncio.sleep(10)
    cluster.network.cuts.clear()
    if follower.running is None:
        follower.start()


@pytest.mark.parametrize(
    ("absence", "streams", "loss"),
    [
        ("kill", True, 0.0),
        ("kill", True, 0.02),
        ("kill", False, 0.0),
        ("power_cut", True, 0.0),
        ("partition", True, 0.0),
    ],
)
def test_a_follower_gets_its_missing_entries_once(tmp_path, absence, streams, loss):
    async def scenario(cluster):
        await asyncio.sleep(2)
        leader, network = await leader_of(cluster), cluster.network
        follower = next(member for member in cluster.members if member is not leader)
        raft = leader.require().parts.raft
        term = raft.term
        await miss_writes(cluster, leader, follower, absence)
        network.bytes_per_second, network.loss = BYTES_PER_SECOND, loss
        network.sent_bytes.clear()
        began, committed = cluster.loop.now, raft.commit
        longest_seconds = (1.5 if loss else 1.2) * IDEAL_SECONDS + 2  # with the time to connect
        while follower.require().node.position.applied_index < committed:
            assert cluster.loop.now - began < longest_seconds, network.sent_bytes[leader.id, follower.id]
            await asyncio.sleep(0.1)
        assert cluster.loop.now - began >= IDEAL_SECONDS
        await asyncio.sleep(5)  # repeated entries may still be on their way
        assert MISSING_BYTES <= network.sent_bytes[leader.id, follower.id] <= 1.2 * MISSING_BYTES
        assert (cluster.leader(), raft.term) == (leader, term)

    simulate(scenario, tmp_path, streams=streams)


@pytest.mark.parametrize("streams", [False, True])
def test_a_storm_on_slow_links(streams):
    profile = StormProfile(
        link_bytes_per_second=50_000,
        streams=streams,
        seconds=10.0,
        leases=0,
        faults=("kill", "isolate"),
        snapshot_count=15,
        catchup_entries=1,
        patience_seconds=0.5,
    )
    verdict = run(2, profile)
    assert not verdict.checker, verdict.what
    assert verdict.snapshots
