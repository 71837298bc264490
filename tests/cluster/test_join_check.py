"""A new member does not campaign while it lacks a member of its cluster."""

from dataclasses import replace
from pathlib import Path

import pytest

from kvorum.cluster.conf_changes import adding, promoting
from kvorum.cluster.membership import Cluster
from kvorum.member.start.catch_up_check import CatchUpCheck, CatchUpCheckError, expect_members
from kvorum.raft.codec import encode_conf_change
from kvorum.raft.config import RaftConfig
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ENTRY_CONF_CHANGE, ConfState, Entry, HardState
from tests.cluster.kit import CLUSTER_ID, LOCAL, member
from tests.config.test_config import read
from tests.support.tables import MemoryTables

OTHER = LOCAL + 1


@pytest.mark.parametrize(
    ("learners", "applied", "may_campaign"), [(0, 0, True), (0, 1, False), (1, 0, False)]
)
def test_an_addition_counts_unless_it_is_refused(
    tmp_path: Path, learners: int, applied: int, may_campaign: bool
) -> None:
    """Otherwise, a cluster would get no leader if this member had the longest log.

    ``learners`` were added before. With one of them, this member is going to refuse the next.
    """
    config = read(f"--data-dir={tmp_path}")
    config.member_path.mkdir()
    expect_members(config, [member(OTHER)])
    cluster = Cluster(CLUSTER_ID, LOCAL, MemoryTables())
    cluster.add(member(LOCAL))
    added = (*range(OTHER + 1, OTHER + 1 + learners), OTHER)
    changes = [*(adding(replace(member(one), is_learner=True)) for one in added), promoting(OTHER)]
    entries = [
        Entry(1, index, ENTRY_CONF_CHANGE, encode_conf_change(change.encoded(0)))
        for index, change in enumerate(changes, 1)
    ]
    raft = RawNode(
        RaftConfig(id=LOCAL, random=lambda bound: 0),
        hard_state=HardState(1, 0, applied),
        entries=entries,
        applied=applied,
        conf_state=ConfState((LOCAL,)),
    )
    check = CatchUpCheck(config, cluster, raft)
    assert check.has_all_members() == may_campaign
    with pytest.raises(CatchUpCheckError):
        check.finish()
    cluster.remove(OTHER)
    check.finish()
    assert not list(config.member_path.iterdir())


def test_the_expected_members_outlast_a_flipped_bit_and_a_change_of_release(tmp_path):
    config = read(f"--data-dir={tmp_path}")
    config.member_path.mkdir()
    expect_members(config, [member(OTHER)])
    (path,) = config.member_path.iterdir()
    whole, old_form = path.read_bytes(), b"%x\n" % OTHER
    assert old_form in whole.splitlines(keepends=True)
    cluster = Cluster(CLUSTER_ID, LOCAL, MemoryTables())
    cluster.add(member(LOCAL))
    raft = RawNode(RaftConfig(id=LOCAL, random=lambda bound: 0), conf_state=ConfState((LOCAL,)))
    flipped = (whole[:at] + bytes([byte ^ 1]) + whole[at + 1 :] for at, byte in enumerate(whole))
    for content in (old_form, *flipped):
        path.write_bytes(content)
        with pytest.raises(CatchUpCheckError, match=f"the member {OTHER:x},"):
            CatchUpCheck(config, cluster, raft).finish()
