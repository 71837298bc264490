"""The cluster version: the newest version that all members support, set by the leader through the log.

Each member reports its own version at ``/version`` of its peer URLs. The leader asks all members when its
term begins and every few seconds after that. Once all of them have answered, the smallest version becomes the
cluster version, as ``major.minor.0``. It never decreases, except in a downgrade. As long as a member has not
answered, a new cluster gets the oldest version. A member that joins a cluster checks that it supports the
cluster version. Source: etcd ``server.go`` (monitorVersions),
``cluster_util.go`` (decideClusterVersion, isCompatibleWithCluster).
"""

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, final

from kvorum import ETCD_VERSION
from kvorum.base import limits
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.cluster.forward import PeerHttpClient
from kvorum.cluster.membership import Cluster
from kvorum.errors import EtcdError
from kvorum.proto.membership_pb2 import ClusterVersionSetRequest, DowngradeInfoSetRequest
from kvorum.runtime.callbacks import settle
from kvorum.runtime.timers import Timers, until_next_period
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import Propose
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.telemetry.logging import Logger, hex_id

VERSION_MONITOR_SECONDS: Final = 4.0
"""How often the leader requests the members' versions (etcd: ``monitorVersionInterval``)."""

NOT_DECIDED: Final = "not_decided"
"""The cluster version in ``/version`` before the members have agreed on one."""

_NUMBER: Final = "([0-9]{1,19})"
_SUFFIX: Final = "[0-9A-Za-z.-]++"
"""Possessive, because a client may send a megabyte."""
_VERSION: Final = re.compile(rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(?:-{_SUFFIX})?(?:\+{_SUFFIX})?")


@final
@dataclass(frozen=True, order=True)
class Version:
    major: int
    minor: int
    patch: int = 0

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"

    @property
    def of_cluster(self) -> Version:
        return Version(self.major, self.minor)

    @property
    def previous(self) -> Version:
        """The cluster version before this one, to which a cluster can be downgraded."""
        return Version(self.major, self.minor - 1)


MIN_CLUSTER_VERSION: Final = Version(3, 0)
"""The oldest cluster version that members support (etcd: version.MinClusterVersion)."""
OLDEST_TARGET: Final = Version(3, 5)
"""The oldest release to which a cluster can be downgraded.

Members of etcd 3.4 panic at the log entry of a downgrade. Those of 3.5 end when the cluster version becomes
3.4. Both would repeat this at every start. A member of etcd 3.5 still allows such a downgrade.
"""


class OldReleaseError(Exception):
    """The cluster requires a newer release than this member's."""


def parse_version(text: str) -> Version:
    """Parse ``major.minor.patch``, optionally followed by a semver pre-release or build suffix.

    Raises ValueError.
    """
    match = _VERSION.fullmatch(text)
    if match is None:
        raise ValueError(f"{text} is not in dotted-tri format")
    return Version(int(match[1]), int(match[2]), int(match[3]))


LOCAL_VERSION: Final = parse_version(ETCD_VERSION)


@final
@dataclass(frozen=True)
class MemberVersions:
    """A member's answer at ``/version``: its own version, and the cluster version that it knows."""

    server: str
    cluster: str


def decide(versions: Mapping[int, MemberVersions | None], log: Logger) -> Version | None:
    """Return the smallest version of the members, or None if one is unknown."""
    smallest: Version | None = None
    for member_id, said in versions.items():
        if said is None:
            return None
        try:
            version = parse_version(said.server)
        except ValueError as error:
            log.warn(
                "failed to parse server version of remote member",
                remote_member_id=hex_id(member_id),
                remote_member_version=said.server,
                error=error,
            )
            return None
        if version > LOCAL_VERSION:
            log.warn(
                "leader found higher-versioned member",
                local_member_version=ETCD_VERSION,
                remote_member_id=hex_id(member_id),
                remote_member_version=said.server,
            )
        smallest = version if smallest is None else min(smallest, version)
    return smallest


def next_version(agreed: str | None, smallest: Version | None, target: str | None = None) -> Version | None:
    """Return the new cluster version, or None to keep the current one.

    The version increases when all members support a newer one. It decreases only to ``target``, while a
    downgrade is enabled.
    """
    if agreed is None:
        return MIN_CLUSTER_VERSION if smallest is None else smallest.of_cluster
    if smallest is None:
        return None
    present = parse_version(agreed).of_cluster
    if target is not None:
        wanted = parse_version(target)
        return wanted if wanted == present.previous and wanted >= OLDEST_TARGET else None
    if smallest.major <= MIN_CLUSTER_VERSION.major and smallest.of_cluster > present:
        return smallest.of_cluster
    return None


def have_release(versions: Mapping[int, MemberVersions | None], release: Version) -> bool:
    return all(
        said is not None and parse_version(said.server).of_cluster == release for said in versions.values()
    )


def check_not_older(agreed: str | None) -> None:
    """Check that this member supports the cluster version in its data. Raises OldReleaseError."""
    if agreed is not None and LOCAL_VERSION.of_cluster < parse_version(agreed):
        raise OldReleaseError(
            f"invalid downgrade; server version {ETCD_VERSION} is lower than determined cluster version"
            f" {agreed}"
        )


def is_compatible(versions: Mapping[int, MemberVersions | None], local_id: int, log: Logger) -> bool:
    """Return whether this member can join a cluster whose members gave these answers.

    At least one member must report a cluster version that this member supports, and none may report an
    unsupported one. Members without an answer may be down, and are ignored.
    """
    lowest, highest = MIN_CLUSTER_VERSION, LOCAL_VERSION.of_cluster
    found = False
    for member_id, said in versions.items():
        if member_id == local_id or said is None:
            continue
        fields = {"remote-member-id": hex_id(member_id), "remote-member-cluster-version": said.cluster}
        try:
            version = parse_version(said.cluster)
        except ValueError as error:
            log.warn("failed to parse cluster version of remote member", fields, error=error)
            continue
        if not lowest <= version <= highest:
            too = "low" if version < lowest else "high"
            log.warn(
                f"cluster version of remote member is not compatible; too {too}",
                fields,
                minimum_cluster_version_supported=str(lowest),
            )
            return False
        found = True
    return found


async def ask_versions(
    members: Sequence[MemberInfo], client: PeerHttpClient, log: Logger
) -> dict[int, MemberVersions | None]:
    """Ask all members for their versions, in parallel; the result is None for members without an answer."""
    said = await asyncio.gather(*(_ask_version(member, client, log) for member in members))
    return {member.id: versions for member, versions in zip(members, said, strict=True)}


async def _ask_version(member: MemberInfo, client: PeerHttpClient, log: Logger) -> MemberVersions | None:
    fields = {"remote-member-id": hex_id(member.id)}
    failure: Exception | None = None
    for url in member.peer_urls:
        try:
            answer = await client.get(url, "/version", timeout_seconds=limits.PEER_VERSION_SECONDS)
            said = read_response(answer.body)
            return MemberVersions(str(said["etcdserver"]), str(said["etcdcluster"]))
        except OSError as error:
            log.warn("failed to reach the peer URL", {"address": f"{url}/version", **fields}, error=error)
            failure = error
        except (ValueError, KeyError, TypeError) as error:
            log.warn("failed to unmarshal response", {"address": f"{url}/version", **fields}, error=error)
            failure = error
    log.warn("failed to get version", fields, error=str(failure))
    return None


@final
@dataclass(eq=False)
class VersionMonitor:
    """Updates the cluster version while this member is the leader.

    ``run`` is a task of the member. ``term_began`` may be called at any time.
    """

    _cluster: Cluster
    _position: MemberPosition
    _propose: Propose
    _client: PeerHttpClient | None
    _timers: Timers
    _log: Logger
    _wake: asyncio.Future[None] | None = None
    _due: bool = False

    def term_began(self) -> None:
        """Check the version at once, because the first entry of a term was applied."""
        self._due = True
        if self._wake is not None:
            settle(self._wake, None)

    async def run(self) -> None:
        while True:
            if not self._due:
                self._wake = asyncio.get_running_loop().create_future()
                seconds = until_next_period(self._timers, VERSION_MONITOR_SECONDS)
                self._timers.call_later(seconds, partial(settle, self._wake, None))
                await self._wake
            self._due = False
            await self._decide()

    async def _decide(self) -> None:
        if self._position.leader != self._cluster.local_id:
            return
        target, agreed = self._cluster.downgrade_target, self._cluster.version
        if target is None and agreed is not None and parse_version(agreed) >= LOCAL_VERSION.of_cluster:
            return  # no response could change it, because this member supports no higher one
        versions: dict[int, MemberVersions | None] = {
            self._cluster.local_id: MemberVersions(ETCD_VERSION, self._cluster.version or NOT_DECIDED)
        }
        others = self._cluster.others()
        if self._client is not None:
            versions |= await ask_versions(others, self._client, self._log)
        else:
            versions |= dict.fromkeys((member.id for member in others), None)
        target = self._cluster.downgrade_target
        smallest = decide(versions, self._log)
        version = next_version(self._cluster.version, smallest, target)
        if version is not None:
            await self._update(version)
        elif target is not None and smallest is not None and have_release(versions, parse_version(target)):
            self._log.info("the cluster has been downgraded", cluster_version=target)
            await self._propose_and_wait(
                request_numbers.DOWNGRADE_INFO_SET, DowngradeInfoSetRequest().SerializeToString()
            )

    async def _update(self, version: Version) -> None:
        short = f"{version.major}.{version.minor}"
        if self._cluster.version is None:
            self._log.info("setting up initial cluster version", cluster_version=short)
        else:
            agreed = self._cluster.version.rpartition(".")[0]
            self._log.info("updating cluster version", {"from": agreed, "to": short})
        error = await self._propose_and_wait(
            request_numbers.CLUSTER_VERSION_SET,
            ClusterVersionSetRequest(ver=str(version)).SerializeToString(),
        )
        if error is None:
            self._log.info("cluster version is updated", cluster_version=short)
        else:
            self._log.warn("failed to update cluster version", error=error.message)

    async def _propose_and_wait(self, number: int, body: bytes) -> EtcdError | None:
        applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        try:
            self._propose(number, body, partial(settle, applied))
        except EtcdError as error:
            return error
        return (await applied).error
