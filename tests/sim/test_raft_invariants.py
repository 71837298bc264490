"""The Raft checker accepts what a correct member does."""

import pytest

from kvorum.raft.types import Entry, HardState
from kvorum.sim.checkers.raft_invariants import SyncedLog
from kvorum.sim.platform.machine import WrittenBatch

pytestmark = pytest.mark.long


def test_an_entry_was_synced_although_a_new_leader_has_replaced_it() -> None:
    """A second acknowledgement of the entry may be sent after that."""
    log = SyncedLog()
    log.add(WrittenBatch(HardState(7, 0, 0), [Entry(7, index) for index in (1, 2, 3)], None))
    log.add(WrittenBatch(HardState(8, 0, 0), [Entry(8, 2)], None))
    assert (log.last, log.term) == (2, 8)
    assert log.reached == {7: 3, 8: 2}
