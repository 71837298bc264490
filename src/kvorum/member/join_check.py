"""Checks that a new member has applied the addition of every member that its cluster had at the join.

The log contains accepted and refused additions of learners alike. Each member decides again, by its own
``--max-learners``. So a new member can refuse a learner that the cluster accepted long ago, and then also its
promotion. As a leader, it would commit entries with too few voters.

A new member therefore writes the IDs of the members to a file. It compares them with its own members before
it serves clients. The file stays until they agree, so a restart does not skip the check.
"""

import os
import re
from pathlib import Path
from typing import Final

from kvorum.cluster.membership import Cluster
from kvorum.config import Config
from kvorum.logging import hex_id
from kvorum.member.bootstrap import BootstrapError, JoinedCluster
from kvorum.mvcc.install import sync_directory

_WHOLE_LINE: Final = re.compile(rb"^([0-9a-f]{1,16})\n", re.MULTILINE)
"""A crash can leave a part of the last line."""


def expect_members(config: Config, joined: JoinedCluster) -> None:
    """Record the members that the cluster has when this member joins it. Raises OSError."""
    with open(_path(config), "w", encoding="ascii") as file:
        file.writelines(f"{hex_id(member.id)}\n" for member in (joined.local, *joined.remotes))
        file.flush()
        if not config.unsafe_no_fsync:
            os.fsync(file.fileno())
            sync_directory(str(config.member_path))


def check_members(config: Config, cluster: Cluster) -> None:
    """Compare the recorded members with the applied ones. The member must have published itself.

    Raises:
        BootstrapError: this member has refused the addition of a member of its cluster.
    """
    path = _path(config)
    if not path.exists():
        return
    expected = {int(line, 16) for line in _WHOLE_LINE.findall(path.read_bytes())}
    missing = expected - cluster.applied.keys() - cluster.removed
    if missing and not config.force_new_cluster:
        raise BootstrapError(
            f"the cluster has accepted the member {hex_id(min(missing))}, but this member has refused its"
            f" addition in the log, probably because of --max-learners={config.max_learners}: remove this"
            " member, and add it again with an empty data directory and the highest limit that the cluster"
            " has had"
        )
    path.unlink()


def _path(config: Config) -> Path:
    return config.member_path / "expected-members"
