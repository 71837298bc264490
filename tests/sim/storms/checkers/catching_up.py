"""Checks that a member which restarts under load catches up while the load continues.

In an idle cluster, one snapshot is always enough. Under load, the leader compacts its log during the
transfer, and a snapshot can replace the entry with which the member publishes itself. Busy members are
also slow to finish TLS handshakes.
"""

import asyncio
import random
from typing import Final

from kvorum.proto.rpc_pb2 import CompactionRequest, PutRequest
from kvorum.sim.trace import ViolationError
from tests.sim.storms.clients.kv import StormClient
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.member import StormMember

_CATCH_UP_SECONDS: Final = 60.0
_MOST_SNAPSHOTS: Final = 2
"""Snapshots that the member may need. The first one may be from the time when it was down."""
_MOST_MISSED_WRITES: Final = 120
_COMPACTION_SHARE: Final = 0.1
_HANDSHAKE_SECONDS: Final = (0.1, 3.0)
"""The second time is longer than a member waits for a TCP connection."""
_SHORTEST_PAUSE_SECONDS: Final = 0.03


async def check(cluster: StormCluster, dice: random.Random) -> None:
    """Kill a member of a repaired cluster, start it, and write until it has caught up.

    Does nothing if the others would be no majority. Raises ViolationError.
    """
    voters = [member for member in cluster.up if not member.require().node.cluster.is_learner]
    if len(voters) < 3:
        return
    member, other = dice.sample(voters, 2)
    client = StormClient(cluster, "load", dice, patience_seconds=1.0)
    cluster.trace.fault(f"{member.name} is killed")
    member.crash(power=False)
    for _ in range(dice.randrange(_MOST_MISSED_WRITES)):
        await _write(cluster, client, other, dice)
    cluster.tls.handshake_seconds = dice.choice(_HANDSHAKE_SECONDS)
    member.start()
    running, started, snapshots_before = member.require(), cluster.loop.now, cluster.snapshots
    while True:
        committed = other.require().node.position.committed_index
        await _write(cluster, client, other, dice)
        seconds, snapshots = cluster.loop.now - started, cluster.snapshots - snapshots_before
        if seconds > _CATCH_UP_SECONDS or snapshots > _MOST_SNAPSHOTS:
            raise ViolationError(
                "catch-up",
                f"{member.name} is behind entry {committed} after {seconds:.0f} s and {snapshots} snapshots:"
                f" {member.describe()}",
            )
        if running.published.is_set() and running.node.position.applied_index >= committed:
            cluster.trace.note(f"{member.name} has caught up under load, with {snapshots} snapshots")
            return


async def _write(
    cluster: StormCluster, client: StormClient, member: StormMember, dice: random.Random
) -> None:
    """Write once, and pause for as long as that took. No member could catch up with the fastest load."""
    began = cluster.loop.now
    if dice.random() < _COMPACTION_SHARE:
        await client.do("compact", CompactionRequest(revision=cluster.oracle.model.revision), member)
    else:
        await client.do("put", PutRequest(key=b"k00", value=b"load.%f" % began), member)
    await asyncio.sleep(max(cluster.loop.now - began, _SHORTEST_PAUSE_SECONDS))
