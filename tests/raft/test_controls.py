"""What a member can ask of its Raft node, apart from Readies and Writes."""

import pytest

from kvorum.raft import codec
from kvorum.raft.log import LogLostError
from kvorum.raft.types import CONF_CHANGE_ADD_LEARNER_NODE, MSG_APP, NONE, ConfChange, Entry, Message
from tests.raft.cluster import Cluster


def led(**options):
    cluster = Cluster(3, **options)
    cluster.campaign(1)
    return cluster


@pytest.mark.parametrize("pre_vote", [False, True])
def test_only_a_follower_with_pre_votes_forgets_its_leader(pre_vote):
    cluster = led(pre_vote=pre_vote)
    assert [cluster[member].raft.forget_leader() for member in (1, 2, 2)] == [False, pre_vote, False]
    assert [cluster[member].raft.lead for member in (1, 2)] == [1, NONE if pre_vote else 1]


@pytest.mark.parametrize(("lacking", "leader"), [(0, 3), (1, NONE)])
def test_a_member_that_distrusts_its_disk_votes_only_for_a_complete_log(lacking, leader):
    cluster = led(pre_vote=False, check_quorum=False)
    cluster.crash(1)
    node, term = cluster[2].raft, cluster[2].raft.term
    node.distrust_disk(term + 1, (term, node.last_index + lacking))
    assert (node.term, node.lead) == (term + 1, NONE)
    cluster.campaign(3)
    assert cluster.leader() == leader


def test_a_membership_change_is_under_way_until_the_leader_applies_it():
    cluster = led()
    node = cluster[1].raft
    assert not node.conf_change_under_way
    node.propose_conf_change(ConfChange(CONF_CHANGE_ADD_LEARNER_NODE, 4))
    assert node.conf_change_under_way
    cluster.settle()
    assert not node.conf_change_under_way


def test_uncommitted_entries_are_listed_apart_from_committed_ones():
    node = led()[1].raft
    node.propose([b"a", b"b"])
    assert [entry.index for entry in node.unapplied_entries()] == [5, 6]
    for index in range(7):
        assert [entry.index for entry in node.entries_after(index)] == [*range(index + 1, 7)]
        assert [entry.index for entry in node.committed_after(index)] == [*range(index + 1, 5)]
        assert [entry.index for entry in node.committed_after(index, 2)] == [*range(index + 1, 3)]


def test_the_status_has_the_fields_of_etcd():
    raft = led()[1].raft
    status = raft.status()
    assert (status.first_index, status.last_index, raft.core.log.stable) == (1, 4, 4)
    assert status.fields() == {
        "id": "1",
        "term": 2,
        "vote": "1",
        "commit": 4,
        "lead": "1",
        "raftState": "StateLeader",
        "applied": 4,
        "progress": {member: {"match": 4, "next": 5, "state": "StateReplicate"} for member in "123"},
        "leadtransferee": "0",
    }


def test_an_entry_after_the_end_of_the_log_cannot_be_committed():
    log = led()[2].raft.core.log
    with pytest.raises(LogLostError, match="entry 5 is committed, but the log ends at 4"):
        log.commit_to(5)


def test_the_addresses_of_a_message_are_read_without_its_entries():
    data = codec.encode_message(Message(MSG_APP, to=7, from_=9, entries=(Entry(1, 1),)))
    assert codec.decode_addresses(data) == (7, 9)
    with pytest.raises(codec.CodecError):
        codec.decode_addresses(data[:-1])


def test_a_slice_ends_with_the_log():
    assert [entry.index for entry in led()[1].raft.core.log.slice_up_to_size(3, 9, 1000)] == [3, 4]
