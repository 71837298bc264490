"""The replay check: a fresh store that applies every committed entry must end with the members' contents.

Members that join a cluster, or that start with a long log, get their contents in this way.
"""

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from kvorum.raft.types import Entry
from kvorum.server.checks.replay import Replica, digest
from kvorum.sim.parts import silent_log
from kvorum.sim.trace import ViolationError
from kvorum.storage.mvcc.store import Store
from tests.sim.storms.member import StormMember

if TYPE_CHECKING:
    from tests.sim.storms.cluster import StormCluster

CHECKER: Final = "replay"


def check(cluster: StormCluster, members: Sequence[StormMember], directory: str) -> None:
    """Apply the whole log to a fresh store, and compare it with the store of each member.

    Raises:
        ViolationError: an entry cannot be applied, or a table of a member differs.
    """
    applied = cluster.raft_checker.applied
    entries = [Entry(term, index, kind, data) for index, (term, kind, data) in sorted(applied.items())]
    store = Store.open(os.path.join(directory, "replay"), clock=lambda: 0.0)
    try:
        max_learners = cluster.members[0].config.max_learners
        replica = Replica(store, silent_log(), cluster_id=cluster.id, max_learners=max_learners)
        replica.apply(entries)
        replica.check_invariants()
        store.compactions.finish()
        expected = digest(store)
    except (AssertionError, ArithmeticError, LookupError, TypeError, ValueError) as error:
        raise ViolationError(CHECKER, f"the log does not apply to a fresh store: {error!r}") from error
    finally:
        store.backend.abandon()
    for member in members:
        found = digest(member.require().node.store)
        differing = sorted(name for name in expected.keys() | found if expected.get(name) != found.get(name))
        if differing:
            raise ViolationError(
                CHECKER, f"{member.name} and a replay of the log differ in {', '.join(differing)}"
            )
