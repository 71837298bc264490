"""Elections: which members can win, and when (Raft §5.2, §5.4; thesis §4.2.3, §6.2, §9.6)."""

import pytest

from kvorum.raft.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, ProposalDropped
from kvorum.raft.types import (
    MSG_APP,
    MSG_APP_RESP,
    MSG_HEARTBEAT,
    MSG_PRE_VOTE,
    MSG_PRE_VOTE_RESP,
    MSG_VOTE,
    MSG_VOTE_RESP,
    NONE,
    Message,
)
from tests.raft.cluster import Cluster


def role(cluster: Cluster, member: int) -> int:
    return cluster[member].raft.status().role


def test_election_timeout_starts_an_election() -> None:
    """§5.2: a follower without a leader for its whole timeout starts an election; timeouts are randomized."""
    cluster = Cluster(3)
    assert len({m.raft._raft.randomized_election_timeout for m in cluster.members.values()}) > 1
    cluster.tick(20)
    assert cluster.leader() != NONE
    assert all(m.raft.lead == cluster.leader() for m in cluster.members.values())


def test_election_timeouts_are_uniformly_distributed() -> None:
    """§5.2, §9.3: election timeouts are uniform in [T, 2T)."""
    drawn = set()
    for seed in range(100):
        drawn |= {m.raft._raft.randomized_election_timeout for m in Cluster(3, seed=seed).members.values()}
    assert drawn == set(range(10, 20))


def test_leader_fails_and_returns() -> None:
    """§5.2: the others elect a new leader. When the old one returns, it follows and adopts the new log."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.propose(1, b"before")
    cluster.crash(1)
    cluster.tick(40)
    lead = cluster.leader()
    assert lead in (2, 3)
    cluster.propose(lead, b"meanwhile")
    cluster.restart(1)
    cluster.tick(3)
    assert role(cluster, 1) == FOLLOWER
    assert cluster[1].raft.lead == lead
    assert cluster.agreed() == [b"before", b"meanwhile"]


def test_follower_fails_and_returns() -> None:
    """§5.5: the majority continues, and updates the follower when it returns."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.crash(3)
    cluster.propose(1, b"a", b"b")
    assert cluster[1].machine.data == [b"a", b"b"]
    cluster.restart(3)
    cluster.tick(3)
    assert cluster.leader() == 1
    assert cluster.agreed() == [b"a", b"b"]


def test_one_of_two_candidates_wins() -> None:
    """§5.2: both campaign in the same term. The third member votes once, and the loser follows the winner."""
    cluster = Cluster(3, pre_vote=False)
    cluster[1].raft.campaign()
    cluster[2].raft.campaign()
    cluster.settle()
    assert [role(cluster, m) for m in (1, 2, 3)].count(LEADER) == 1
    lead = cluster.leader()
    assert {m.raft.lead for m in cluster.members.values()} == {lead}
    assert {m.raft.term for m in cluster.members.values()} == {2}


def test_split_vote() -> None:
    """§5.2: each of two candidates gets two of four votes. That term has no leader, but a later one has."""
    cluster = Cluster(4, pre_vote=False)
    cluster.isolate(1, 3)
    for candidate in (1, 2):
        cluster[candidate].raft.campaign()
    cluster.settle()
    assert role(cluster, 1) == role(cluster, 2) == CANDIDATE
    cluster.heal()
    cluster.tick(40)
    assert cluster.leader() != NONE
    assert cluster[1].raft.term > 2


def test_vote_is_given_once_per_term() -> None:
    """§5.2, Figure 2: the first request gets the vote; a repeated request gets the same answer."""
    cluster = Cluster(3, pre_vote=False, check_quorum=False)
    voter = cluster[3]
    for candidate, granted in ((1, True), (2, False), (1, True)):
        voter.raft.step(Message(MSG_VOTE, to=3, from_=candidate, term=5, index=9, log_term=4))
        cluster[3].take()
        (answer,) = voter.persist()
        assert (answer.type, answer.term, answer.reject) == (MSG_VOTE_RESP, 5, not granted)
    assert voter.disk.hard_state.vote == 1


def test_vote_survives_a_restart() -> None:
    """Figure 2, persistent state: if a member forgot its vote, one term could have two leaders."""
    cluster = Cluster(3, pre_vote=False, check_quorum=False)
    cluster[3].raft.step(Message(MSG_VOTE, to=3, from_=1, term=5, index=9, log_term=4))
    cluster[3].take()
    cluster[3].persist()
    cluster.crash(3)
    cluster[3].restart()
    cluster[3].raft.step(Message(MSG_VOTE, to=3, from_=2, term=5, index=9, log_term=4))
    cluster[3].take()
    (answer,) = cluster[3].persist()
    assert answer.reject


def test_a_vote_is_only_sent_once_it_is_durable() -> None:
    """Figure 2: a vote that was not written was not granted."""
    cluster = Cluster(3, pre_vote=False, check_quorum=False)
    cluster[3].raft.step(Message(MSG_VOTE, to=3, from_=1, term=5, index=9, log_term=4))
    assert cluster[3].take() == []
    assert cluster[3].write is not None
    assert cluster[3].write.must_sync
    assert [m.type for m in cluster[3].persist()] == [MSG_VOTE_RESP]


@pytest.mark.parametrize("pre_vote", [True, False])
def test_candidate_requests_votes_only_once_its_own_is_durable(pre_vote: bool) -> None:
    """Figure 2: a candidate without a durable term could campaign in the same term with a different log."""
    cluster = Cluster(3, pre_vote=pre_vote)
    cluster[1].raft.campaign()
    if pre_vote:
        cluster.send(cluster[1].take() + cluster[1].persist())
        while cluster.wire:
            cluster.deliver(cluster.wire.pop(0))
        for other in (2, 3):
            cluster.send(cluster[other].take() + cluster[other].persist())
        while cluster.wire:
            cluster.deliver(cluster.wire.pop(0))
    assert role(cluster, 1) == CANDIDATE
    assert cluster[1].take() == []
    assert cluster[1].raft._raft.votes == {}
    asked = cluster[1].persist()
    assert [m.type for m in asked] == [MSG_VOTE, MSG_VOTE]
    assert cluster[1].raft._raft.votes == {1: True}
    assert cluster[1].disk.hard_state.vote == 1


@pytest.mark.parametrize(
    ("last", "granted"),
    [
        # (term, index) of the candidate's last entry; the voter's last entry is (3, 4)
        ((3, 4), True),
        ((3, 5), True),
        ((4, 1), True),
        ((3, 3), False),
        ((2, 9), False),
    ],
)
def test_only_up_to_date_candidates_get_votes(last: tuple[int, int], granted: bool) -> None:
    """§5.4.1: the log with the later last term is more up to date; with equal terms, the longer log."""
    cluster = Cluster(1, pre_vote=False)
    cluster.campaign(1)
    cluster.crash(1)
    cluster.restart(1)
    cluster.campaign(1)
    cluster.propose(1, b"x")
    assert cluster[1].log()[-1] == (3, 4)
    term, index = last
    cluster[1].raft._raft.check_quorum()
    cluster[1].raft.step_down()
    cluster[1].raft.step(Message(MSG_VOTE, to=1, from_=2, term=9, log_term=term, index=index))
    cluster[1].take()
    assert [m.reject for m in cluster[1].persist()] == [not granted]


def test_pre_vote_keeps_a_partitioned_member_from_disrupting_the_cluster() -> None:
    """Thesis §9.6: while isolated, its pre-votes fail and its term stays the same. Afterwards it follows."""
    cluster = Cluster(3, pre_vote=True, check_quorum=False)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.tick(100)
    assert role(cluster, 3) == PRE_CANDIDATE
    assert cluster[3].raft.term == 2
    cluster.propose(1, b"x")
    cluster.heal()
    cluster.tick(20)
    assert cluster.leader() == 1
    assert {m.raft.term for m in cluster.members.values()} == {2}
    assert cluster.agreed() == [b"x"]


def test_pre_vote_is_granted_in_the_requested_term() -> None:
    """etcd: the candidate ignores answers with terms older than its own; the voter's state stays the same."""
    cluster = Cluster(3)
    cluster[2].raft.step(Message(MSG_PRE_VOTE, to=2, from_=3, term=5, index=9, log_term=4))
    cluster[2].take()
    (answer,) = cluster[2].persist()
    assert (answer.type, answer.term, answer.reject) == (MSG_PRE_VOTE_RESP, 5, False)
    status = cluster[2].raft.status()
    assert (status.term, status.vote) == (1, NONE)


def test_granting_a_vote_restarts_the_election_timeout() -> None:
    """§5.2, Rules for Followers: the timeout starts with a heartbeat or a granted vote."""
    cluster = Cluster(3, check_quorum=False)
    voter = cluster[2].raft
    voter.step(Message(MSG_VOTE, to=2, from_=1, term=2, index=9, log_term=1))
    for from_, granted in ((3, False), (1, True)):
        for _ in range(5):
            voter.tick()
        voter.step(Message(MSG_VOTE, to=2, from_=from_, term=2, index=9, log_term=1))
        assert (voter._raft.election_elapsed == 0) == granted


def test_without_pre_vote_a_partitioned_member_disrupts_the_cluster() -> None:
    """The opposite of the test above, which shows that the test above can fail."""
    cluster = Cluster(3, pre_vote=False, check_quorum=False)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.tick(100)
    term = cluster[3].raft.term
    assert term > 4
    cluster.heal()
    cluster.tick(20)
    assert cluster.leader() != NONE
    assert cluster[cluster.leader()].raft.term >= term


def test_votes_are_refused_while_the_leader_is_active() -> None:
    """Thesis §4.2.3: a member with an active leader ignores vote requests for one election timeout."""
    cluster = Cluster(3, pre_vote=False, check_quorum=True)
    cluster.campaign(1)
    cluster[2].raft.step(Message(MSG_VOTE, to=2, from_=3, term=9, index=99, log_term=9))
    assert cluster[2].raft.term == 2
    assert not cluster[2].has_work()
    for _ in range(10):
        cluster[2].raft._raft.election_elapsed += 1
    cluster[2].raft.step(Message(MSG_VOTE, to=2, from_=3, term=9, index=99, log_term=9))
    assert cluster[2].raft.term == 9


def test_check_quorum_makes_a_leader_without_followers_step_down() -> None:
    """Thesis §6.2: a leader without a majority for one election timeout steps down, in the same term."""
    cluster = Cluster(3, check_quorum=True)
    cluster.campaign(1)
    cluster.isolate(1)
    cluster.tick(20, only=[1])
    assert role(cluster, 1) in (FOLLOWER, PRE_CANDIDATE)
    with pytest.raises(ProposalDropped):
        cluster.propose(1, b"x")


def test_check_quorum_keeps_a_leader_with_a_majority() -> None:
    cluster = Cluster(3, check_quorum=True)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.tick(100, only=[1, 2])
    assert cluster.leader() == 1


def test_single_voter_never_loses_its_quorum() -> None:
    cluster = Cluster(1, check_quorum=True)
    cluster.campaign(1)
    cluster.tick(100)
    assert cluster.leader() == 1


def test_isolated_member_with_a_higher_term_rejoins() -> None:
    """etcd: with check-quorum, its vote requests are ignored, so it answers the leader's messages instead."""
    cluster = Cluster(3, pre_vote=False, check_quorum=True)
    cluster.campaign(1)
    cluster.isolate(3)
    cluster.tick(60)
    high = cluster[3].raft.term
    assert high > 2
    cluster.heal()
    cluster.tick(60)
    assert cluster.leader() != NONE
    assert {m.raft.lead for m in cluster.members.values()} == {cluster.leader()}
    assert cluster[1].raft.term > high


@pytest.mark.parametrize("kind", [MSG_APP, MSG_HEARTBEAT])
def test_leader_of_an_old_term_gets_an_answer(kind: int) -> None:
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster[2].raft.step(Message(kind, to=2, from_=3, term=1))
    cluster[2].take()
    (answer,) = cluster[2].persist()
    assert (answer.type, answer.to, answer.term) == (MSG_APP_RESP, 3, 2)


def test_pre_vote_of_an_old_term_gets_a_rejection() -> None:
    """etcd: without an answer, a candidate with a higher term and a shorter log could wait forever."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster[2].raft.step(Message(MSG_PRE_VOTE, to=2, from_=3, term=1, index=9, log_term=9))
    cluster[2].take()
    (answer,) = cluster[2].persist()
    assert (answer.reject, answer.term) == (True, 2)


def test_member_with_an_old_term_rejoins() -> None:
    """§5.1: messages of old terms are ignored; a member that missed some terms adopts the newest."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.isolate(1)
    cluster.tick(40, only=[2, 3])
    lead = cluster.leader()
    cluster.propose(lead, b"new")
    cluster[2].raft.step(Message(MSG_APP, to=2, from_=1, term=2, index=4, log_term=2, commit=99))
    cluster.heal()
    cluster.tick(3)
    assert cluster[1].raft.term == cluster[lead].raft.term
    assert cluster[1].raft.lead == lead
    assert cluster.agreed() == [b"new"]


def test_candidate_follows_the_winner() -> None:
    """§5.2: a candidate that receives a message from the leader of its own term follows it."""
    cluster = Cluster(3, pre_vote=False)
    cluster[1].raft.campaign()
    cluster.take(cluster[1])
    cluster.persist(cluster[1])
    cluster[1].raft.step(Message(MSG_HEARTBEAT, to=1, from_=3, term=2))
    assert role(cluster, 1) == FOLLOWER
    assert cluster[1].raft.lead == 3


def test_removed_members_and_learners_do_not_campaign() -> None:
    cluster = Cluster(3)
    stranger = cluster.join(9)
    stranger.raft.campaign()
    for _ in range(100):
        stranger.raft.tick()
    assert stranger.raft.status().role == FOLLOWER
    assert stranger.raft.term == 0


def test_lost_term_is_restored_from_the_log() -> None:
    """A torn write may lose the term's record but not the entries, so the last entry's term counts."""
    cluster = Cluster(3)
    cluster.campaign(1)
    member = cluster[2]
    cluster.crash(2)
    member.disk.hard_state = type(member.disk.hard_state)(1, 3, 3)
    member.restart()
    assert member.raft.term == 2
    assert member.raft.status().vote == NONE
