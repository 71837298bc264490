"""The checkers of the log accept what a correct member does, and no more."""

import pytest

from kvorum.cluster.conf_changes import MemberInfo, adding, promoting
from kvorum.raft.codec import encode_conf_change
from kvorum.raft.types import ENTRY_CONF_CHANGE, Entry, HardState
from kvorum.sim.checkers.raft_invariants import SyncedLog
from kvorum.sim.checkers.responses import Oracle
from kvorum.sim.platform.machine import WrittenBatch
from kvorum.sim.trace import ViolationError

pytestmark = pytest.mark.long


def test_an_entry_was_synced_although_a_new_leader_has_replaced_it() -> None:
    """A second acknowledgement of the entry may be sent after that."""
    log = SyncedLog()
    log.add(WrittenBatch(HardState(7, 0, 0), [Entry(7, index) for index in (1, 2, 3)], None))
    log.add(WrittenBatch(HardState(8, 0, 0), [Entry(8, 2)], None))
    assert (log.last, log.term) == (2, 8)
    assert log.reached == {7: 3, 8: 2}


@pytest.mark.parametrize(
    ("is_learner", "forced_id", "requests", "allowed"),
    [(True, 7, 0, 1), (True, 7, 1, 1), (True, 8, 0, 0), (False, 7, 0, 0)],
)
def test_only_a_forced_learner_is_promoted_without_a_request(
    is_learner, forced_id, requests, allowed
) -> None:
    oracle = Oracle()
    oracle.forced_id, oracle.promotions[7] = forced_id, requests

    def apply(change) -> None:
        oracle.applied(
            Entry(1, oracle.model.index + 1, ENTRY_CONF_CHANGE, encode_conf_change(change.encoded(0)))
        )

    apply(adding(MemberInfo(7, ("http://m7.sim:2380",), is_learner=is_learner)))
    for _ in range(allowed):
        apply(promoting(7))
    with pytest.raises(ViolationError, match="repeats a promotion"):
        apply(promoting(7))
