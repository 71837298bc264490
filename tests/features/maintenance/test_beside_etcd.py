"""Automatic maintenance with real processes, beside a member of etcd without these flags."""

from urllib.request import urlopen

import pytest

from kvorum import errors
from tests.support import process
from tests.support.client import refused_with
from tests.support.cluster import LOOSE
from tests.support.fixtures.clusters import Form

pytestmark = pytest.mark.long

FLAGS = (*LOOSE, "--heartbeat-interval=30", "--election-timeout=300")
CARE = ("--auto-defrag", "--auto-promote-learners", "--leader-priority=5", "--quota-backend-bytes=2000000")


def test_a_member_cares_for_itself_and_the_cluster_beside_etcd(form: Form) -> None:
    cluster = form([process.etcd37()], FLAGS)
    member = cluster.join(process.kvorum(), CARE)
    client = cluster.client(member)
    assert "priority 5 is above the leader's 0" in member.wait_log("routine care: took the leadership")

    learner = cluster.join(process.etcd37(), learner=True)
    with refused_with(errors.ERR_NO_SPACE):
        for _ in range(100):
            client.put(b"k", bytes(100_000))
    client.compact(client.status().header.revision, physical=True)
    for action in ("promoted a learner", "disarmed the NOSPACE alarm", "defragmented"):
        member.wait_log(f"routine care: {action}")

    client.put(b"k", b"fits again")
    assert client.status().dbSize < 1_000_000
    cluster.check_equal()
    assert not cluster.client(learner).status().isLearner
    with urlopen(f"{member.url}/metrics") as answer:
        metrics = answer.read().decode()
    for action in ("take_leadership", "promote_learner", "disarm_nospace", "defragment"):
        assert f'kvorum_care_actions_total{{action="{action}"}} 1\n' in metrics
