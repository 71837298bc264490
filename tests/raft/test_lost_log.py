"""Heartbeats that commit entries missing in the log: either the message is wrong, or the log is lost."""

from dataclasses import replace

import pytest

from kvorum.base import limits
from kvorum.raft.core import LEADER
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import (
    CONF_CHANGE_REMOVE_NODE,
    MSG_APP,
    MSG_HEARTBEAT,
    MSG_PRE_VOTE,
    MSG_PRE_VOTE_RESP,
    MSG_SNAP,
    MSG_TIMEOUT_NOW,
    MSG_VOTE,
    MSG_VOTE_RESP,
    ConfChange,
    HardState,
    Message,
    Snapshot,
    SnapshotMetadata,
)
from kvorum.storage.wal.memdisk import MemoryDisk
from tests.raft.cluster import Cluster, Disk, Machine
from tests.server.test_ready import Follower


def lose_log(cluster: Cluster, number: int, kept: int) -> list[str]:
    """Restart a member with only the first entries of its log. Returns the errors that it reports."""
    member, errors = cluster[number], list[str]()
    member.crash()
    disk = member.disk
    member.disk, member.machine = Disk(), Machine()
    member.disk.entries = disk.entries[:kept]
    member.disk.hard_state = HardState(disk.entries[kept - 1].term, 0, 0)
    member.config = replace(member.config, error=errors.append)
    member.node = RawNode(
        member.config,
        hard_state=member.disk.hard_state,
        entries=member.disk.entries,
        conf_state=cluster[1].machine.conf_state,
    )
    return errors


@pytest.mark.parametrize("ahead", [0, 1, 5])
def test_a_wrong_heartbeat_is_ignored(ahead: int) -> None:
    """The members continue with their leader."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.propose(1, b"before")
    for number in (1, 2, 3):
        term = cluster[number].raft.term + ahead
        cluster[number].raft.step(Message(MSG_HEARTBEAT, to=number, from_=9, term=term, commit=99))
    cluster.settle()
    cluster.tick(40)
    cluster.propose(cluster.leader(), b"after")
    assert cluster.agreed() == [b"before", b"after"]


def test_a_member_with_a_lost_log_does_not_vote() -> None:
    """Members 1 and 2 committed the entry. Member 2 then lost it, and member 3 never had it."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.propose(1, b"acknowledged")
    errors = lose_log(cluster, 2, kept=4)
    cluster.tick(2)
    cluster.tick(2)
    assert len(errors) == 1
    assert "truncated, or lost" in errors[0]

    cluster.crash(1)
    cluster.heal()
    cluster[2].raft.step(Message(MSG_TIMEOUT_NOW, to=2, from_=1, term=cluster[2].raft.term))
    cluster.tick(200)
    assert cluster.leader() == 0
    for ask in (MSG_VOTE, MSG_PRE_VOTE):
        term = cluster[2].raft.term + 1
        cluster[2].raft.step(Message(ask, to=2, from_=3, term=term, index=4, log_term=2))
        cluster[2].take()
        (answer,) = cluster[2].persist()
        assert answer.type in (MSG_VOTE_RESP, MSG_PRE_VOTE_RESP)
        assert answer.reject

    cluster.restart(1)
    cluster.tick(60)
    assert cluster.leader() == 1, "only it has the entry"
    cluster.propose(1, b"later")
    assert cluster.agreed() == [b"acknowledged", b"later"]


def test_a_member_that_has_lost_its_term_too_survives_a_pre_vote() -> None:
    """It ignores the heartbeats, so it has no term for its rejection."""
    member = Follower(MemoryDisk())
    member.raft.step(Message(MSG_HEARTBEAT, to=1, from_=2, term=2, commit=9))
    member.raft.step(Message(MSG_PRE_VOTE, to=1, from_=3, term=3, index=4, log_term=2))
    member.run()
    assert not member.sent


@pytest.mark.parametrize("kind", [MSG_APP, MSG_SNAP])
@pytest.mark.parametrize("is_loss_known", [False, True])
def test_a_late_message_does_not_repair_a_lost_log(kind: int, is_loss_known: bool) -> None:
    """The message is older than the lost entry, so the log has all that the message calls committed."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.propose(1, b"acknowledged")
    errors, term = lose_log(cluster, 2, kept=4), cluster[1].raft.term
    old = Snapshot(metadata=SnapshotMetadata(cluster[1].machine.conf_state, 4, term))
    late = Message(kind, to=2, from_=1, term=term, index=4, log_term=term, commit=4, snapshot=old)
    cluster.tick(2 if is_loss_known else 0)
    cluster[2].raft.step(late)
    cluster.tick(0 if is_loss_known else 2)
    assert len(errors) == 1
    assert "truncated, or lost" in errors[0]

    cluster.crash(1)
    cluster.heal()
    cluster.tick(200)
    assert cluster.leader() == 0, "only member 1 has the entry"
    cluster.restart(1)
    cluster.tick(60)
    assert cluster.agreed() == [b"acknowledged"]


def test_a_member_that_learns_of_the_loss_during_its_election_does_not_win() -> None:
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.propose(1, b"acknowledged")
    lose_log(cluster, 2, kept=4)
    raft, term = cluster[2].raft, cluster[1].raft.term
    cluster.crash(1)
    cluster.crash(3)
    cluster.restart(3)
    cluster.heal()
    raft.campaign()
    raft.step(Message(MSG_HEARTBEAT, to=2, from_=1, term=term, commit=5))
    cluster.tick(200)
    assert cluster.leader() == 0, "only member 1 has the entry"


def test_a_new_leader_repairs_a_lost_log() -> None:
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.propose(1, b"acknowledged")
    errors = lose_log(cluster, 2, kept=4)
    cluster.tick(2)
    assert errors
    cluster[1].raft.transfer_leadership(3)
    cluster.settle()
    cluster.tick(3)
    assert cluster.leader() == 3
    cluster.propose(3, b"later")
    assert cluster.agreed() == [b"acknowledged", b"later"]
    cluster[3].raft.transfer_leadership(2)
    cluster.settle()
    assert cluster[2].raft.status().role == LEADER


@pytest.mark.parametrize("kind", [MSG_HEARTBEAT, MSG_APP, MSG_VOTE])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_messages_with_implausible_terms_are_ignored(kind: int, is_restarted: bool) -> None:
    """A term near the maximum would leave none for further elections."""
    cluster = Cluster(3)
    cluster.campaign(1)
    for number in (1, 2, 3) if is_restarted else ():
        cluster.crash(number)
        cluster[number].restart()
    for number in (1, 2, 3):
        term = limits.MAX_PLAUSIBLE_TERM // 2 - 1
        context = b"CampaignTransfer" if kind == MSG_VOTE else b""
        cluster[number].raft.step(
            Message(kind, to=number, from_=9, term=term, index=99, log_term=term, context=context)
        )
    cluster.settle()
    cluster.tick(60)
    cluster.propose(cluster.leader(), b"after")
    assert cluster.agreed() == [b"after"]


def test_a_snapshot_repairs_a_lost_log() -> None:
    """The member must vote even if no entry follows the snapshot. Otherwise the other two elect no leader."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.propose(1, b"acknowledged")
    errors = lose_log(cluster, 2, kept=4)
    cluster.tick(2)
    assert errors
    cluster.isolate(2)
    cluster[1].raft.transfer_leadership(3)
    cluster.settle()
    cluster.tick(3)
    cluster[3].snapshot()
    cluster.heal()
    cluster.tick(9)
    assert cluster.leader() == 3
    assert cluster[2].disk.snapshot.metadata.index == cluster[3].machine.index
    cluster.crash(3)
    cluster.tick(200)
    assert cluster.leader() in (1, 2)


def test_a_part_of_the_lost_entries_does_not_repair_the_log() -> None:
    """At first, a new leader may not know what is committed, so its commit index proves nothing."""
    cluster = Cluster(3, max_size_per_message=1)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.propose(1, b"a", b"b", b"acknowledged")
    errors = lose_log(cluster, 2, kept=4)
    cluster.tick(2)
    assert errors

    leader, parts = cluster[1], list[Message]()
    leader.disk.hard_state = HardState(leader.raft.term, 1, 4)
    cluster.crash(1)
    leader.machine.fall_back(4)

    def is_lost(message: Message) -> bool:
        if message.type == MSG_APP and message.index == 4:
            parts.append(message)
        return message.type == MSG_APP and (message.to == 3 or len(parts) > 1 or 4 < message.index < 7)

    cluster.heal()
    cluster.lost = is_lost
    cluster.restart(1)
    cluster.tick(60)
    assert cluster[2].raft.status().last_index == 5
    cluster.crash(1)
    cluster.heal()
    cluster.tick(200)
    assert cluster.leader() == 0, "only member 1 has the entry"
    cluster.restart(1)
    cluster.tick(60)
    assert cluster[2].machine.data == cluster[3].machine.data == [b"a", b"b", b"acknowledged"]


@pytest.mark.parametrize("size", [2, 3])
def test_a_member_with_a_lost_log_votes_for_the_leader_that_has_it(size: int) -> None:
    """Without that vote, the members that are up would never have a leader again."""
    cluster = Cluster(size)
    cluster.campaign(1)
    cluster.propose(1, b"acknowledged")
    if size == 3:
        cluster.crash(3)
    errors = lose_log(cluster, 2, kept=size + 1)
    cluster.tick(2)
    assert errors
    cluster.tick(100)
    assert cluster.leader() == 1
    cluster.propose(1, b"later")
    assert cluster.agreed() == [b"acknowledged", b"later"]


@pytest.mark.parametrize("removed", [False, True])
def test_a_member_with_a_lost_log_votes_for_another_that_has_it(removed: bool) -> None:
    """The leader is gone for good. The other two are a majority, and one of them has all entries."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.propose(1, b"acknowledged")
    errors = lose_log(cluster, 2, kept=4)
    cluster.tick(2)
    assert errors
    if removed:
        cluster[1].raft.propose_conf_change(ConfChange(CONF_CHANGE_REMOVE_NODE, 1))
        cluster.settle()
    cluster.crash(1)
    cluster.tick(100)
    assert cluster.leader() == 3
    cluster.propose(3, b"later")
    assert cluster.agreed() == [b"acknowledged", b"later"]


def test_the_leader_does_not_repeat_an_append_without_end() -> None:
    """A member with a lost log refuses what follows the entries that it has acknowledged."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.propose(1, b"acknowledged")
    lose_log(cluster, 2, kept=4)
    for _ in range(3):
        cluster.propose(1, b"later")
    assert cluster[1].machine.data == cluster[3].machine.data
