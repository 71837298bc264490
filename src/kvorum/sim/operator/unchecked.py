"""Replacements for the checkers that assume one history. They only count, for the verdict."""

from typing import TYPE_CHECKING, final

from kvorum.sim.checkers.raft_invariants import RaftChecker
from kvorum.sim.checkers.self_repair import RepairChecker

if TYPE_CHECKING:
    from kvorum.raft.types import Message
    from kvorum.sim.member import SimulatedMember


def _ignore(*_arguments: object, **_options: object) -> None:
    return None


@final
class UncheckedRaft(RaftChecker):
    """Accepts terms and indexes that are used twice."""

    started = durable = syncs_database = installed = configured = _ignore

    def check(self, member: "SimulatedMember") -> None:
        """Count a step, and note a new leader."""
        self.steps += 1
        raft = None if member.running is None else member.running.parts.raft
        if raft is not None and raft.is_leader and raft.term not in self.leaders:
            self.leaders[raft.term] = member.id
            self._trace.note(f"{member.name} leads term {raft.term}")

    def sent(self, _member: "SimulatedMember", _message: "Message") -> None:
        """Count a message."""
        self.messages += 1

    def apply(self, *_arguments: object, **_options: object) -> bool:
        """Keep an entry from the model."""
        return False


@final
class UncheckedRepairs(RepairChecker):
    """Accepts each founding and each forced start."""

    opens = started = _ignore

    def is_harmed(self, _member: "SimulatedMember") -> bool:
        """Return True, so that any member may refuse to start. It must still serve in the end."""
        return True
