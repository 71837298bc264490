"""Replacements for the checkers that assume one history. Most of them only count."""

from typing import TYPE_CHECKING, final

from kvorum.sim.trace import ViolationError
from tests.sim.storms.checkers.lost_data import StormRaftChecker
from tests.sim.storms.checkers.self_repair import RepairChecker

if TYPE_CHECKING:
    from kvorum.raft.types import Message
    from kvorum.sim.member import SimulatedMember
    from tests.sim.storms.member import StormMember


def _ignore(*_arguments: object, **_options: object) -> None:
    return None


@final
class UncheckedRaft(StormRaftChecker):
    """Accepts terms and indexes that are used twice."""

    started = durable = syncs_database = installed = configured = _ignore

    def check(self, member: SimulatedMember) -> None:
        """Count a step, and note a new leader."""
        self.steps += 1
        raft = None if member.running is None else member.running.parts.raft
        if raft is not None and raft.is_leader and raft.term not in self.leaders:
            self.leaders[raft.term] = member.id
            self._trace.note(f"{member.name} leads term {raft.term}")

    def sent(self, _member: SimulatedMember, _message: Message) -> None:
        """Count a message."""
        self.messages += 1

    def apply(self, *_arguments: object, **_options: object) -> bool:
        """Keep an entry from the model."""
        return False


@final
class UncheckedRepairs(RepairChecker):
    """Accepts each founding and each forced start. Checks only which files a member starts on."""

    started = _ignore
    _has_forced = False

    def opens(self, member: StormMember, *, is_forced: bool, **_options: object) -> None:
        """Check that a member opens its own files, and forces them if it has the flag."""
        self._has_forced |= is_forced
        if member.volume.hidden is not None:
            raise ViolationError("older-files", f"{member.name} restarts on the volume that hides its files")
        # After the first forced start of a run, files may rightly make a member ignore the flag.
        if member.self_repair is not None and member.self_repair.has_force_flag and not self._has_forced:
            raise ViolationError("force-ignored", f"{member.name} neither obeys nor refuses a forced start")

    def is_harmed(self, _member: StormMember) -> bool:
        """Return True, so that any member may refuse to start. It must still serve in the end."""
        return True
