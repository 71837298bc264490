"""The cluster that an operator works on."""

from typing import Any, final

from kvorum.member.start.bootstrap import JoinedCluster
from tests.sim.operator.plain_start import find_cluster
from tests.sim.operator.profile import OperatorProfile
from tests.sim.operator.unchecked import UncheckedRaft, UncheckedRepairs
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.member import StormMember


@final
class OperatorCluster(StormCluster):
    """A cluster that may have several histories, and members that stand for etcd."""

    profile: OperatorProfile
    has_supervisors = True

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.raft_checker = UncheckedRaft(self.trace, self.by_id, self.profile.members)
        self.repair_checker = UncheckedRepairs(self)

    def cluster_to_join(self, member: StormMember) -> JoinedCluster | None:
        """Return the cluster that etcd would join. Raises BootstrapError."""
        return find_cluster(self, member)
