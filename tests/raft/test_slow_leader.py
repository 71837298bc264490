"""Membership changes while the leader's disk is slower than those of its followers."""

from kvorum.raft.types import CONF_CHANGE_ADD_LEARNER_NODE, ConfChange
from tests.raft.cluster import Cluster


def run_without_the_leaders_disk(cluster):
    for _ in range(10):
        for number in (1, 2, 3):
            cluster.take(cluster[number])
            if number != 1:
                cluster.persist(cluster[number])
        while cluster.wire:
            cluster.deliver(cluster.wire.pop(0))


def test_the_leader_accepts_the_next_change_once_a_follower_has_applied_the_last():
    cluster = Cluster(3)
    cluster.campaign(1)
    for learner in (4, 5):
        cluster[2].raft.propose_conf_change(ConfChange(CONF_CHANGE_ADD_LEARNER_NODE, learner))
        run_without_the_leaders_disk(cluster)
        assert learner not in cluster[2].machine.conf_state.learners
        cluster.settle()
        assert learner in cluster[2].machine.conf_state.learners
        assert not cluster[1].raft.conf_change_under_way
