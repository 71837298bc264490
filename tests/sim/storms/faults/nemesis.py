"""The faults of a storm that only Kvorum's own machinery can notice: busy loops and a lack of memory."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, cast, final

from kvorum.sim.faults.membership import MembershipFaults
from kvorum.sim.faults.nemesis import Nemesis, names_of
from kvorum.sim.member import Running
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.member import StormMember
from tests.sim.storms.platform.process import StormProcess

_PACKAGES: Final = (
    "api", "state/apply", "state/auth", "cluster", "state/lease", "member", "storage/mvcc", "cluster/peer",
    "raft", "server", "storage/snapshot", "storage/v2", "storage/wal", "state/watch",
)  # fmt: skip
"""Where the memory can run out. A package is drawn first, because some have far more calls than others."""


@final
class _UnusualChanges(MembershipFaults):
    """Also promotes unknown members. The leader logs such a promotion, too."""

    _cluster: StormCluster

    def _add_newcomer(self, at: Running) -> bool:
        is_added = super()._add_newcomer(at)
        if not is_added and self._cluster.profile.unusual_requests:
            self.promote(at, self._dice.randrange(1, 1 << 63))
        return is_added


@final
class StormNemesis(Nemesis):
    """A nemesis with more faults, which can also keep calm for a while."""

    membership_type = _UnusualChanges
    _cluster: StormCluster

    def __init__(self, cluster: StormCluster, dice: random.Random) -> None:
        super().__init__(cluster, dice)
        self._faults.update(busy=self._busy, no_memory=self._no_memory)
        self._is_calm = False

    def _cause(self, name: str) -> None:
        if not self._is_calm:
            super()._cause(name)

    def _heal(self) -> None:
        for member in self._cluster.members:
            member.memory.repair()
            if member.process is not None:
                cast("StormProcess", member.process).busy_seconds = 0.0
        super()._heal()

    @contextmanager
    def calm(self) -> Iterator[None]:
        """End all faults, and cause none while the context lasts."""
        self._heal()
        self._is_calm = True
        yield
        self._is_calm = False

    def separate(self, member: StormMember, others: list[StormMember]) -> None:
        """Cut the links between a member and some others for a while."""
        links = {(member.address, other.address) for other in others}
        self._cut(links | {link[::-1] for link in links}, f"{member.name} cannot reach {names_of(others)}")

    def _busy(self) -> None:
        """Slow down work that takes several turns. With small steps, committed entries pile up."""
        member = self._random_member()
        if member is not None:
            process = cast("StormProcess", member.require().process)
            process.busy_seconds = self._dice.choice((0.01, 0.05, 0.2))
            self._cluster.trace.fault(f"{member.name}'s turns take {process.busy_seconds}")

            def heal() -> None:
                process.busy_seconds = 0.0

            self._after(2 * self._duration(), heal)

    def _no_memory(self) -> None:
        """Make one of a member's next function calls fail."""
        member = self._random_member()
        if isinstance(member, StormMember) and not member.stopping:
            package = self._dice.choice(_PACKAGES)
            member.memory.fail_after(self._dice.randrange(self._dice.choice((10, 100, 1000))), package)
