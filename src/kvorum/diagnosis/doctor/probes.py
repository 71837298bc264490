"""Tries each endpoint as a client would, and compares the responses. No call adds a log entry.

The IDs of clusters and members are computed from their settings, so separate clusters can have equal ones.
The endpoints therefore count as one cluster only if they also agree on the members, the leader and the data.
"""

import asyncio
from collections.abc import Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple, final

from kvorum.base.golang import human_bytes
from kvorum.client import AsyncClient, EtcdError, ListedMember, Tls
from kvorum.diagnosis import inspect, limits, metric_lines
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import is_denied, listed_in, problem_of, without_advice
from kvorum.errors import ERR_USER_EMPTY, OUT_OF_RANGE, RESOURCE_EXHAUSTED, UNIMPLEMENTED
from kvorum.proto import rpc_pb2 as pb

OTHER_CLUSTER_ID: Final = "Their cluster IDs differ."
OTHER_DATA: Final = "They have different data at the same revision."
STALE_READ: Final = "A linearizable read at one has missed a revision that another had already returned."
OTHER_COMPACTION: Final = "They have compacted their histories at different revisions."
OTHER_USERS: Final = "They have different auth revisions, so their users or roles differ."
DIFFERENT_HISTORIES: Final = (OTHER_DATA, STALE_READ, OTHER_COMPACTION, OTHER_USERS)
"""The conflicts that can also arise among the members of one Raft cluster."""
_START_TIME: Final = "process_start_time_seconds"
_JUST_COMPACTED: Final = "a compaction ran during the check"
_NEEDS_ROOT: Final = "only root may compare the hashes of the data"


@final
class DataHash(NamedTuple):
    """A hash of the keys. Two are comparable if they cover the same revisions."""

    revisions: tuple[int, int]
    value: int


@final
@dataclass
class EndpointProbe:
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
    is_partial: bool = False
    """Whether only some connections have the ``problem``, as behind a load balancer."""
    auth_revision: int = 0
    """0 if it is not known."""
    data_hash: DataHash | None = None
    hash_error: str = ""
    keys: int | None = None
    """They are counted only if the endpoints disagree."""


@final
class ProbeResults(NamedTuple):
    """The probes, a sentence about how they contradict each other, and why their data was not compared."""

    probes: Sequence[EndpointProbe] = ()
    conflict: str = ""
    why_unhashed: str = ""

    @property
    def has_hidden_split(self) -> bool:
        """Whether the sides have one cluster ID, so that the other checks mix up their members."""
        return self.conflict not in ("", OTHER_CLUSTER_ID)


def is_excused(error: EtcdError) -> bool:
    """Return whether a check lacks a permission or a method, or has met a rate limit or a compaction."""
    return is_denied(error.message) or error.code in (UNIMPLEMENTED, RESOURCE_EXHAUSTED, OUT_OF_RANGE)


async def compare(
    client: AsyncClient, endpoints: Sequence[str], tls: Tls | None, is_repeated: bool
) -> ProbeResults:
    """Probe the endpoints. A conflict must last, because an election or a restart causes one for a moment."""
    found = await _compare_once(client, endpoints, tls, is_repeated)
    before = _uneven_revisions(found.probes)
    if found.has_hidden_split or before:
        await asyncio.sleep(limits.CONFIRM_CONFLICT_SECONDS)
        found = await _compare_once(client, endpoints, tls, is_repeated)
    if not found.conflict:  # a member that only lagged has caught up, because it has served a read since
        lasting = [text for text, now in _uneven_revisions(found.probes).items() if before.get(text) == now]
        found = found._replace(conflict=lasting[0] if lasting else "")
    if found.conflict and found.why_unhashed == _JUST_COMPACTED:  # the conflict explains the difference
        found = found._replace(why_unhashed="")
    if found.conflict:
        await asyncio.gather(*(_count_keys(client, probe) for probe in found.probes))
    if found.conflict == OTHER_DATA and all(probe.keys == 0 for probe in found.probes):
        return ProbeResults(found.probes)  # the releases of etcd hash a store without keys differently
    return found


async def _compare_once(
    client: AsyncClient, endpoints: Sequence[str], tls: Tls | None, is_repeated: bool
) -> ProbeResults:
    probes = await asyncio.gather(*(_probe(client, endpoint, tls) for endpoint in endpoints))
    serving = [probe for probe in probes if not probe.problem]
    conflict = conflict_among(probes)
    if conflict or len(serving) < 2:
        return ProbeResults(probes, conflict)
    newest = max(probe.revision for probe in serving)
    term = max(map(_term_of_leader, serving))
    await asyncio.gather(*(read_with_retry(client, probe) for probe in serving))
    serving = [probe for probe in serving if not probe.problem]
    if any(0 < _term_of_leader(probe) < term for probe in serving):
        return ProbeResults(probes, "One still serves in a term that has ended for another.")
    if any(0 < probe.revision < newest for probe in serving):
        return ProbeResults(probes, STALE_READ)
    max_bytes = limits.REPEATEDLY_READ_BYTES if is_repeated else limits.HASHED_BYTES
    why_unhashed = await _add_hashes(client, serving, newest, max_bytes)
    differs = _is_ambiguous(probe.data_hash for probe in serving if probe.data_hash)
    return ProbeResults(probes, OTHER_DATA if differs else "", why_unhashed)


def conflict_among(probes: Sequence[EndpointProbe]) -> str:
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


def _uneven_revisions(probes: Sequence[EndpointProbe]) -> dict[str, list[int]]:
    """Return the compaction and auth revisions if they differ, by the conflict that this would mean."""
    found = {
        OTHER_COMPACTION: [probe.data_hash.revisions[0] for probe in probes if probe.data_hash],
        OTHER_USERS: [probe.auth_revision for probe in probes if probe.auth_revision and not probe.problem],
    }
    return {conflict: revisions for conflict, revisions in found.items() if len(set(revisions)) > 1}


def _term_of_leader(probe: EndpointProbe) -> int:
    return probe.status.raftTerm if probe.status and probe.status.leader else 0


def _is_ambiguous(pairs: Iterable[tuple[Hashable, Hashable]]) -> bool:
    """Return whether any key appears with two different values."""
    distinct = set(pairs)
    return len(dict(distinct)) < len(distinct)


async def _probe(client: AsyncClient, endpoint: str, tls: Tls | None) -> EndpointProbe:
    probe = EndpointProbe(endpoint)
    await add_identity(client, probe)
    await asyncio.gather(add_start_time(probe, tls), read_with_retry(client, probe))
    return probe


async def add_identity(client: AsyncClient, probe: EndpointProbe) -> None:
    """Add the status, and what a member of Kvorum says about itself and the caller."""
    await _add_status(client, probe)
    with suppress(EtcdError):
        vitals = await inspect.vitals(client, probe.endpoint)
        probe.is_restricted, probe.auth_revision = not vitals.is_root, vitals.auth_revision
        if vitals.instance and vitals.repair.member_id:
            probe.instance = vitals.repair.member_id, vitals.instance


async def add_start_time(probe: EndpointProbe, tls: Tls | None) -> None:
    """Identify the process by its metrics, unless it has reported its instance."""
    if probe.instance is None:
        with suppress(NoResponseError):
            lines = await metric_lines.read(probe.endpoint, tls)
            if lines.member_id():
                probe.start_time = lines.member_id(), lines.total(_START_TIME)


async def _add_status(client: AsyncClient, probe: EndpointProbe) -> None:
    probe.status = None
    with suppress(EtcdError):
        request, response = pb.StatusRequest(), pb.StatusResponse
        probe.status = await client.call("Maintenance/Status", request, response, endpoint=probe.endpoint)


async def read_with_retry(client: AsyncClient, probe: EndpointProbe) -> None:
    """Retry a read that fails, as a client does after an election."""
    if probe.status and not probe.status.leader:
        probe.problem = "it has no leader"
        return
    for _ in range(2):
        probe.problem, probe.revision, probe.members = "", 0, ()
        try:
            await read_once(client, probe)
        except EtcdError as error:
            probe.problem = without_advice(problem_of(error))
        else:
            return


async def read_once(client: AsyncClient, probe: EndpointProbe) -> None:
    """Read the member list, which needs no permission, and then a key. Raises EtcdError.

    etcd 3.4 lists members without a quorum, but confirms it before it checks the permission for a key, so its
    refusal also shows that it serves. Behind a gRPC proxy, a refusal leaves both facts unknown.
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
            is_anonymous_at_proxy = error.message == ERR_USER_EMPTY.message and not probe.members
            if is_anonymous_at_proxy or not (is_denied(error.message) or is_rate_limited):
                raise
    await _add_status(client, probe)
    if not probe.revision and probe.status and probe.status.header.member_id == listed.header.member_id:
        probe.revision = probe.status.header.revision


async def _add_hashes(
    client: AsyncClient, probes: Sequence[EndpointProbe], revision: int, max_bytes: int
) -> str:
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
    if len({probe.data_hash.revisions[1] for probe in probes if probe.data_hash}) > 1:  # a write has arrived
        reason = await _hash_all(client, probes, pb.HashKVRequest(revision=revision))
    return reason


async def _hash_all(client: AsyncClient, probes: Sequence[EndpointProbe], request: pb.HashKVRequest) -> str:
    async def add(probe: EndpointProbe) -> str:
        try:
            found = await client.with_timeout(limits.HASH_SECONDS).call(
                "Maintenance/HashKV", request, pb.HashKVResponse, endpoint=probe.endpoint
            )
        except EtcdError as error:
            probe.hash_error = "" if is_excused(error) else error.message
            return _NEEDS_ROOT if is_denied(error.message) else error.message
        last = request.revision or found.hash_revision or found.header.revision
        probe.data_hash = DataHash((max(0, found.compact_revision), last), found.hash)
        return ""

    if errors := [error for error in await asyncio.gather(*map(add, probes)) if error]:
        return errors[0]
    is_comparable = len({probe.data_hash.revisions for probe in probes if probe.data_hash}) <= 1
    return "" if is_comparable else _JUST_COMPACTED


async def _count_keys(client: AsyncClient, probe: EndpointProbe) -> None:
    with suppress(EtcdError):
        request = pb.RangeRequest(key=b"\0", range_end=b"\0", count_only=True, serializable=True)
        patient = client.with_timeout(limits.SIZES_SECONDS if probe.status else limits.STATUS_SECONDS)
        found = await patient.call("KV/Range", request, pb.RangeResponse, endpoint=probe.endpoint)
        probe.keys = found.count
