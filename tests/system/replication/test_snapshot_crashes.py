"""Members that are killed while they install a received snapshot, and must recover."""

import signal
from typing import Final

import pytest

from tests.support.clients.workload import everything, many, same_everywhere
from tests.support.fixtures.clusters import Form
from tests.support.process import kvorum
from tests.system.replication.test_catching_up import left_over

pytestmark = pytest.mark.slow

STEPS: Final = (
    "snap_before_wal_marker",
    "wal_after_fsync",
    "install_between_renames",
)
"""The steps that need a complete member; ``tests/server/snapshots/test_transfer.py`` covers the others.

Only after a crash at the first step does the leader send another snapshot.
"""
FLAGS: Final = ("--snapshot-count=100", "--snapshot-catchup-entries=20")


def test_a_kill_at_each_step_of_a_snapshot_installation(form: Form) -> None:
    cluster = form([kvorum()] * 3, FLAGS)
    member = cluster.followers()[0]
    for seed, step in enumerate(STEPS, 71):
        cluster.wait_leader().restart()  # a leader keeps its log for half a minute after sending a snapshot
        if cluster.wait_leader() is member:
            cluster.lead(next(other for other in cluster.members if other is not member))
        member.kill()
        many(cluster.wait_leader(), 250)
        everything(cluster, seed, rounds=5)
        member.start(failpoints=f"{step}=kill", wait=False)
        assert member.wait_exit() == -signal.SIGKILL, step
        member.start()
        same_everywhere(cluster)
        assert left_over(member) == [], step
