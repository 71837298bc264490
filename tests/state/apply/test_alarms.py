"""The alarms of a member."""

import sys

from kvorum.state.apply.alarms import Alarms
from tests.support.tables import MemoryTable


def test_disarmed_alarms_keep_no_memory() -> None:
    """A client can choose any number as the type, and the limit counts only raised alarms."""
    alarms = Alarms(MemoryTable())
    before = sys.getallocatedblocks()
    for kind in range(3, 10_000):
        alarms.activate(1, kind)
        assert alarms.deactivate(1, kind)
    assert sys.getallocatedblocks() < before + 5000
