"""The cluster of a storm: with an archive, self-repair, and the clients of all APIs."""

import os
import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from kvorum.member.start.bootstrap import JoinedCluster
from kvorum.raft.types import Entry
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from tests.sim.storms.archiving import SimulatedArchive
from tests.sim.storms.checkers.lost_data import StormRaftChecker
from tests.sim.storms.checkers.model import StormOracle
from tests.sim.storms.checkers.self_repair import RepairChecker
from tests.sim.storms.member import StormMember
from tests.sim.storms.platform.machine import StormMachine
from tests.sim.storms.profile import StormProfile

if TYPE_CHECKING:
    from tests.sim.storms.clients.leases import Holder
    from tests.sim.storms.clients.watches import SimulatedWatcher

COLLIDING_FOUNDERS: Final = (9083, 16845, 63209, 2268, 4448)
"""Numbers in the host names of m1 to m5 that give all of them IDs with the same low 16 bits."""
COLLIDING_NEWCOMERS: Final = (3511, 242523, 135240, 8205, 42071, 19491, 33285, 18793, 27209)
"""The same for m1 to m9 as members that are added later. Their IDs also contain the time."""


class StormCluster(SimulatedCluster):
    """The members of one storm."""

    member_type = StormMember
    machine_type = StormMachine
    has_supervisors = False
    """Whether a member without self-repair may exit at any error, as etcd does, and is then started again."""

    profile: StormProfile
    oracle: StormOracle
    raft_checker: StormRaftChecker

    if TYPE_CHECKING:  # all members have the ``member_type``
        members: list[StormMember]  # type: ignore[assignment]
        by_id: dict[int, StormMember]  # type: ignore[assignment]
        up: list[StormMember]  # type: ignore[assignment]
        on_crash: Callable[[StormMember], None]  # type: ignore[assignment]
        add: Callable[[str, Sequence[str], str], StormMember]  # type: ignore[assignment]
        leader: Callable[[], StormMember | None]
        nth: Callable[[int], StormMember]  # type: ignore[assignment]

    def __init__(self, profile: StormProfile, dice: random.Random, *arguments: Any) -> None:
        super().__init__(profile, dice, *arguments)
        self.oracle = StormOracle()
        self.raft_checker = StormRaftChecker(self.trace, self.by_id, profile.members)
        self.moved_to: Final[dict[str, str]] = {}
        """The host name of each machine whose address has changed. Nothing responds at its former ones."""
        self.repair_checker = RepairChecker(self)
        self.archive: Final = (
            SimulatedArchive(self, random.Random(dice.random())) if profile.archive else None
        )
        self.watchers: Final[list[SimulatedWatcher]] = []
        self.holders: Final[list[Holder]] = []
        self.lease_ends: Final[dict[int, float]] = {}
        """When each lease expired."""
        self.at_step: Callable[[str], None] = lambda name: None
        """Called at each step of a repair or a founding. May end the process (``faults/self_repair.py``)."""

    def _flags(self, name: str, names: Sequence[str], state: str) -> dict[str, str]:
        profile, flags = self.profile, super()._flags(name, names, state)
        if profile.care:
            priority = str(int(name.removeprefix("m")) - 1)
            flags |= {"auto-defrag": "true", "auto-promote-learners": "true", "leader-priority": priority}
        if profile.self_repair:
            flags |= {
                "auto-join": "false" if profile.default_flags else "true",
                "auto-repair": "false" if profile.default_flags else "true",
                "auto-remove-after": f"{profile.remove_after_seconds:g}s",
                "scrub-interval": f"{profile.scrub_seconds:g}s",
                "max-learners": "3",  # so that only self-repair keeps members from joining together
                "wal-dir": os.path.join(self.directory, f"{name}-log") if profile.wal_dir else "",
            }
        return flags

    def _peer_url(self, name: str, state: str) -> str:
        if not self.profile.colliding_ids:
            return super()._peer_url(name, state)
        hosts = COLLIDING_FOUNDERS if state == "new" else COLLIDING_NEWCOMERS
        return f"http://{name}-{hosts[int(name[1:]) - 1]}.sim:2380"

    def at_host(self, host: str) -> StormMember | None:
        """Return the member at a host name of ``_peer_url``."""
        name = host.partition(".")[0].partition("-")[0]
        if self.moved_to.get(name, host) != host:
            return None
        return next((member for member in self.members if member.name == name), None)

    def shuffled(self, dice: random.Random) -> list[StormMember]:
        """Return the cluster's members, running or not, in random order."""
        there = [member for member in self.members if member.starts and not member.removed]
        dice.shuffle(there)
        return there

    def new_twin(self, member: StormMember, *, has_own_address: bool) -> StormMember:
        """Create a machine with a member's flags. No client uses it, and it is not restarted."""
        name = f"t{len(self.members) + 1}"
        twin = self.add(name, [name], "new")
        url, own = (str(one.config.advertise_peer_urls[0]) for one in (member, twin))
        twin.config = replace(
            twin.config,
            name=member.name,
            initial_cluster=member.config.initial_cluster.replace(url, own if has_own_address else url),
            advertise_peer_urls=(twin if has_own_address else member).config.advertise_peer_urls,
        )
        twin.removed = True
        return twin

    def cluster_to_join(self, member: StormMember) -> JoinedCluster | None:
        """Return the cluster that an empty member under a supervisor joins, or None if it founds one."""
        return member.joined

    def _connect(self) -> None:
        if not self.profile.self_repair:  # which has its own ways to tell a member of its removal
            super()._connect()

    def _apply_to_model(self, member: SimulatedMember, entry: Entry) -> None:
        if self.profile.self_repair:
            self.repair_checker.applied(entry)
        revoked = len(self.oracle.revocations)
        super()._apply_to_model(member, entry)
        if self.archive is not None:
            self.archive.applied(entry.index)
        for lease, number in self.oracle.revocations[revoked:]:
            self.lease_ends[lease] = self.loop.now
            if not number:
                for holder in self.holders:
                    holder.ended(lease, self.loop.now)

    def left(self, member: SimulatedMember) -> None:
        """Stop a member that has learned of its removal. If it has a supervisor, that starts it again."""
        if self.profile.self_repair or self.has_supervisors:
            self.trace.fault(f"{member.name} was removed, and stops")
            self.crashed(member, power=False)
        else:
            super().left(member)
