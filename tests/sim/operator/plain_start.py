"""The start of an empty member that stands for etcd in a paired run, by etcd's rules.

Kvorum's own members always run the checks of ``member/integrity/``. ``--defaults`` simulates those.
"""

from kvorum.member.start.bootstrap import BootstrapError, JoinedCluster
from kvorum.member.start.initial_cluster import initial_members
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.member import StormMember


def find_cluster(cluster: StormCluster, host: StormMember) -> JoinedCluster | None:
    """Return the cluster that an empty member joins, or None if it founds one. Raises BootstrapError."""
    config = host.config
    configured = initial_members(config.initial_members(), config.initial_cluster_token)
    own = next(member for member in configured if member.name == config.name)
    peers = [cluster.at_host(urls[0].host) for urls in config.initial_members().values()]
    responses = [
        peer.running.node.cluster
        for peer in peers
        if peer and peer.running and not cluster.network.is_cut(host.address, peer.address)
    ]
    listed = responses[0].listed() if responses else []
    if config.initial_cluster_state == "new":
        if any(member.id == own.id and member.client_urls for member in listed):
            raise BootstrapError("the member has already been bootstrapped")
        return None
    if {member.peer_urls for member in listed} != {member.peer_urls for member in configured}:
        raise BootstrapError("no cluster with the configured members responds")
    local = next(member for member in listed if member.peer_urls == own.peer_urls)
    return JoinedCluster(responses[0].id, local, tuple(member for member in listed if member is not local))
