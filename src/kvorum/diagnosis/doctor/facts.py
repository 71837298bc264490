"""Gathers the facts that ``checks.py`` judges. No call adds a log entry, and only a login needs a quorum."""

import asyncio
import math
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from os import fspath
from typing import Final, NamedTuple, final

from kvorum.base.limits import RECENT_ELECTION_SECONDS, SLOW_SYNC_SECONDS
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
from kvorum.diagnosis import inspect, leases, limits, metric_lines, other_data
from kvorum.diagnosis.doctor import repair_status
from kvorum.diagnosis.doctor.as_client import hosts_of, try_advertised, try_token
from kvorum.diagnosis.doctor.balancers import look_behind
from kvorum.diagnosis.doctor.key_space import KeySpace, history_age, measure_keys, seconds_until_full
from kvorum.diagnosis.doctor.observe import AtAddress, observe
from kvorum.diagnosis.doctor.probes import DIFFERENT_HISTORIES, ProbeResults, compare, is_excused
from kvorum.diagnosis.doctor.reach import Reach, reach_of, unanswered, usable_addresses
from kvorum.diagnosis.doctor.repair_status import Sighting, sightings
from kvorum.diagnosis.leases import LeaseSample
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import (
    GivenEndpoints,
    LocatedMember,
    alarms_of,
    ask_endpoints,
    is_among,
    is_corrupt,
    is_denied,
    locate_from,
    problem_of,
    sort_endpoints,
    without_advice,
)
from kvorum.diagnosis.metric_lines import MetricLines
from kvorum.diagnosis.other_data import OtherData
from kvorum.diagnosis.releases import MemberRelease
from kvorum.errors import ERR_INVALID_AUTH_TOKEN, ERR_USER_EMPTY
from kvorum.net.tls.expiry.dates import CertificateExpiry, expiries_in, expiry_of
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.checkup_pb2 import CurrentProblem, RepairStatus, VitalsResponse
from kvorum.telemetry.problem_kinds import FILES_ARE_DELETED

_FSYNC: Final = "etcd_disk_wal_fsync_duration_seconds"
_KEYS: Final = "etcd_debugging_mvcc_keys_total"
_VITALS: Final = ("disk", "elections", "quota", "history", "leases", "certificates", "access", "archive")
"""The checks that need more than a status."""
_ONLY_IN_VITALS: Final = ("auth revision", "watches", "lease renewals", "v2 requests", "refusals")
"""The parts of the symptoms that are not judged on etcd."""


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
    seen: AtAddress | None = None
    """What is at its advertised client URL, or at its endpoint, if it serves at no advertised URL."""
    seen_as_peer: AtAddress | None = None
    """What is at its peer URL in that case."""
    is_kvorum: bool = False
    release: MemberRelease = field(default_factory=MemberRelease)
    report: VitalsResponse = field(default_factory=VitalsResponse)
    """What Kvorum reports. For etcd, this has the fields that can be derived from its metrics."""
    metrics: tuple[MetricLines, MetricLines] | None = None
    """For etcd, two readings that are ``WATCH_DISK_SECONDS`` apart."""
    behind_entries: int = 0
    """The committed entries that it had not applied after ``CATCH_UP_SECONDS``."""
    other_data: Sequence[OtherData] = ()
    key_space: KeySpace | None = None
    """One voter has it, if the quota may be a finding."""
    history_seconds: float = 0.0
    """That voter's ``history_age``."""
    lease_sample: LeaseSample | None = None
    """One voter has it, if leases without keys may be a finding."""
    keys: int | None = None
    """The number of keys in the index. Kvorum is asked only during the alarm CORRUPT."""
    data_hash: tuple[int, int] | None = None
    """The compacted revision and the hash of the keys. Only the alarm CORRUPT makes members compute it."""
    certificates: list[CertificateExpiry] = field(default_factory=list)
    repair: RepairStatus | None = None
    """None for etcd."""
    unchecked: dict[str, str] = field(default_factory=dict)
    """The reasons, by the names of the checks that could not be made."""
    failed: dict[str, str] = field(default_factory=dict)
    """The errors, by the names of the checks that should have been possible."""

    @property
    def is_locked(self) -> bool:
        """Whether it responds, but refuses the caller's token."""
        return ERR_INVALID_AUTH_TOKEN.message in self.problem

    def problem_of(self, *kinds: str) -> CurrentProblem | None:
        return next((problem for problem in self.report.problems if problem.kind in kinds), None)

    def note(self, error: EtcdError, *checks: str) -> None:
        (self.unchecked if is_excused(error) else self.failed).update(dict.fromkeys(checks, error.message))


@final
class Facts(NamedTuple):
    """A cluster at ``now``, in seconds since 1970. Without members, there is a ``problem`` or a proxy."""

    now: float
    members: Sequence[MemberFacts]
    own_certificates: Sequence[CertificateExpiry] = ()
    problem: str = ""
    reach: Reach = Reach()
    given: GivenEndpoints = GivenEndpoints()
    sightings: Sequence[Sighting] = ()
    """The members that answer only over HTTP, because they wait, or because no login is possible."""
    probed: ProbeResults = ProbeResults()
    silent: Mapping[str, AtAddress] = frozendict()
    """What is at the caller's endpoints that do not serve gRPC."""
    without_files: Sequence[str] = ()
    """The endpoints whose ``/health`` reports deleted files. Such members refuse the logins of others."""
    accepts_token: Mapping[str, bool] = frozendict()
    """Whether one new token was valid, by endpoint."""

    @property
    def only_http(self) -> list[str]:
        """The endpoints that pass ``/health`` without gRPC, as ``--listen-client-http-urls`` do."""
        advertised = [url for one in self.members if not one.status for url in one.member.client_urls]
        healthy = [at for at, seen in self.silent.items() if seen.is_healthy and self.members]
        return [at for at in healthy if not is_among(at, advertised)]

    @property
    def statuses(self) -> list[RepairStatus]:
        """What the processes of Kvorum say about themselves, over gRPC or HTTP."""
        return [*filter(None, (one.repair for one in self.members)), *(one.status for one in self.sightings)]

    @property
    def is_behind_proxy(self) -> bool:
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
        silent, seen = await asyncio.gather(_observe_all(endpoints, tls), sightings((), endpoints, tls))
        if not (deleted := _without_files(silent)) and not is_silent:
            raise
        problem = error.message
        return Facts(time.time(), (), own, problem, Reach(), given, seen, ProbeResults(), silent, deleted)
    located = [one for one in located if one.member.id]
    committed = max((one.status.raft_index for one in located if one.status), default=0)
    unanswering = [at.endpoint for at in unanswered(located, endpoints, tls)]
    accepts = await try_token(client, [at for at in (*(one.endpoint for one in located), *unanswering) if at])
    silent_ones = [at for at in endpoints if _is_silent(answers[at])]
    probed, observed, members, reach, seen = await asyncio.gather(
        compare(client, _readable(answers, located), tls, is_repeated),
        _observe_all(silent_ones if is_repeated or not accepts else endpoints, tls),
        asyncio.gather(*(_of_member(client, one, endpoints, tls, committed) for one in located)),
        reach_of(client, located, tls),
        sightings(located, endpoints, tls),
    )
    own_cluster = {0, *(one.status.cluster_id for one in located if one.status)}
    seen = [one for one in seen if one.status.cluster_id in own_cluster or len(own_cluster) == 1]
    for one, probe in product(members, probed.probes):
        if probe.hash_error and probe.endpoint == one.endpoint:
            one.failed["hash"] = probe.hash_error
    await asyncio.gather(_add_etcds_leases(client, members), _add_hashes(client, members, tls))
    await _add_uses_of_space(client, members, is_repeated)
    if is_corrupt(one.status for one in members if one.status):
        if probed.conflict in DIFFERENT_HISTORIES:  # the alarm's finding shows the sides, and the remedy
            probed = probed._replace(conflict="")
    elif not is_repeated:
        learners = [at.endpoint for at, one in answers.items() if isinstance(one, Status) and one.is_learner]
        probed = await look_behind(client, probed, learners, tls)
    silent = {at.endpoint: observed[at.endpoint] for at in silent_ones}
    deleted = _without_files(observed | {one.member.client_urls[0]: one.seen for one in members if one.seen})
    return Facts(time.time(), members, own, "", reach, given, seen, probed, silent, deleted, accepts)


async def _observe_all(addresses: Sequence[Address], tls: Tls | None) -> dict[str, AtAddress]:
    found = await asyncio.gather(*(observe(address, tls) for address in addresses))
    return {address.endpoint: one for address, one in zip(addresses, found, strict=True)}


def _without_files(observed: Mapping[str, AtAddress]) -> list[str]:
    return [at for at, seen in observed.items() if FILES_ARE_DELETED in seen.detail]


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


async def _add_uses_of_space(client: AsyncClient, members: Sequence[MemberFacts], is_repeated: bool) -> None:
    """Measure the keys and list the leases only if a finding may need them, because both take long."""
    voters = [one for one in members if one.status and not one.member.is_learner]
    count = max((one.report.keyless_leases for one in members), default=0)
    is_full = alarms_of(one.status for one in members if one.status) or any(
        one.report.quota_used_bytes >= limits.QUOTA_WARNING_SHARE * one.report.quota_bytes > 0
        for one in members
    )
    may_fill = False
    if voters and (first := voters[0]).is_kvorum and first.status:
        age = await history_age(client, first.endpoint, first.status.revision, first.report)
        first.history_seconds = age
        may_fill = seconds_until_full(first.report, first.report.quota_used_bytes, age) is not None
    if (
        voters
        and (is_full or may_fill)
        and (not is_repeated or voters[0].report.quota_used_bytes <= limits.REPEATEDLY_READ_BYTES)
    ):
        voters[0].key_space = await measure_keys(client)
    if voters and count >= (1 if is_full else limits.LEAKED_LEASES):
        try:
            patient = client.with_timeout(limits.SIZES_SECONDS)
            voters[0].lease_sample = await leases.sample(patient, voters[0].endpoint)
        except EtcdError as error:
            voters[0].note(error, "TTLs of leases")


async def _add_etcds_leases(client: AsyncClient, members: Sequence[MemberFacts]) -> None:
    """Ask one voter for the list, unless Kvorum has counted the leases. Each key has at most one lease."""
    voters = [one for one in members if one.status and not one.member.is_learner]
    if not voters or any(one.is_kvorum for one in members):
        return
    facts = voters[0]
    try:
        facts.other_data = await other_data.of_etcd(client, facts.endpoint)
    except EtcdError as error:
        facts.note(error, "leases")
        return
    if facts.keys is not None:
        facts.report.keyless_leases = max(0, sum(one.records for one in facts.other_data) - facts.keys)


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
            facts.note(error, "hash")
        else:
            facts.data_hash = max(0, found.compact_revision), found.hash
        with suppress(NoResponseError):  # a range cannot count them during the alarm
            facts.keys = int((await metric_lines.read(facts.endpoint, tls)).total(_KEYS))

    if is_corrupt(one.status for one in members if one.status):
        await asyncio.gather(*(add(one) for one in members if one.status))


async def _of_member(
    client: AsyncClient, found: LocatedMember, endpoints: Sequence[Address], tls: Tls | None, committed: int
) -> MemberFacts:
    facts = MemberFacts(found.member, found.endpoint, found.status, without_advice(found.problem))
    facts.is_given = any(found.endpoint == address.endpoint for address in endpoints)
    has_tls = tls is not None or any(address.secured for address in endpoints)
    urls = found.member.client_urls
    addresses = [at for at in usable_addresses(urls, endpoints, tls) if has_tls or not at.secured]
    if found.status:
        await asyncio.gather(
            _add_lag(client, facts, committed), _add_vitals(client, facts, found.status, tls)
        )
    elif is_denied(found.problem) or (urls and not addresses):
        facts.is_hidden, facts.unchecked["everything"] = True, facts.problem
        return facts
    if facts.status and urls and not addresses and not is_among(found.endpoint, urls):
        facts.unchecked["client-urls"] = "they need other TLS settings than the endpoints"
    now = found._replace(status=facts.status)
    facts.seen, facts.seen_as_peer = await try_advertised(client, now, addresses, tls)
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
        _add_kvorums(facts, await inspect.vitals(client, facts.endpoint))
    except EtcdError as error:
        # A learner of etcd refuses all streams, also those that it does not know.
        if isinstance(error, inspect.NeedsKvorumError) or status.is_learner:
            await asyncio.gather(_add_etcds(facts, status, tls), _add_etcds_access(client, facts, tls))
        else:
            facts.note(error, *_VITALS)
            facts.repair = await repair_status.fetch(parse_address(facts.endpoint), tls)


def _add_kvorums(facts: MemberFacts, vitals: VitalsResponse) -> None:
    facts.is_kvorum, facts.report, facts.release = True, vitals, MemberRelease(vitals.release, vitals.commit)
    facts.repair, facts.other_data = vitals.repair, other_data.in_vitals(vitals)
    vitals.compact_revision = max(0, vitals.compact_revision)
    facts.certificates = [
        CertificateExpiry(used.use, used.file, used.subject, used.end_seconds, "", used.begin_seconds)
        for used in vitals.certificates
    ]
    if not vitals.is_root:
        facts.unchecked |= dict.fromkeys(("certificates", "access"), "only root may see this")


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
    facts.metrics, report = (before, after), facts.report
    report.quota_bytes = int(after.total("etcd_server_quota_backend_bytes"))
    report.quota_used_bytes, facts.keys = status.size_bytes, int(after.total(_KEYS))
    report.compact_revision = int(after.total("etcd_debugging_mvcc_compact_revision"))
    started = after.total("process_start_time_seconds")
    compacted = after.total("etcd_debugging_mvcc_db_compaction_last")
    if compacted or not report.compact_revision:  # older etcd does not say when it has compacted
        report.uncompacted_seconds = now - (compacted or started)
    changes = "etcd_server_leader_changes_seen_total"
    is_young = now - started <= RECENT_ELECTION_SECONDS
    report.elections = max(0, int(after.total(changes) - (1 if is_young else before.total(changes))))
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
    report.slow_syncs = slow = max(0, int(within[math.inf] - fast))
    seconds = new.total_seconds - old.total_seconds - fast_seconds
    report.slow_sync_seconds = max(seconds, slow * SLOW_SYNC_SECONDS)


async def _add_etcds_access(client: AsyncClient, facts: MemberFacts, tls: Tls | None) -> None:
    """Try a read if the caller is anonymous. etcd would add a log entry for ``AuthStatus``."""
    urls = [url for url in facts.member.client_urls if not all(map(is_loopback, hosts_of(url)))]
    peer_urls = [url for url in facts.member.peer_urls if not all(map(is_loopback, hosts_of(url)))]
    facts.report.open_peer_urls.extend(url for url in peer_urls if url.startswith("http:"))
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
            facts.note(error, "access")
    else:
        facts.report.open_client_urls.extend(urls)
