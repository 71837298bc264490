"""Tries each endpoint as a client would, and compares the responses. No call adds a log entry.

The IDs of clusters and members are computed from their settings, so separate clusters can have equal ones.
The endpoints therefore count as one cluster only if they also agree on the members, the leader and the data.
"""

import asyncio
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple, final

from kvorum.base.golang import human_bytes
from kvorum.client import AsyncClient, EtcdError, ListedMember, Tls
from kvorum.diagnosis import inspect, limits, metric_lines
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import is_among, is_denied, listed_in, problem_of, without_advice
from kvorum.errors import RESOURCE_EXHAUSTED
from kvorum.proto import rpc_pb2 as pb

OTHER_CLUSTER_ID: Final = "Their cluster IDs differ."
OTHER_DATA: Final = "They have different data at the same revision."
STALE_READ: Final = "A linearizable read at one has missed a revision that another had already returned."
BEHIND_BALANCER: Final = "New connections to the same endpoint reach members of different clusters."
_START_TIME: Final = "process_start_time_seconds"
_NEEDS_ROOT: Final = "only root may compare the hashes of the data"


@final
class DataHash(NamedTuple):
    """A hash of the keys. Two are comparable if they cover the same revisions."""

    revisions: tuple[int, int]
    value: int


@final
@dataclass
class Probe:
    """What a client finds at an endpoint. Behind a proxy, each field may come from another member."""

    endpoint: str
    problem: str = ""
    """Why it has not served a linearizable read."""
    status: pb.StatusResponse | None = None
    members: Sequence[ListedMember] = ()
    """The linearizable list, in the order of the IDs."""
    revision: int = 0
    """That of the last linearizable read, or 0 if it is not known."""
    instance: tuple[int, int] | None = None
    start_time: tuple[int, float] | None = None
    """Each is a member ID with a number that tells two processes apart. etcd reports only the second."""
    is_restricted: bool = False
    """Whether the caller is known to lack the root role."""
    data_hash: DataHash | None = None
    keys: int | None = None
    """They are counted only if the endpoints disagree."""


@final
class Comparison(NamedTuple):
    """The probes, a sentence about how they contradict each other, and why their data was not compared."""

    probes: Sequence[Probe] = ()
    conflict: str = ""
    why_unhashed: str = ""

    @property
    def has_hidden_split(self) -> bool:
        """Whether the sides have one cluster ID, so that the other checks mix up their members."""
        return self.conflict not in ("", OTHER_CLUSTER_ID)


async def compare(
    client: AsyncClient, endpoints: Sequence[str], tls: Tls | None, is_repeated: bool
) -> Comparison:
    """Probe the endpoints. A conflict must last, because an election or a restart causes one for a moment."""
    found = await _compare_once(client, endpoints, tls, is_repeated)
    if found.has_hidden_split:
        await asyncio.sleep(limits.CONFIRM_CONFLICT_SECONDS)
        found = await _compare_once(client, endpoints, tls, is_repeated)
    if found.conflict:
        await asyncio.gather(*(_count_keys(client, probe) for probe in found.probes))
    if found.conflict == OTHER_DATA and all(probe.keys == 0 for probe in found.probes):
        return Comparison(found.probes)  # the releases of etcd hash a store without keys differently
    return found


async def _compare_once(
    client: AsyncClient, endpoints: Sequence[str], tls: Tls | None, is_repeated: bool
) -> Comparison:
    probes = await asyncio.gather(*(_probe(client, endpoint, tls) for endpoint in endpoints))
    serving = [probe for probe in probes if not probe.problem]
    conflict = conflict_among(probes)
    if not conflict and not is_repeated:
        is_split = await asyncio.gather(*(_leads_to_several_clusters(probe, tls) for probe in serving))
        conflict = BEHIND_BALANCER if any(is_split) else ""
    if conflict or len(serving) < 2:
        return Comparison(probes, conflict)
    newest = max(probe.revision for probe in serving)
    term = max(map(_term_of_leader, serving))
    await asyncio.gather(*(_read_with_retry(client, probe) for probe in serving))
    serving = [probe for probe in serving if not probe.problem]
    if any(0 < _term_of_leader(probe) < term for probe in serving):
        return Comparison(probes, "One still serves in a term that has ended for another.")
    if any(0 < probe.revision < newest for probe in serving):
        return Comparison(probes, STALE_READ)
    max_bytes = limits.REPEATEDLY_READ_BYTES if is_repeated else limits.HASHED_BYTES
    why_unhashed = await _add_hashes(client, serving, newest, max_bytes)
    differs = _is_ambiguous(probe.data_hash for probe in serving if probe.data_hash)
    return Comparison(probes, OTHER_DATA if differs else "", why_unhashed)


def conflict_among(probes: Sequence[Probe]) -> str:
    """Return why these endpoints cannot be one Raft cluster, or ""."""
    if len({probe.status.header.cluster_id for probe in probes if probe.status}) > 1:
        return OTHER_CLUSTER_ID
    instances = [probe.instance for probe in probes if probe.instance]
    start_times = [probe.start_time for probe in probes if probe.start_time]
    if _is_ambiguous(instances) or _is_ambiguous(start_times):
        return "Different processes have the same member ID."
    serving = [probe for probe in probes if not probe.problem]
    lists = [probe.members for probe in serving if probe.members]
    if any(members != lists[0] for members in lists):
        return "Their member lists differ, although they have the same cluster ID."
    statuses = [probe.status for probe in serving if probe.status and probe.status.leader]
    if _is_ambiguous((status.raftTerm, status.leader) for status in statuses):
        return "They follow different leaders in the same term."
    return ""


async def _leads_to_several_clusters(probe: Probe, tls: Tls | None) -> bool:
    """Open more connections to an endpoint that no member advertises, because it may be a load balancer."""
    if any(is_among(probe.endpoint, member.client_urls) for member in probe.members):
        return False
    start_times = []
    with suppress(NoResponseError):
        for _ in range(limits.BALANCER_CONNECTIONS):
            lines = await metric_lines.read(probe.endpoint, tls)
            if lines.member_id():
                start_times.append((lines.member_id(), lines.total(_START_TIME)))
    unlisted = {member_id for member_id, _ in start_times} - {member.id for member in probe.members}
    return _is_ambiguous(start_times) or bool(probe.members and unlisted)


def _term_of_leader(probe: Probe) -> int:
    return probe.status.raftTerm if probe.status and probe.status.leader else 0


def _is_ambiguous(pairs: Iterable[tuple[Hashable, Hashable]]) -> bool:
    """Return whether any key appears with two different values."""
    values = defaultdict(set)
    for key, value in pairs:
        values[key].add(value)
    return any(len(found) > 1 for found in values.values())


async def _probe(client: AsyncClient, endpoint: str, tls: Tls | None) -> Probe:
    probe = Probe(endpoint)
    await asyncio.gather(_identify(client, probe, tls), _add_status(client, probe))
    if probe.status and not probe.status.leader:
        probe.problem = "it has no leader"
    else:
        await _read_with_retry(client, probe)
    return probe


async def _identify(client: AsyncClient, probe: Probe, tls: Tls | None) -> None:
    """Take the member ID from the same response, because a proxy may send each call elsewhere."""
    with suppress(EtcdError):
        vitals = await inspect.vitals(client, probe.endpoint)
        probe.is_restricted = not vitals.is_root
        if vitals.instance and vitals.repair.member_id:
            probe.instance = vitals.repair.member_id, vitals.instance
            return
    with suppress(NoResponseError):
        lines = await metric_lines.read(probe.endpoint, tls)
        if lines.member_id():
            probe.start_time = lines.member_id(), lines.total(_START_TIME)


async def _add_status(client: AsyncClient, probe: Probe) -> None:
    probe.status = None
    with suppress(EtcdError):
        request, response = pb.StatusRequest(), pb.StatusResponse
        probe.status = await client.call("Maintenance/Status", request, response, endpoint=probe.endpoint)


async def _read_with_retry(client: AsyncClient, probe: Probe) -> None:
    """Retry a read that fails, as a client does after an election."""
    for _ in range(2):
        probe.problem, probe.revision, probe.members = "", 0, ()
        try:
            await _read(client, probe)
        except EtcdError as error:
            probe.problem = without_advice(problem_of(error))
        else:
            return


async def _read(client: AsyncClient, probe: Probe) -> None:
    """Read the member list, which needs no permission, and then a key. Raises EtcdError.

    etcd 3.4 and the gRPC proxy list members without a quorum. But etcd confirms the quorum before it checks
    the permission for a key, so its refusal also shows that it serves.
    """
    at = probe.endpoint
    request = pb.MemberListRequest(linearizable=True)
    listed = await client.call("Cluster/MemberList", request, pb.MemberListResponse, endpoint=at)
    probe.members = sorted((member for member in listed_in(listed) if member.id), key=lambda one: one.id)
    if not probe.is_restricted:  # a refusal would appear in the audit log
        # For a single key, a leasing proxy would write a key of its own.
        read = pb.RangeRequest(key=b"\0", range_end=b"\0\0", count_only=True)
        try:
            found = await client.call("KV/Range", read, pb.RangeResponse, endpoint=at)
            probe.revision = found.header.revision
        except EtcdError as error:
            is_rate_limited = error.code == RESOURCE_EXHAUSTED
            if not (is_denied(error.message) or is_rate_limited):
                raise
    await _add_status(client, probe)
    if not probe.revision and probe.status and probe.status.header.member_id == listed.header.member_id:
        probe.revision = probe.status.header.revision


async def _add_hashes(client: AsyncClient, probes: Sequence[Probe], revision: int, max_bytes: int) -> str:
    """Hash the keys at a revision that all have. Returns why not all hashes can be compared, or ""."""
    if any(probe.is_restricted or not probe.status for probe in probes):
        return _NEEDS_ROOT
    if any(probe.status and probe.status.dbSizeInUse > max_bytes for probe in probes):
        return (
            f"above {human_bytes(max_bytes)}, only the revisions are compared;"
            " 'kvorumctl endpoint hashkv --cluster' reads all data"
        )
    # 0 stands for the current revision, which can also be hashed after a compaction at that revision.
    request = pb.HashKVRequest(revision=0 if all(one.revision == revision for one in probes) else revision)
    reason = await _hash_all(client, probes, request)
    if reason and not request.revision:  # a write may have arrived in between
        reason = await _hash_all(client, probes, pb.HashKVRequest(revision=revision))
    return reason


async def _hash_all(client: AsyncClient, probes: Sequence[Probe], request: pb.HashKVRequest) -> str:
    async def add(probe: Probe) -> str:
        try:
            found = await client.with_timeout(limits.HASH_SECONDS).call(
                "Maintenance/HashKV", request, pb.HashKVResponse, endpoint=probe.endpoint
            )
        except EtcdError as error:
            return _NEEDS_ROOT if is_denied(error.message) else error.message
        last = request.revision or found.hash_revision or found.header.revision
        probe.data_hash = DataHash((max(0, found.compact_revision), last), found.hash)
        return ""

    if errors := [error for error in await asyncio.gather(*map(add, probes)) if error]:
        return errors[0]
    is_comparable = len({probe.data_hash.revisions for probe in probes if probe.data_hash}) <= 1
    return "" if is_comparable else "the members have compacted at different revisions"


async def _count_keys(client: AsyncClient, probe: Probe) -> None:
    with suppress(EtcdError):
        request = pb.RangeRequest(key=b"\0", range_end=b"\0", count_only=True, serializable=True)
        patient = client.with_timeout(limits.SIZES_SECONDS if probe.status else limits.STATUS_SECONDS)
        found = await patient.call("KV/Range", request, pb.RangeResponse, endpoint=probe.endpoint)
        probe.keys = found.count
