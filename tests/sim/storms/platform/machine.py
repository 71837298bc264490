"""A machine whose disk can stay full."""

from typing import final

from kvorum.sim.platform.machine import SimulatedMachine


@final
class StormMachine(SimulatedMachine):
    """The machine of a member in a storm."""

    stays_full = False
    """Whether the disk is full until an operator makes room. Other faults end with the process."""

    @property
    def has_fault(self) -> bool:
        """Whether the disk fails at the moment."""
        is_failing = self.disk.capacity_bytes == 0 or self.fail_next_sync or self.fail_next_commit
        return is_failing or self.loses_power

    def keep_full(self, is_full: bool) -> None:
        """Fill the disk for all later processes, or make room on it."""
        self.stays_full = is_full
        self.disk.capacity_bytes = 0 if is_full else 1 << 40

    def _clear_faults(self) -> None:
        super()._clear_faults()
        self.keep_full(self.stays_full)
