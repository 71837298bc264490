"""Joins a new member to a running cluster: asks the other members for the cluster's and the members' IDs.

The member knows all peer URLs from its configuration, but no IDs, so it asks one of the others. The
configuration must name the same members with the same addresses, and this release must be compatible with the
cluster's version. Source: etcd ``cluster_util.go`` (GetClusterFromRemotePeers, isMemberBootstrapped),
``membership/cluster.go`` (ValidateClusterAndAssignIDs), ``server.go`` (NewServer).
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from typing import Final, final

from kvorum.base import limits
from kvorum.base.urls import Url, parse_url
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.cluster.discovery import resolve_cluster
from kvorum.cluster.forward import PeerHttpClient
from kvorum.config.settings import Config, ConfigError
from kvorum.member.start import advertised_urls
from kvorum.member.start.bootstrap import BootstrapError, JoinedCluster
from kvorum.net.http1.client import HttpClient
from kvorum.net.tls.dial import ClientTls
from kvorum.server.versions import cluster_version as versions
from kvorum.telemetry.logging import Logger, hex_id

PEER_BOOTSTRAPPED_SECONDS: Final = 1.0
"""How long a member of a new cluster waits for the others to say whether it was bootstrapped before (etcd
``bootstrapTimeout``)."""

CLUSTER_ID_HEADER: Final = "X-Etcd-Cluster-ID"
MEMBERS_PATH: Final = "/members"


class JoinError(Exception):
    """The cluster refuses this member, or isn't the configured one. The text is one line."""


@final
@dataclass(frozen=True)
class RemoteCluster:
    """A cluster, as one of its members describes it."""

    id: int
    members: tuple[MemberInfo, ...]

    def __str__(self) -> str:
        """Format the cluster as etcd prints it."""
        members = " ".join(_describe(member) for member in self.members)
        return f"{{ClusterID:{hex_id(self.id)} Members:[{members}] RemovedMemberIDs:[]}}"


def _describe(member: MemberInfo) -> str:
    raft = f"{{PeerURLs:[{' '.join(member.peer_urls)}] IsLearner:{str(member.is_learner).lower()}}}"
    attributes = f"{{Name:{member.name} ClientURLs:[{' '.join(member.client_urls)}]}}"
    return f"&{{ID:{hex_id(member.id)} RaftAttributes:{raft} Attributes:{attributes}}}"


def initial_members(initial: Mapping[str, Sequence[Url]], token: str) -> list[MemberInfo]:
    """Return the configured members, with the IDs that they have in a new cluster.

    Raises:
        JoinError: two members have the same ID.
    """
    members: dict[int, MemberInfo] = {}
    for name, urls in initial.items():
        peer_urls = tuple(sorted(str(url) for url in urls))
        member = MemberInfo(request_ids.member_id(peer_urls, token), peer_urls, name)
        if member.id in members:
            raise JoinError(f"member exists with identical ID {_describe(member)}")
        members[member.id] = member
    return list(members.values())


def urls_of_others(members: Iterable[MemberInfo], local_name: str) -> list[str]:
    """Return the peer URLs of all members except the one with this name."""
    return sorted(url for member in members if member.name != local_name for url in member.peer_urls)


async def fetch_cluster(
    urls: Sequence[str], client: PeerHttpClient, timeout_seconds: float, log: Logger | None
) -> RemoteCluster:
    """Return the description of the cluster by the first member that answers. Log the failures to ``log``.

    Raises:
        JoinError: no member answers, or the answer lists no members.
    """
    for url in urls:
        address = url + MEMBERS_PATH
        try:
            answer = await client.get(url, MEMBERS_PATH, timeout_seconds=timeout_seconds)
            members = [MemberInfo.from_fields(fields) for fields in read_response(answer.body)]
            cluster_id = int(answer.header(CLUSTER_ID_HEADER), 16)
            if not 0 <= cluster_id < 1 << 64 or not all(0 < member.id < 1 << 64 for member in members):
                raise ValueError("an ID is out of range")
        except OSError as error:
            if log is not None:
                log.warn("failed to get cluster response", address=address, error=error)
        except (ValueError, TypeError) as error:
            if log is not None:
                log.warn("failed to unmarshal cluster response", address=address, error=error)
        else:
            if not members:
                raise JoinError("failed to get raft cluster member(s) from the given URLs")
            return RemoteCluster(cluster_id, tuple(sorted(members, key=lambda member: member.id)))
    raise JoinError("could not retrieve cluster information from the given URLs")


async def is_bootstrapped(
    members: Sequence[MemberInfo], local: MemberInfo, client: PeerHttpClient, timeout_seconds: float
) -> bool:
    """Return whether these members already run a cluster in which this member has started once.

    Then this member's data was lost. With a new log and the same ID it could break Raft's guarantees.
    """
    try:
        remote = await fetch_cluster(urls_of_others(members, local.name), client, timeout_seconds, None)
    except JoinError:
        return False
    return any(member.id == local.id and member.client_urls for member in remote.members)


async def join_cluster(
    members: Sequence[MemberInfo], local_name: str, client: PeerHttpClient, log: Logger
) -> tuple[RemoteCluster, MemberInfo]:
    """Return the running cluster of the configured members, and this member with the ID that it has there.

    Raises:
        JoinError: no member answers, the members differ, or the cluster's version is incompatible.
    """
    try:
        remote = await fetch_cluster(
            urls_of_others(members, local_name), client, limits.PEER_MEMBERS_SECONDS, log
        )
    except JoinError as error:
        raise JoinError(f"cannot fetch cluster info from peer urls: {error}") from None
    try:
        matched = await assign_ids(members, remote.members)
    except JoinError as error:
        raise JoinError(f"error validating peerURLs {remote}: {error}") from None
    local = next(member for member in matched if member.name == local_name)
    others = [member for member in matched if member is not local]
    if not versions.is_compatible(await versions.ask_versions(others, client, log), local.id, log):
        raise JoinError("incompatible with current running cluster")
    return remote, local


async def assign_ids(local: Sequence[MemberInfo], existing: Sequence[MemberInfo]) -> list[MemberInfo]:
    """Return the configured members with their IDs in the running cluster, matched by peer URLs.

    Raises:
        JoinError: the members differ.
    """
    if len(local) != len(existing):
        raise JoinError("member count is unequal")
    addresses = [await _addresses(member.peer_urls) for member in local]
    matched: list[MemberInfo] = []
    for member in existing:
        wanted = await _addresses(member.peer_urls)
        for candidate, its in zip(local, addresses, strict=True):
            if its == wanted:
                matched.append(replace(candidate, id=member.id, is_learner=member.is_learner))
                break
        else:
            urls = " ".join(member.peer_urls)
            raise JoinError(
                f"PeerURLs: no match found for existing member ({hex_id(member.id)}, [{urls}]),"
                " last resolver error (<nil>)"
            )
    if len({member.name for member in matched}) != len(local):
        raise JoinError("two members of the cluster have the same peer URLs")
    return matched


async def _addresses(urls: Iterable[str]) -> list[str]:
    """Return URLs with resolved hosts, so that different names of one address are equal."""
    return sorted([await _resolved(url) for url in urls])


async def _resolved(text: str) -> str:
    try:
        url = parse_url(text)
        return str(url if url.is_unix else await advertised_urls.resolve(url))
    except (ValueError, OSError):  # a name that doesn't resolve is only equal to itself
        return text


async def find_cluster(
    config: Config,
    tls: ClientTls,
    log: Logger,
    local_host: str = "",
    refusing_peers: Callable[[], AbstractContextManager[None]] = nullcontext,
) -> tuple[Config, JoinedCluster | None]:
    """Find the cluster of a member without data.

    ``local_host`` is as in `HttpClient`, and ``refusing_peers`` as in `Ports`.

    Returns:
        The configuration with all members, and the running cluster to join, or None for a new cluster.

    Raises:
        ConfigError: the flags contradict each other.
        BootstrapError: the cluster refuses this member, or the member has started before.
        DiscoveryError: the other members were not found.
    """
    config = await resolve_cluster.prepare_initial_cluster(config, log)
    if config.discovery_srv and "https://" in config.initial_cluster and not config.peer_trusted_ca_file:
        tls.domain = config.discovery_srv  # a forged record could name any host with a public certificate
    existing = config.initial_cluster_state == "existing"
    if existing:
        config.verify_join_existing()
    else:
        config = await advertised_urls.match_initial_cluster(config, log)
        config.verify_bootstrap()
    client = HttpClient(tls=tls, keep_alive=False, local_host=local_host)
    try:
        members = initial_members(config.initial_members(), config.initial_cluster_token)
        if existing:
            remote, local = await join_cluster(members, config.name, client, log)
            if sum(member.is_learner for member in remote.members) > config.max_learners:
                raise JoinError("membership: too many learner members in cluster: raise --max-learners")
            others = tuple(member for member in remote.members if member.id != local.id)
            return config, JoinedCluster(remote.id, local, others)
        local = next(member for member in members if member.name == config.name)
        with refusing_peers():  # founders that start together would wait for each other's responses
            if len(members) > 1 and await is_bootstrapped(members, local, client, PEER_BOOTSTRAPPED_SECONDS):
                raise BootstrapError(f"member {local.id:x} has already been bootstrapped")
        return await resolve_cluster.wait_for_members(config, local.id, log), None
    except JoinError as error:
        raise (BootstrapError if existing else ConfigError)(str(error)) from None
    finally:
        client.close()
