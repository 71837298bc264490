"""What an empty member learns from its flags and from discovery, and what it asks a member of etcd.

``integrity/founding.py`` decides whether it takes an ID. Source: etcd ``cluster_util.go``
(GetClusterFromRemotePeers), ``server.go`` (NewServer).
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.cluster.discovery import resolve_cluster
from kvorum.cluster.forward import PeerHttpClient
from kvorum.config.settings import Config, ConfigError
from kvorum.member.start import advertised_urls
from kvorum.member.start.bootstrap import BootstrapError
from kvorum.member.start.initial_cluster import JoinError, initial_members
from kvorum.server.versions import cluster_version as versions
from kvorum.telemetry.logging import Logger

CLUSTER_ID_HEADER: Final = "X-Etcd-Cluster-ID"
MEMBERS_PATH: Final = "/members"


class UndecidedError(Exception):
    """No member has told the cluster's version yet."""


class RemoteCluster(NamedTuple):
    """A cluster, as one of its members describes it."""

    id: int
    members: tuple[MemberInfo, ...]


def listed_members(config: Config) -> dict[str, tuple[str, ...]]:
    """Return the peer URLs in ``--initial-cluster``. A member with data starts with any value of that."""
    try:
        listed = config.initial_members() if config.initial_cluster else {}
    except ConfigError:
        return {}
    return {name: tuple(map(str, urls)) for name, urls in listed.items()}


def listed_peer_urls(config: Config) -> list[tuple[str, ...]]:
    return [urls for name, urls in listed_members(config).items() if name != config.name]


def has_fixed_peer_url(config: Config) -> bool:
    """Return whether the operator has chosen the member's peer URL, so that other members may know it."""
    return config.is_given("initial-advertise-peer-urls") and all(
        url.port != "0" for url in config.listen_peer_urls
    )


def derived_ids(config: Config) -> tuple[int, int]:
    """Return the IDs of a founder and its cluster, or zeros for a member that joins. Raises ConfigError."""
    if config.initial_cluster_state == "existing":
        return 0, 0
    try:
        members = initial_members(config.initial_members(), config.initial_cluster_token)
    except JoinError as error:
        raise ConfigError(str(error)) from None
    local = next(member for member in members if member.name == config.name)
    return local.id, request_ids.cluster_id(member.id for member in members)


async def find_members(
    config: Config, log: Logger, trust_domain: Callable[[str], None] = lambda _domain: None
) -> Config:
    """Check the flags of a member without data, and return them with all members in ``--initial-cluster``.

    ``trust_domain`` is called if the peers' certificates must name a domain.

    Raises:
        ConfigError, BootstrapError: the flags contradict each other.
        DiscoveryError: the other members were not found.
    """
    config = await resolve_cluster.prepare_initial_cluster(config, log)
    if config.discovery_srv and "https://" in config.initial_cluster and not config.peer_trusted_ca_file:
        trust_domain(config.discovery_srv)  # a forged record could name any host with a public certificate
    if config.initial_cluster_state == "existing":
        config.verify_join_existing()
        if len(config.initial_members()) == 1 and not config.manages_membership:  # etcd's words
            raise BootstrapError(
                "cannot fetch cluster info from peer urls:"
                " could not retrieve cluster information from the given URLs"
            )
        return config
    config = await advertised_urls.match_initial_cluster(config, log)
    config.verify_bootstrap()
    return await resolve_cluster.wait_for_members(config, derived_ids(config)[0], log)


async def fetch_cluster(url: str, client: PeerHttpClient, timeout_seconds: float) -> RemoteCluster:
    """Return a member's description of its cluster. Raises OSError or ValueError."""
    answer = await client.get(url, MEMBERS_PATH, timeout_seconds=timeout_seconds)
    try:
        members = [MemberInfo.from_fields(fields) for fields in read_response(answer.body)]
    except TypeError as error:
        raise ValueError(f"not a list of members: {error}") from None
    cluster_id = int(answer.header(CLUSTER_ID_HEADER), 16)
    if not members or not 0 <= cluster_id < 1 << 64 or not all(0 < one.id < 1 << 64 for one in members):
        raise ValueError("an ID is missing or out of range")
    return RemoteCluster(cluster_id, tuple(sorted(members, key=lambda member: member.id)))


async def check_compatible(
    config: Config, members: Sequence[MemberInfo], local_id: int, client: PeerHttpClient, log: Logger
) -> None:
    """Check that this member can follow a running cluster. Raises BootstrapError or UndecidedError."""
    others = [member for member in members if member.id != local_id]
    said = await versions.ask_versions(others, client, log)
    if not any(one and one.cluster != "not_decided" for one in said.values()):
        raise UndecidedError("no member that responds knows the cluster's version yet, which needs a leader")
    if not versions.is_compatible(said, local_id, log):
        raise BootstrapError("incompatible with current running cluster")
    if sum(member.is_learner for member in members) > config.max_learners:
        raise BootstrapError("membership: too many learner members in cluster: raise --max-learners")
