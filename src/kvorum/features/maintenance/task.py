"""What all tasks share: the loop of checks, the log lines and the counters."""

from abc import ABC, abstractmethod
from typing import ClassVar, Final

from kvorum.base import limits
from kvorum.errors import EtcdError
from kvorum.features.maintenance.limits import MAINTENANCE_LAG_SHARE
from kvorum.runtime.timers import next_period
from kvorum.server.maintenance.notes import PeerNotes
from kvorum.server.node import Node
from kvorum.state.apply.alarms import NONE
from kvorum.telemetry.logging import Logger


class MaintenanceTask(ABC):
    action: ClassVar[str]
    """The name in metrics and log lines. With hyphens, it is the kind of problem while the action fails."""

    def __init__(self, node: Node, peers: PeerNotes, log: Logger) -> None:
        self._node: Final = node
        self._position: Final = node.position
        self._id: Final = node.position.member_id
        self._peers: Final = peers
        self._log: Final = log
        self._kind: Final = self.action.replace("_", "-")
        self.done_total = self.failed_total = 0
        self._steady_checks = 0
        self._obstacles: Final[set[str]] = set()
        """The obstacles that were logged since the last action."""

    async def run(self) -> None:
        """Check once in each election timeout, until the task is cancelled."""
        while True:
            await next_period(self._node.options.election_seconds, self._node.timers)
            try:
                await self._check()
            except EtcdError as error:
                self._failed(error.message)
            except Exception as error:  # otherwise the loop would end for good, unnoticed
                self._log.error("routine care: unexpected error", action=self.action, error=error)
                self._failed(repr(error))
            if not self._is_needed():
                self._node.problems.clear(self._kind)

    @abstractmethod
    def _is_needed(self) -> bool:
        """Return whether the reason for the action still holds. If not, an earlier failure is over."""

    @abstractmethod
    async def _check(self) -> None:
        """Act if that is due. Raises EtcdError if the action fails."""

    def _is_steady(self, holds: bool, factor: int = 1) -> bool:
        """Count a check. Returns whether the condition has held for ``factor`` times the usual checks."""
        self._steady_checks = self._steady_checks + 1 if holds else 0
        return self._steady_checks > limits.MAINTENANCE_STEADY_CHECKS * factor

    async def _is_caught_up(self) -> bool:
        """Return whether this member gets the leader's commit index and applies it in good time."""
        node = self._node
        if not self._position.leader:
            return False
        began = node.timers.time()
        try:
            await node.reader.linearizable_read()
        except EtcdError:
            return False
        return node.timers.time() - began < node.options.election_seconds * MAINTENANCE_LAG_SHARE

    def _has_alarm(self, member_id: int, kind: int = NONE) -> bool:
        return any(alarm.memberID == member_id for alarm in self._node.alarms.of(kind))

    def _done(self, message: str, reason: str, **fields: object) -> None:
        self.done_total += 1
        self._steady_checks = 0
        self._obstacles.clear()
        self._node.problems.clear(self._kind)
        self._log.info(f"routine care: {message}", {"action": self.action, "reason": reason}, **fields)

    def _failed(self, error: str) -> None:
        self.failed_total += 1
        self._steady_checks = 0
        self._log.warn("routine care: an action failed", action=self.action, error=error)
        self._node.problems.report(self._kind, error)

    def _held_back(self, reason: str, **fields: object) -> None:
        """Log once why a due action does not happen."""
        if reason not in self._obstacles:
            self._obstacles.add(reason)
            self._log.warn(
                "routine care: an action waits", {"action": self.action, "reason": reason}, **fields
            )
