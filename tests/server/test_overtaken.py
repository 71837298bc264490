"""A leader's snapshot arrives while a member still applies entries that the snapshot contains."""

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.cluster.conf_changes import Change, adding, removing
from kvorum.proto.rpc_pb2 import CompactionRequest, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from kvorum.raft.codec import encode_message
from kvorum.raft.types import MSG_APP, MSG_SNAP, Message
from kvorum.sim.checkers.raft_invariants import raft_of
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.sim.peers import MessagePeers, is_direct
from kvorum.state import request_numbers
from tests.support.simulated import leader_of, propose, simulate

KEYS = 10_000
"""More keys than one loop turn deletes."""


async def change_members(member: SimulatedMember, change: Change) -> None:
    applied: asyncio.Future[object] = asyncio.get_running_loop().create_future()
    member.require().node.reconfigure.propose(change, applied.set_result)
    assert await applied is None


async def install_snapshot(leader: SimulatedMember, follower: SimulatedMember) -> None:
    """Give the leader's snapshot to a follower that is cut off."""
    leading, following = leader.require(), follower.require()
    term = leading.parts.raft.term
    message = Message(MSG_SNAP, to=follower.id, from_=leader.id, term=term)
    sent = await leading.process.result_of(
        lambda: leading.peers.peering.open_snapshot(follower.id, is_direct(message))
    )
    database = [piece async for piece in sent.pieces()]
    sent.close()
    message.snapshot = sent.snapshot
    peers = following.peers
    assert isinstance(peers, MessagePeers)
    assert await following.process.result_of(
        lambda: peers.receive_snapshot(encode_message(message), database)
    )
    await asyncio.sleep(1.0)
    assert following.node.position.applied_index == sent.snapshot.metadata.index


@pytest.mark.long
def test_membership_changes_after_a_long_entry(tmp_path: Path) -> None:
    """The snapshot's configuration contains them; applying them again would undo later changes."""

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        follower = next(member for member in cluster.members if member is not leader)
        for first in range(0, KEYS, 100):
            puts = [RequestOp(request_put=PutRequest(key=b"%06d" % key)) for key in range(first, first + 100)]
            await propose(leader, request_numbers.TXN, TxnRequest(success=puts))
        await asyncio.sleep(1.0)
        leading, following = leader.require(), follower.require()
        before = following.node.position.applied_index
        assert before == leading.node.position.applied_index
        cluster.network.cuts |= {(leader.id, follower.id), (follower.id, leader.id)}
        _, learner = cluster.new_member(is_learner=True)
        await propose(leader, request_numbers.PUT, PutRequest(key=b"last"))
        await propose(leader, request_numbers.DELETE_RANGE, DeleteRangeRequest(key=b"\0", range_end=b"\0"))
        await change_members(leader, adding(learner))
        await change_members(leader, removing(learner.id))
        log = raft_of(leading).log
        append = Message(
            MSG_APP,
            to=follower.id,
            from_=leader.id,
            term=leading.parts.raft.term,
            index=before,
            log_term=log.term(before),
            entries=log.slice(before + 1, before + 4),
            commit=before + 3,
        )
        written = asyncio.Event()
        following.node.key_observers.observe_key(b"last", lambda _key, _kv: written.set())
        following.driver.receive(append)
        await written.wait()
        assert following.node.store.paused
        await install_snapshot(leader, follower)
        configurations = [member.require().parts.raft.status().conf_state for member in (leader, follower)]
        assert configurations[0] == configurations[1]

    simulate(scenario, tmp_path)


def test_a_compaction_that_the_leader_had_not_finished(tmp_path: Path) -> None:
    """The follower finishes it, even if no entry follows the snapshot."""

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        follower = next(member for member in cluster.members if member is not leader)
        cluster.network.cuts |= {(leader.id, follower.id), (follower.id, leader.id)}
        for _ in range(3):
            await propose(leader, request_numbers.PUT, PutRequest(key=b"often"))
        store = leader.require().node.store
        with closing(store.hash_kv_job(0)):  # a running hash delays the compaction
            await propose(leader, request_numbers.COMPACTION, CompactionRequest(revision=store.revision))
            await install_snapshot(leader, follower)
        assert follower.require().node.store.compactions.finished_revision == store.revision

    simulate(scenario, tmp_path)
