"""One seed with an operator, from start to verdict, and the command that runs such seeds."""

import random
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Final, final
from unittest.mock import patch

from kvorum.sim.cli import SimulatorCommand
from kvorum.sim.run import Verdict
from kvorum.sim.trace import ViolationError
from kvorum.storage.own_directory import check_not_replaced
from kvorum.storage.wal.memdisk import MemoryDisk
from tests.sim.operator import comparison
from tests.sim.operator.bugs import OPERATOR_BUGS
from tests.sim.operator.cluster import OperatorCluster
from tests.sim.operator.profile import OperatorProfile, draw_operator, draw_paired
from tests.sim.operator.rounds import Rounds
from tests.sim.storms.run import StormRun


@contextmanager
def _guarded_disks() -> Iterator[None]:
    """Let the simulated disks refuse changes in a replaced directory, as ``OsDisk`` does."""

    def guarded(method: Callable[..., object]) -> Callable[..., object]:
        def call(disk: MemoryDisk, path: str, *others: str, **modes: bool) -> object:
            if method.__name__ != "open" or any(modes.values()):
                check_not_replaced(path)
            return method(disk, path, *others, **modes)

        return call

    with ExitStack() as stack:
        for name in ("open", "rename", "unlink", "sync_dir"):
            stack.enter_context(patch.object(MemoryDisk, name, guarded(getattr(MemoryDisk, name))))
        yield


@final
class OperatorRun(StormRun):
    """A run whose phases are the operator's rounds."""

    cluster_type = OperatorCluster

    def __init__(self, seed: int, profile: OperatorProfile, echo: Callable[[str], None] | None) -> None:
        super().__init__(seed, profile, echo)
        assert isinstance(self.cluster, OperatorCluster)
        self._cluster: Final = self.cluster
        self._echo: Final = echo
        self._outcome: Final = comparison.ServiceRecord()
        """What the clients have seen in one half of a paired run."""

    def verdict(self) -> Verdict:
        """Run the seed. A paired run is repeated without self-repair, and the two are compared."""
        verdict, profile = super().verdict(), self._cluster.profile
        if verdict.checker or not profile.paired:
            return verdict
        control = OperatorRun(self._seed, replace(profile, self_repair=False), self._echo)
        if (control_verdict := StormRun.verdict(control)).checker:
            return control_verdict
        try:
            return replace(verdict, exemptions=comparison.compare(self._outcome, control._outcome))
        except ViolationError as error:
            tail = tuple(self.cluster.trace.tail)
            return replace(verdict, checker=error.checker, what=str(error), tail=tail)

    def _run_loop(self) -> None:
        with _guarded_disks():
            super()._run_loop()

    async def _run_phases(self) -> None:
        rounds = Rounds(self._cluster, random.Random(self._dice.random()))
        await (rounds.run_without_advice(self._outcome) if self._cluster.profile.paired else rounds.run())


@final
class OperatorCommand(SimulatorCommand):
    """``python -m tests.sim.operator``."""

    module = "tests.sim.operator"
    run_type = OperatorRun
    profile_type = OperatorProfile
    bugs = OPERATOR_BUGS
    modes = {  # noqa: RUF012 - never changed
        "": (draw_operator, ""),
        "paired": (draw_paired, "run one task with and without self-repair, and compare the results"),
    }


OPERATOR: Final = OperatorCommand()
