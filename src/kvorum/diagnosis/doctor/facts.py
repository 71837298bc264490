"""Gathers the facts that ``checks.py`` judges. No call adds a log entry, and only a login needs a quorum."""

import asyncio
import math
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from os import fspath
from types import MappingProxyType
from typing import Final, NamedTuple, final

from kvorum.base.findings import FILES_ARE_DELETED
from kvorum.base.limits import RECENT_ELECTION_SECONDS, RECENT_SYNC_SECONDS, SLOW_SYNC_SECONDS
from kvorum.base.urls import is_loopback
from kvorum.client import (
    AsyncClient,
    DeadlineExceededError,
    EtcdError,
    ListedMember,
    Status,
    Tls,
    UnavailableError,
)
from kvorum.client.address import Address, parse_address
from kvorum.diagnosis import inspect, leases, limits, metric_lines, other_data, repair_status
from kvorum.diagnosis.doctor.balancers import look_behind
from kvorum.diagnosis.doctor.key_space import KeySpace, measure_keys
from kvorum.diagnosis.doctor.probes import DIFFERENT_HISTORIES, ProbeResults, compare
from kvorum.diagnosis.doctor.reach import Reach, full_members, health_at, reach_of, unanswered
from kvorum.diagnosis.leases import LeaseSample
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import (
    GivenEndpoints,
    LocatedMember,
    alarms_of,
    ask_endpoints,
    is_among,
    is_barred,
    is_corrupt,
    is_denied,
    locate_from,
    problem_of,
    sort_endpoints,
    without_advice,
)
from kvorum.diagnosis.metric_lines import MetricLines
from kvorum.diagnosis.other_data import OtherData
from kvorum.diagnosis.releases import MemberRelease, release_in_metrics, release_in_vitals
from kvorum.diagnosis.repair_status import Sighting, sightings
from kvorum.errors import ERR_INVALID_AUTH_TOKEN, ERR_USER_EMPTY
from kvorum.net.tls.expiry.dates import CertificateExpiry, expiries_in, expiry_of
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.checkup_pb2 import CurrentProblem, RepairStatus, VitalsResponse

_FSYNC: Final = "etcd_disk_wal_fsync_duration_seconds"
_KEYS: Final = "etcd_debugging_mvcc_keys_total"
_VITALS: Final = ("disk", "elections", "quota", "history", "leases", "certificates", "access", "archive")
"""The checks that need more than a status."""
_NEWER_VITALS: Final = ("leases", "data besides keys", "v2 access", "audit-log", "failures of jobs")
"""The checks for which a member without ``last_field`` sends nothing."""
_ONLY_IN_VITALS: Final = ("auth revision", "watches", "lease renewals", "v2 requests")
"""The parts of the symptoms that are not judged on etcd."""
_NO_LIMIT: Final = "no limit"


@final
class RecentSyncs(NamedTuple):
    """The slow syncs of the log within ``window_seconds``, and the age of the sync that runs now."""

    window_seconds: float
    slow: int = 0
    slow_seconds: float = 0.0
    stalled_seconds: float = 0.0
    cpu_seconds: float = 0.0
    disk_seconds: float = 0.0
    """The parts of ``slow_seconds`` with a known cause. etcd and earlier releases report neither."""


@final
@dataclass
class MemberFacts:
    """What is known of a member. The defaults cause no finding."""

    member: ListedMember
    endpoint: str = ""
    status: Status | None = None
    problem: str = ""
    """Why there is no status."""
    is_hidden: bool = False
    """Whether the caller's settings or permissions cause the problem, so that the member may be healthy."""
    is_given: bool = False
    """Whether ``endpoint`` is one of the caller's endpoints."""
    is_kvorum: bool = False
    release: MemberRelease = field(default_factory=MemberRelease)
    vitals: VitalsResponse | None = None
    metrics: tuple[MetricLines, MetricLines] | None = None
    """For etcd, two readings that are ``WATCH_DISK_SECONDS`` apart."""
    behind_entries: int = 0
    """The committed entries that it had not applied after ``CATCH_UP_SECONDS``."""
    disk: RecentSyncs = field(default_factory=lambda: RecentSyncs(RECENT_SYNC_SECONDS))
    elections: int = 0
    quota_bytes: int = 0
    used_bytes: int = 0
    """What counts for the quota: the data in Kvorum, and the file in etcd."""
    compact_revision: int = 0
    uncompacted_seconds: float = 0.0
    """The time since the last compaction or the start. It is 0 if the member compacts by itself."""
    other_data: Sequence[OtherData] = ()
    keyless_leases: int = 0
    """For etcd, this is a lower bound."""
    key_space: KeySpace | None = None
    """One voter has it, if the quota may be a finding."""
    lease_sample: LeaseSample | None = None
    """One voter has it, if leases without keys may be a finding."""
    keys: int | None = None
    """The number of keys in the index. Kvorum is asked only during the alarm CORRUPT."""
    data_hash: tuple[int, int] | None = None
    """The compacted revision and the hash of the keys. Only the alarm CORRUPT makes members compute it."""
    lost_audit_lines: int = 0
    audit_loss_age_seconds: float = 0.0
    is_v2_open: bool = False
    """Whether the v2 API admits everyone although the v3 API requires authentication."""
    certificates: list[CertificateExpiry] = field(default_factory=list)
    open_client_urls: Sequence[str] = ()
    open_peer_urls: Sequence[str] = ()
    archive_lag_seconds: float = 0.0
    archive_max_lag_seconds: float = 0.0
    """0 without an archive."""
    encrypts_archive: bool = False
    problems: Sequence[CurrentProblem] = ()
    """The lasting failures that the member itself reports."""
    repair: RepairStatus | None = None
    """None for etcd and older releases."""
    settings: dict[str, str] = field(default_factory=dict)
    """The known values of the flags that must agree between members."""
    heartbeat_interval_ms: int = 0
    election_timeout_ms: int = 0
    other_tokens: Sequence[int] = ()
    """The peers that have self-repair like this member, but another cluster token."""
    unchecked: dict[str, str] = field(default_factory=dict)
    """The reasons, by the names of the checks that could not be made."""


@final
class Facts(NamedTuple):
    """A cluster at ``now``, in seconds since 1970. Without members, there is a ``problem`` or a proxy."""

    now: float
    members: Sequence[MemberFacts]
    own_certificates: Sequence[CertificateExpiry] = ()
    problem: str = ""
    leaderless: Sequence[str] = ()
    """The endpoints that have no leader. They are only asked if no member lists the members."""
    reach: Reach = Reach()
    given: GivenEndpoints = GivenEndpoints()
    sightings: Sequence[Sighting] = ()
    """The members that answer only over HTTP, because they wait, or because no login is possible."""
    with_leader: Sequence[str] = ()
    """The endpoints that were asked for ``leaderless``, and have a leader."""
    probed: ProbeResults = ProbeResults()
    silent: Mapping[str, str] = MappingProxyType({})
    """The addresses that should serve gRPC but do not, with the reasons: the caller's endpoints, and
    advertised URLs at which ``/health`` reports a failure."""
    only_http: Sequence[str] = ()
    """The caller's endpoints that pass ``/health`` without gRPC, as ``--listen-client-http-urls`` do."""
    without_files: Sequence[str] = ()
    """The endpoints whose ``/health`` reports deleted files. Such members refuse the logins of others."""

    @property
    def is_behind_proxy(self) -> bool:
        """Whether the endpoints are gRPC proxies, which hide the members."""
        return not self.members and bool(self.probed.probes)


async def gather(
    client: AsyncClient, endpoints: Sequence[Address], tls: Tls | None, *, is_repeated: bool = False
) -> Facts:
    """Return the facts, without the costly ones if ``is_repeated``.

    Raises:
        EtcdError: The cluster refuses the caller.
    """
    own = await asyncio.to_thread(expiries_in, "caller", fspath(tls.cert), fspath(tls.ca)) if tls else []
    client = client.with_timeout(limits.STATUS_SECONDS)
    answers = await ask_endpoints(client, endpoints)
    given = sort_endpoints(answers)
    try:
        located = await locate_from(client, answers, has_tls=tls is not None)
    except EtcdError as error:
        is_silent = isinstance(error, (UnavailableError, DeadlineExceededError))
        if not is_silent and error.message != ERR_INVALID_AUTH_TOKEN.message:
            raise
        lacks, full, seen, health = await asyncio.gather(
            asyncio.gather(*(_lacks_leader(address.endpoint, tls) for address in endpoints)),
            full_members((), endpoints, tls),
            sightings((), endpoints, tls),
            health_at(endpoints, tls),
        )
        leaderless = [address.endpoint for address, is_so in zip(endpoints, lacks, strict=True) if is_so]
        led = [address.endpoint for address, is_so in zip(endpoints, lacks, strict=True) if is_so is False]
        facts = Facts(time.time(), (), own, error.message, leaderless, Reach(full=full), given, seen, led)
        if not (deleted := [at for at, why in health.items() if FILES_ARE_DELETED in why]) and not is_silent:
            raise
        return facts._replace(without_files=deleted)
    located = [one for one in located if one.member.id]
    committed = max((one.status.raft_index for one in located if one.status), default=0)
    silent = [at for at in unanswered(located, endpoints, tls) if _is_silent(answers.get(at, ""))]
    probed, (health, of_given), members, reach, full, seen = await asyncio.gather(
        compare(client, _readable(answers, located), tls, is_repeated),
        asyncio.gather(health_at(silent, tls), health_at(() if is_repeated else endpoints, tls)),
        asyncio.gather(*(_of_member(client, one, tls, committed) for one in located)),
        reach_of(client, located, tls),
        full_members(located, endpoints, tls),
        sightings(located, endpoints, tls),
    )
    own_cluster = {0, *(one.status.cluster_id for one in located if one.status)}
    seen = [one for one in seen if one.status.cluster_id in own_cluster or len(own_cluster) == 1]
    for one in members:
        one.is_given = any(one.endpoint == address.endpoint for address in endpoints)
    await asyncio.gather(_add_etcds_leases(client, members), _add_hashes(client, members, tls))
    await _add_uses_of_space(client, members, is_repeated)
    if is_corrupt(one.status for one in members if one.status):
        if probed.conflict in DIFFERENT_HISTORIES:  # the alarm's finding shows the sides, and the remedy
            probed = probed._replace(conflict="")
    elif not is_repeated:
        learners = [at.endpoint for at, one in answers.items() if isinstance(one, Status) and one.is_learner]
        probed = await look_behind(client, probed, learners, tls)
    facts = Facts(time.time(), members, own, reach=replace(reach, full=full), given=given, sightings=seen)
    deleted = [at for at, why in (health | of_given).items() if FILES_ARE_DELETED in why]
    return _with_silent(facts._replace(probed=probed, without_files=deleted), answers, health)


def _is_silent(answer: Status | str) -> bool:
    return isinstance(answer, str) and not is_denied(answer)


def _readable(answers: Mapping[Address, Status | str], located: Sequence[LocatedMember]) -> list[str]:
    """Return where an endpoint or a voter responds. A learner refuses linearizable reads by design."""
    learner_urls = [url for one in located if one.member.is_learner for url in one.member.client_urls]
    given = [
        at.endpoint
        for at, answer in answers.items()
        if not _is_silent(answer)
        and not (answer.is_learner if isinstance(answer, Status) else is_among(at.endpoint, learner_urls))
    ]
    voters = [one.endpoint for one in located if one.status and not one.status.is_learner]
    return list(dict.fromkeys([*given, *voters]))


def _with_silent(facts: Facts, answers: Mapping[Address, Status | str], health: Mapping[str, str]) -> Facts:
    silent = {at.endpoint: without_advice(str(one)) for at, one in answers.items() if _is_silent(one)}
    advertised = [url for one in facts.members if not one.status for url in one.member.client_urls]
    only_http = [at for at in silent if health.get(at) == "" and not is_among(at, advertised)]
    silent = {at: problem for at, problem in silent.items() if at not in only_http}
    for endpoint, reason in health.items():
        if reason and (endpoint in silent or not is_among(endpoint, silent)):
            silent[endpoint] = f"it responds only to health probes, and reports: {reason}"
    return facts._replace(silent=silent, only_http=only_http)


async def _add_uses_of_space(client: AsyncClient, members: Sequence[MemberFacts], is_repeated: bool) -> None:
    """Measure the keys and list the leases only if a finding may need them, because both take long."""
    voters = [one for one in members if one.status and not one.member.is_learner]
    count = max((one.keyless_leases for one in members), default=0)
    is_full = alarms_of(one.status for one in members if one.status) or any(
        one.used_bytes >= limits.QUOTA_WARNING_SHARE * one.quota_bytes > 0 for one in members
    )
    if voters and is_full and (not is_repeated or voters[0].used_bytes <= limits.REPEATEDLY_READ_BYTES):
        voters[0].key_space = await measure_keys(client)
    if voters and count >= (1 if is_full else limits.LEAKED_LEASES):
        try:
            patient = client.with_timeout(limits.SIZES_SECONDS)
            voters[0].lease_sample = await leases.sample(patient, voters[0].endpoint)
        except EtcdError as error:
            voters[0].unchecked["TTLs of leases"] = error.message


async def _add_etcds_leases(client: AsyncClient, members: Sequence[MemberFacts]) -> None:
    """Ask one voter for the list, unless Kvorum has counted the leases. Each key has at most one lease."""
    voters = [one for one in members if one.status and not one.member.is_learner]
    if not voters or any(one.is_kvorum for one in members):
        return
    facts = voters[0]
    try:
        facts.other_data = await other_data.of_etcd(client, facts.endpoint)
    except EtcdError as error:
        facts.unchecked["leases"] = error.message
        return
    if facts.keys is not None:
        facts.keyless_leases = max(0, sum(one.records for one in facts.other_data) - facts.keys)


async def _add_hashes(client: AsyncClient, members: Sequence[MemberFacts], tls: Tls | None) -> None:
    """Hash the keys of each member if the alarm CORRUPT is raised. The cluster refuses writes meanwhile.

    Each hashes up to its own revision. At a common one, a member that lacks the newest writes looks healthy.
    """

    async def add(facts: MemberFacts) -> None:
        request = pb.HashKVRequest()
        try:
            found = await client.with_timeout(limits.HASH_SECONDS).call(
                "Maintenance/HashKV", request, pb.HashKVResponse, endpoint=facts.endpoint
            )
        except EtcdError as error:
            facts.unchecked["hash"] = error.message
        else:
            facts.data_hash = max(0, found.compact_revision), found.hash
        with suppress(NoResponseError):  # a range cannot count them during the alarm
            facts.keys = int((await metric_lines.read(facts.endpoint, tls)).total(_KEYS))

    if is_corrupt(one.status for one in members if one.status):
        await asyncio.gather(*(add(one) for one in members if one.status))


async def _lacks_leader(endpoint: str, tls: Tls | None) -> bool | None:
    """Ask without a login, because a login needs a leader. Returns None if that is unknown."""
    with suppress(NoResponseError, TimeoutError):
        async with asyncio.timeout(limits.WATCH_DISK_SECONDS):
            page = (await metric_lines.fetch(endpoint, tls)).body
            if b"\netcd_server_has_leader 0" in page:
                return True
            is_learner = b"\netcd_server_is_learner 1" in page  # a learner never forgets a leader
            if b"\netcd_server_has_leader 1" in page and not is_learner:
                return False
    return None


async def _of_member(
    client: AsyncClient, found: LocatedMember, tls: Tls | None, committed: int
) -> MemberFacts:
    facts = MemberFacts(found.member, found.endpoint, found.status, without_advice(found.problem))
    if found.status is None:
        problem = found.problem
        facts.is_hidden = is_denied(problem) or (is_barred(problem) and "expired" not in problem)
        if facts.is_hidden:
            facts.unchecked["everything"] = facts.problem
        return facts
    await asyncio.gather(_add_lag(client, facts, committed), _add_vitals(client, facts, found.status, tls))
    return facts


async def _add_lag(client: AsyncClient, facts: MemberFacts, committed: int) -> None:
    """Wait until the member has applied an index. Also renew its status, which may be seconds old."""
    deadline = time.monotonic() + limits.CATCH_UP_SECONDS
    while True:
        is_last = time.monotonic() >= deadline
        try:
            facts.status = await client.maintenance.status(facts.endpoint)
        except EtcdError as error:
            facts.status, facts.problem = None, without_advice(problem_of(error))
            return
        facts.behind_entries = max(0, committed - facts.status.raft_applied_index)
        if is_last or not facts.behind_entries:
            return
        await asyncio.sleep(limits.CATCH_UP_SECONDS / limits.CATCH_UP_CHECKS)


async def _add_vitals(client: AsyncClient, facts: MemberFacts, status: Status, tls: Tls | None) -> None:
    try:
        _add_kvorums(facts, status, await inspect.vitals(client, facts.endpoint))
    except EtcdError as error:
        # A learner of etcd refuses all streams, also those that it does not know.
        if isinstance(error, inspect.NeedsKvorumError) or status.is_learner:
            await asyncio.gather(_add_etcds(facts, status, tls), _add_etcds_access(client, facts, tls))
        else:
            facts.unchecked |= dict.fromkeys(_VITALS, str(error))
            facts.repair = await repair_status.fetch(parse_address(facts.endpoint), tls)


def _add_kvorums(facts: MemberFacts, status: Status, vitals: VitalsResponse) -> None:
    facts.disk = RecentSyncs(
        RECENT_SYNC_SECONDS,
        vitals.slow_syncs,
        vitals.slow_sync_seconds,
        vitals.stalled_seconds,
        vitals.slow_sync_cpu_seconds,
        vitals.slow_sync_disk_seconds,
    )
    facts.vitals = vitals
    facts.release = release_in_vitals(vitals)
    facts.elections, facts.problems = vitals.elections, list(vitals.problems)
    facts.repair = vitals.repair if vitals.HasField("repair") else None
    facts.quota_bytes = vitals.quota_bytes
    facts.used_bytes = vitals.quota_used_bytes or status.size_in_use_bytes
    facts.is_kvorum, facts.is_v2_open = True, vitals.is_auth_enabled and vitals.v2_ignores_auth
    facts.other_data, facts.keyless_leases = other_data.in_vitals(vitals), vitals.keyless_leases
    facts.lost_audit_lines = vitals.lost_audit_lines
    facts.audit_loss_age_seconds = vitals.audit_loss_age_seconds
    facts.compact_revision = max(0, vitals.compact_revision)
    facts.uncompacted_seconds = vitals.uncompacted_seconds
    facts.archive_lag_seconds = vitals.archive_lag_seconds
    facts.archive_max_lag_seconds = vitals.archive_max_lag_seconds
    facts.encrypts_archive = vitals.encrypts_archive
    facts.certificates = [
        CertificateExpiry(used.use, used.file, used.subject, used.end_seconds, "", used.begin_seconds)
        for used in vitals.certificates
    ]
    facts.open_client_urls, facts.open_peer_urls = list(vitals.open_client_urls), list(vitals.open_peer_urls)
    _add_settings(facts, vitals)
    if not vitals.last_field:
        facts.unchecked |= dict.fromkeys(_NEWER_VITALS, "its release of Kvorum does not report this")
    if not vitals.is_root:
        facts.unchecked |= dict.fromkeys(("certificates", "access"), "only root may see this")


def _add_settings(facts: MemberFacts, vitals: VitalsResponse) -> None:
    facts.settings = {
        "quota-backend-bytes": str(vitals.quota_bytes or _NO_LIMIT),
        "archive-url": "set" if vitals.archive_max_lag_seconds else "not set",
    }
    if vitals.last_field < VitalsResponse.PEERS_WITH_OTHER_TOKEN_FIELD_NUMBER:
        return
    facts.settings |= {
        "max-learners": str(vitals.max_learners),
        "max-request-bytes": str(vitals.max_request_bytes),
        "max-txn-ops": str(vitals.max_txn_ops),
        "auth-token": vitals.auth_token_type,
    }
    facts.heartbeat_interval_ms = vitals.heartbeat_interval_ms
    facts.election_timeout_ms = vitals.election_timeout_ms
    facts.other_tokens = list(vitals.peers_with_other_token)


async def _add_etcds(facts: MemberFacts, status: Status, tls: Tls | None) -> None:
    facts.unchecked |= dict.fromkeys(_ONLY_IN_VITALS, "doctor judges this only with Kvorum's own report")
    if any(url.startswith("https") for url in (facts.endpoint, *facts.member.peer_urls)):
        facts.unchecked["certificates"] = "etcd shows only that of its client port"
    try:
        first = await metric_lines.fetch(facts.endpoint, tls)
        await asyncio.sleep(limits.WATCH_DISK_SECONDS)
        second = await metric_lines.fetch(facts.endpoint, tls)
    except NoResponseError as error:
        facts.unchecked |= dict.fromkeys(("disk", "elections", "quota", "history", "leases"), str(error))
        return
    if certificate := second.certificate and expiry_of(second.certificate, "client port"):
        facts.certificates = [certificate]
    before, after = (MetricLines(one.body.decode("latin-1")) for one in (first, second))
    add_metrics(facts, status, before, after, time.time())


def add_metrics(
    facts: MemberFacts, status: Status, before: MetricLines, after: MetricLines, now: float
) -> None:
    """Add what two readings of etcd's metrics say. They are ``WATCH_DISK_SECONDS`` apart."""
    facts.metrics = before, after
    facts.release = release_in_metrics(after)
    facts.quota_bytes = int(after.total("etcd_server_quota_backend_bytes"))
    if facts.quota_bytes:
        facts.settings["quota-backend-bytes"] = str(facts.quota_bytes) if facts.quota_bytes > 0 else _NO_LIMIT
    facts.used_bytes = status.size_bytes
    facts.keys = int(after.total(_KEYS))
    facts.compact_revision = int(after.total("etcd_debugging_mvcc_compact_revision"))
    started = after.total("process_start_time_seconds")
    compacted = after.total("etcd_debugging_mvcc_db_compaction_last")
    if compacted or not facts.compact_revision:  # older releases do not say when they have compacted
        facts.uncompacted_seconds = now - (compacted or started)
    changes = "etcd_server_leader_changes_seen_total"
    is_young = now - started <= RECENT_ELECTION_SECONDS
    facts.elections = int(after.total(changes) - (1 if is_young else before.total(changes)))
    if not is_young and after.total(changes) > limits.FREQUENT_ELECTIONS:
        facts.unchecked["elections"] = f"etcd does not say when its {after.total(changes):.0f} elections were"
    old, new = before.timings(_FSYNC), after.timings(_FSYNC)
    within = {bound: count - old.within.get(bound, 0) for bound, count in sorted(new.within.items())}
    if within[math.inf] <= 0:
        facts.unchecked["disk"] = "etcd shows only totals, and no sync has completed during the check"
        return
    fast = fast_seconds = 0.0
    for bound, count in within.items():
        if bound <= SLOW_SYNC_SECONDS:
            fast, fast_seconds = count, fast_seconds + (count - fast) * bound
    if slow := int(within[math.inf] - fast):
        seconds = max(new.total_seconds - old.total_seconds - fast_seconds, slow * SLOW_SYNC_SECONDS)
        facts.disk = RecentSyncs(limits.WATCH_DISK_SECONDS, slow, seconds)


async def _add_etcds_access(client: AsyncClient, facts: MemberFacts, tls: Tls | None) -> None:
    """Try a read if the caller is anonymous. etcd would add a log entry for ``AuthStatus``."""
    urls = [url for url in facts.member.client_urls if _is_remote(url)]
    peer_urls = [url for url in facts.member.peer_urls if _is_remote(url)]
    facts.open_peer_urls = [url for url in peer_urls if url.startswith("http:")]
    if not urls or client._session._token:
        return
    if tls and tls.cert:
        facts.unchecked["access"] = "etcd does not say whether it requires certificates"
        return
    try:
        request = pb.RangeRequest(key=b"\0", serializable=True)
        await client.call("KV/Range", request, pb.RangeResponse, endpoint=facts.endpoint)
    except EtcdError as error:
        if error.message != ERR_USER_EMPTY.message:
            facts.unchecked["access"] = error.message
    else:
        facts.open_client_urls = urls


def _is_remote(url: str) -> bool:
    try:
        address = parse_address(url)
    except ValueError:
        return False
    return not address.path and not is_loopback(address.host)
