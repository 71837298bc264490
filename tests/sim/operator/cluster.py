"""The cluster that an operator works on."""

from typing import Any, final

from kvorum.member.start.bootstrap import JoinedCluster
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from tests.sim.operator.plain_start import find_cluster
from tests.sim.operator.profile import OperatorProfile
from tests.sim.operator.unchecked import UncheckedRaft, UncheckedRepairs


@final
class OperatorCluster(SimulatedCluster):
    """A cluster that may have several histories, and members that stand for etcd."""

    profile: OperatorProfile
    has_supervisors = True

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.raft_checker = UncheckedRaft(self.trace, self.by_id, self.profile.members)
        self.repair_checker = UncheckedRepairs(self)

    def cluster_to_join(self, member: SimulatedMember) -> JoinedCluster | None:
        """Return the cluster that etcd would join. Raises BootstrapError."""
        return find_cluster(self, member)
