"""Members that are killed or paused, or whose disk stalls: what the cluster serves, and what it must not."""

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import grpc
import pytest

from kvorum.proto import rpc_pb2 as pb
from tests.features.locks.turns import Party, Pending, key_of
from tests.member.test_gofail import ask as ask_gofail
from tests.support import process
from tests.support.client import Client
from tests.support.clients.load import Load
from tests.support.cluster import Cluster
from tests.support.failover import first_acknowledged
from tests.support.fixtures.clusters import Form
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import NEVER_SECONDS, wait_until

pytestmark = pytest.mark.portable

SHORT: Final = 1.5
"""Timeout of calls that must not succeed."""


def no_majority(client: Client) -> None:
    """Check that a write is not acknowledged and that linearizable reads are not answered."""
    with pytest.raises(grpc.RpcError):
        client.put(b"tail", b"of a minority")
    with pytest.raises(grpc.RpcError):
        client.txn(compare=[pb.Compare(key=b"tail")])
    with pytest.raises(grpc.RpcError):
        client.range(b"tail")


def in_log(member: Member, text: bytes) -> bool:
    """Return whether a member's log on disk contains a text."""
    return any(text in segment.read_bytes() for segment in member.data_dir.glob("member/wal/*.wal"))


def test_writes_resume_after_a_leader_crash(trio: Cluster) -> None:
    """``tests/server/test_early_elections.py`` limits simulated time, and ``bench`` measures real time."""
    leader = trio.wait_leader()
    survivors = [trio.client(member) for member in trio.followers()]
    leader.kill()
    first_acknowledged(survivors, b"after", b"the crash")
    leader.start()
    trio.check_equal()


@pytest.mark.slow
def test_a_follower_keeps_requests_for_the_next_leader(form: Form) -> None:
    """Without pre-votes, it knows no other leader than the dead one until the election timeout."""
    trio = form(3, flags=["--pre-vote=false"])
    leader, (follower, other) = trio.wait_leader(), trio.followers()
    number = trio.id_of(other)
    known = len(follower.log_lines)
    leader.kill()
    wait_until(lambda: _lost_streams(follower.log_lines[known:]) == 4, "the follower has lost the leader")
    client = trio.client(follower)
    with ThreadPoolExecutor() as pool:
        updating = pool.submit(client.member_update, number, other.peer_url)
        client.put(b"k", b"for the next leader")  # a lost request would time out
        updating.result()
    leader.start()
    trio.check_equal()


def _lost_streams(lines: list[str]) -> int:
    return sum("lost TCP streaming connection" in line for line in lines)


@pytest.mark.slow
def test_no_request_waits_for_a_leader_that_has_handed_over(trio: Cluster) -> None:
    """Followers forward requests to the old leader for a moment, also while it stops."""
    failures = []
    ended = threading.Event()

    def put(number: int, member: Member) -> None:
        while not ended.is_set():
            try:
                trio.client(member).put(b"k%d" % number, b"v")
            except grpc.RpcError as error:  # also when the member stops
                failures.append(error.details().lower())

    with ThreadPoolExecutor(12) as pool:
        for number in range(12):
            pool.submit(put, number, trio.followers()[number % 2])
        try:
            for _ in range(6):
                trio.lead(trio.followers()[0])
            for _ in range(2):
                trio.wait_leader().restart()
        finally:
            ended.set()
    assert not [text for text in failures if "timed out" in text or "deadline" in text]


@pytest.mark.long
def test_a_killed_follower_returns_without_an_election(trio: Cluster) -> None:
    cluster = trio
    load = Load(cluster, seed=1)
    with load.running():
        load.wait_acknowledged(20)
        follower = cluster.followers()[0]
        term = cluster.statuses()[follower.name].raftTerm
        follower.kill()
        load.wait_acknowledged(50)
        follower.start()
        load.wait_acknowledged(50)
    load.check()
    assert {status.raftTerm for status in cluster.statuses().values()} == {term}, "no election was needed"


@pytest.mark.long
def test_a_minority_serves_no_writes_and_no_linearizable_reads(trio: Cluster) -> None:
    cluster = trio
    leader, others = cluster.wait_leader(), cluster.followers()
    cluster.client(leader).put(b"tail", b"of all")
    cluster.wait_level()
    for member in others:
        member.kill()  # no message of the leader waits for them in a socket
    with cluster.fresh_client(leader, SHORT) as client:
        no_majority(client)
        assert client.get(b"tail", serializable=True) == b"of all"
        assert in_log(leader, b"of a minority")
        wait_until(lambda: client.status().leader == 0, "it gives up leadership")
    leader.pause()
    for member in others:
        member.start(wait=False)
    for member in others:
        member.wait_ready()
    assert cluster.client(others[0]).get(b"tail") == b"of all"
    cluster.client(others[0]).put(b"other", b"of the majority")
    leader.resume()
    cluster.check_equal()
    assert cluster.client(leader).get(b"tail") == b"of all", "its tail was rolled back"
    assert cluster.client(leader).get(b"other") == b"of the majority"


@pytest.mark.long
def test_a_leader_that_was_paused_serves_no_stale_reads(trio: Cluster) -> None:
    cluster = trio
    leader, others = cluster.wait_leader(), cluster.followers()
    cluster.client(leader).put(b"k", b"old")
    leader.pause()
    first_acknowledged([cluster.client(member) for member in others], b"k", b"new")
    with cluster.fresh_client(leader, 10.0) as client:
        waiting = client.channel.unary_unary("/etcdserverpb.KV/Range").future(
            b"\x0a\x01k", timeout=10.0, wait_for_ready=True
        )
        leader.resume()
        try:
            assert b"new" in waiting.result()
        except grpc.RpcError:
            pass  # an error is not a stale read
    cluster.check_equal()
    assert cluster.client(leader).get(b"k") == b"new"
    with cluster.fresh_client(leader, 5.0) as client:
        assert client.put(b"k", b"newest").header.revision > 0


@pytest.mark.long
def test_a_paused_majority_stops_writes_and_loses_none(trio: Cluster) -> None:
    cluster = trio
    load = Load(cluster, seed=2)
    with load.running():
        load.wait_acknowledged(20)
        leader = cluster.wait_leader()
        for member in (leader, cluster.followers()[0]):
            member.pause()
        before = load.acknowledged()
        with cluster.fresh_client(cluster.live[0], SHORT) as client:
            no_majority(client)
        assert load.acknowledged() - before <= len(load.workers), "at most the writes in flight"
        for member in cluster.members:
            if member.paused:
                member.resume()
        load.wait_acknowledged(20)
    load.check()


@pytest.mark.long
def test_a_lock_call_that_ends_during_an_outage_leaves_no_key(trio: Cluster) -> None:
    """Its key is created only after the outage, and would keep the others from the lock."""
    leader, followers = trio.wait_leader(), trio.followers()
    party = Party(trio.client(leader))
    party.grant(0x901, 0x902)
    for follower in followers:
        follower.pause()
    calls = [party.lock(b"late", 0x901, seconds=0.3), party.campaign(b"late", 0x902, b"v", seconds=0.3)]
    assert {call.answer()[0] for call in calls} == {"DEADLINE_EXCEEDED"}
    for follower in followers:
        follower.resume()
    party.client.put(b"k", b"behind the keys of the calls")
    party.await_queue(b"late")
    party.revoke(0x901)
    party.revoke(0x902)


@pytest.mark.parametrize("service", ["lock", "campaign"])
@pytest.mark.long
def test_a_member_that_was_paused_takes_a_lock_from_no_client(trio: Cluster, service: str) -> None:
    """The client has called another member meanwhile. The paused one then ends the call that it still has."""
    leader, (paused, other) = trio.wait_leader(), trio.followers()
    name = service.encode()

    def call(client: Client, lease: int) -> Pending:
        party = Party(client)
        return party.lock(name, lease) if service == "lock" else party.campaign(name, lease, b"v")

    party = Party(trio.client(leader))
    party.grant(0x911, 0x912)
    assert call(party.client, 0x911).answer()[0] != "UNKNOWN"
    with trio.fresh_client(paused, 20.0) as left:
        first = call(left, 0x912)
        party.await_queue(name, 0x911, 0x912)
        assert not first.done
        paused.pause()
    again = call(trio.client(other), 0x912)
    party.client.put(b"k", b"the new call waits")
    party.unlock(key_of(name, 0x911))
    assert again.answer()[1] in (key_of(name, 0x912), name)
    paused.resume()
    trio.client(paused).put(b"k", b"behind the end of the old call")
    party.await_queue(name, 0x912)
    party.revoke(0x911)
    party.revoke(0x912)


@pytest.mark.slow
def test_a_leader_with_a_stalled_disk_steps_down(form: Form) -> None:
    """In etcd such a leader keeps its term and blocks the cluster (etcd issue 13527)."""
    port, kvorum = free_port(), process.kvorum()
    with_gofail = process.Program("kvorum", ("env", f"GOFAIL_HTTP=127.0.0.1:{port}", *kvorum.command))
    cluster = form([with_gofail, kvorum, kvorum])
    stalling, *others = cluster.members
    for seconds in (NEVER_SECONDS, 3):  # a disk that is dead, and one that recovers
        cluster.lead(stalling)
        assert ask_gofail(port, "PUT", "walBeforeSync", f'sleep("{seconds}s")')[0] == 204
        first_acknowledged([cluster.client(member) for member in others], b"during", b"the stall")
        wait_until(lambda: cluster.leader() in others, "another leader")
        assert cluster.client(stalling).status().raftTerm, "it answers probes meanwhile"
        assert ask_gofail(port, "DELETE", "walBeforeSync")[0] == 204
        if seconds == NEVER_SECONDS:
            stalling.kill()
            stalling.start()
        cluster.check_equal()


@pytest.mark.long
def test_all_members_are_restarted(trio: Cluster) -> None:
    cluster = trio
    lease = cluster.client(cluster.members[1]).grant(600).ID
    cluster.client(cluster.members[0]).put(b"k", b"v", lease=lease)
    revision = cluster.check_equal()
    ids = [cluster.id_of(member) for member in cluster.members]
    for member in cluster.members:
        member.stop()
    cluster.restart_all()
    cluster.wait_leader()
    assert [cluster.id_of(member) for member in cluster.members] == ids
    for member in cluster.members:
        assert cluster.client(member).get(b"k") == b"v"
        assert lease in cluster.client(member).leases()
    assert cluster.check_equal() == revision


@pytest.mark.long
def test_all_members_are_killed_at_once_under_load(form: Form) -> None:
    cluster = form(3, ["--snapshot-count=50"])
    load = Load(cluster, seed=11, workers=6)
    with load.running(pause_seconds=0.0):
        for _ in range(2):
            load.wait_acknowledged(50)
            cluster.kill_all()
            cluster.restart_all()
        load.wait_acknowledged(50)
    load.check()
