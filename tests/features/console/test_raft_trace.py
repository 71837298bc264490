"""The trace of Raft, on simulated members."""

import asyncio
from pathlib import Path

import pytest

from kvorum.errors import EtcdError
from kvorum.features.console.raft_trace import MAX_RARE_EVENTS, MAX_STREAMS, RaftTracer
from kvorum.proto.inspect_pb2 import RaftState, TraceRaftResponse
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.raft.types import MSG_VOTE, Message
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.sim.parts import silent_log
from kvorum.state import request_numbers
from tests.support.simulated import leader_of, propose, simulate

PUT = PutRequest(key=b"secret key", value=b"secret value")


class Reader:
    def __init__(self, tracer: RaftTracer, room: int = 1000) -> None:
        self.responses: list[TraceRaftResponse] = []
        self.end = ""
        self._room = room
        tracer.add(self)

    def write_nowait(self, message: bytes) -> bool:
        assert b"secret" not in message
        self.responses.append(TraceRaftResponse.FromString(message))
        return len(self.responses) <= self._room

    def close(self, code: int, message: str) -> None:
        self.end = message

    def states(self) -> list[RaftState]:
        return [event.state for one in self.responses for event in one.events if not event.sent]

    def sent(self) -> list[str]:
        return [message.type for one in self.responses for event in one.events for message in event.sent]


def tracer_of(member: SimulatedMember) -> RaftTracer:
    running = member.require()
    return RaftTracer(running.parts.raft, running.node.ready, running.process, silent_log())


def test_an_entry_is_appended_then_stored_then_applied(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        await asyncio.sleep(1)
        leader = await leader_of(cluster)
        reader = Reader(tracer_of(next(one for one in cluster.members if one is not leader)))
        await asyncio.sleep(1)
        await propose(leader, request_numbers.PUT, PUT)
        await asyncio.sleep(1)
        first = reader.states()[0]
        stages = [(one.last, one.stored, one.applied).count(first.last + 1) for one in reader.states()]
        assert list(dict.fromkeys(stages)) == [0, 1, 2, 3]
        assert (dict(first.terms), list(first.changes)) == ({1: 1, 4: first.term}, [1, 2, 3])
        assert not any(one.skipped for one in reader.responses)

    simulate(scenario, tmp_path)


@pytest.mark.long
def test_a_busy_member_samples_appends_but_not_an_election(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        successor = next(one for one in cluster.members if one is not leader)
        reader = Reader(tracer_of(successor))
        for _ in range(200):
            await propose(leader, request_numbers.PUT, PUT)
        leader.require().parts.raft.transfer_leadership(successor.id)
        leader.require().node.ready.schedule_round()
        await asyncio.sleep(1)
        assert reader.sent().count("MsgAppResp") < 100 < sum(one.skipped for one in reader.responses)
        assert reader.sent().count("MsgVote") == 2
        assert list(dict.fromkeys(one.role for one in reader.states())) == ["follower", "candidate", "leader"]
        assert (reader.states()[-1].applied, reader.end) == (
            successor.require().node.position.applied_index,
            "",
        )

    simulate(scenario, tmp_path)


def test_streams_and_events_are_bounded(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        tracer = tracer_of(cluster.members[0])
        slow = [Reader(tracer, room=2) for _ in range(MAX_STREAMS - 1)]
        reader = Reader(tracer)
        with pytest.raises(EtcdError, match="too many"):
            Reader(tracer)
        await asyncio.sleep(1)
        assert {(len(one.responses), one.end) for one in slow} == {
            (3, "the client reads the trace too slowly")
        }
        tracer.observe([Message(MSG_VOTE)] * (MAX_RARE_EVENTS + 5))
        await asyncio.sleep(1)
        assert sum(one.lost for one in reader.responses) == 5
        assert len(reader.sent()) == MAX_RARE_EVENTS

    simulate(scenario, tmp_path, members=1)


def test_a_fault_ends_only_the_streams_and_detaches_the_tracer(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        (member,) = cluster.members
        tracer = tracer_of(member)
        reader = Reader(tracer)
        tracer.observe([Message(MSG_VOTE, term=1 << 64)])
        await asyncio.sleep(1)
        assert reader.end == "the trace has failed"
        assert member.require().node.ready._observer is None
        again = Reader(tracer)
        await propose(member, request_numbers.PUT, PUT)
        await asyncio.sleep(1)
        assert again.states()[-1].applied == member.require().node.position.applied_index

    simulate(scenario, tmp_path, members=1)
