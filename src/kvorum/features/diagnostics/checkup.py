"""The service ``kvorumpb.Checkup``: the facts about this member that ``kvorumctl doctor`` judges."""

import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, final

from kvorum import __version__
from kvorum.advice.messages import encodable, problem_messages
from kvorum.base.limits import RECENT_ELECTION_SECONDS
from kvorum.base.urls import Url, is_loopback
from kvorum.features.diagnostics.failed_work import FailedWorkReporter
from kvorum.features.diagnostics.outcomes import client_text
from kvorum.features.host import Host
from kvorum.net.calls import Caller
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.tls.expiry.monitor import ExpiryMonitor
from kvorum.net.tls.info import TlsInfo
from kvorum.proto import checkup_pb2 as pb
from kvorum.runtime.system.build import COMMIT
from kvorum.server.observe.slow_syncs import SlowSyncs, causes_of
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import EVENT_TABLE, NODE_TABLE
from kvorum.storage.wal.writer import WalWriter
from kvorum.telemetry.work_kinds import REFUSAL_KINDS

_LEASES: Final = "leases"
_OTHER_TABLES: Final = {
    _LEASES: ((b"lease",), ()),
    "users and roles": ((b"authUsers", b"authRoles"), ()),
    "v2 keys": ((NODE_TABLE,), (EVENT_TABLE,)),
}
"""For each kind of data besides keys: the tables with its records, and further tables that it needs."""


class IntegrityReport(Protocol):
    """The checks of whether the member trusts its data."""

    async def status(self, *, is_root: bool) -> pb.RepairStatus: ...
    def peers_with_other_token(self) -> Iterable[int]: ...


@final
@dataclass(frozen=True, kw_only=True)
class CheckupSources:
    """The parts of a member that only a checkup asks."""

    expiry: ExpiryMonitor
    integrity: IntegrityReport
    writer: WalWriter
    syncs: SlowSyncs
    features: Sequence[Callable[[pb.VitalsResponse], None]]
    """Each adds the facts of another feature to a response."""


@final
class CheckupService:
    """The handler. Each user gets the numbers. Only root gets files, names and addresses."""

    def __init__(self, host: Host, sources: CheckupSources, work: FailedWorkReporter) -> None:
        self._config: Final = host.config
        self._node: Final = host.node
        self._gate: Final = host.v3.gate
        self._peers: Final = host.peers
        self._sources: Final = sources
        self._work: Final = work
        self._started: Final = host.node.timers.time()
        self._instance: Final = secrets.randbits(64) or 1

    async def vitals(self, call: StreamCall) -> None:
        await call.read()  # the request has no fields
        await self._sources.expiry.reload()
        response, config, users = self._numbers(), self._config, self._gate.users
        if not users.enabled or users.refuses_admin(self._gate.user_of(call)) is None:
            response.is_root = True
            response.auth_revision = self._node.auth.store.revision
            response.v2_ignores_auth = self._gate.v2_login is not None and self._gate.v2_refusal is None
            for expiry in self._sources.expiry.certificates(time.time()):
                response.certificates.add(
                    use=expiry.used_by(expiry.use).use,
                    file=encodable(expiry.file),
                    subject=expiry.subject,
                    end_seconds=expiry.end_seconds,
                    begin_seconds=expiry.begin_seconds,
                )
            response.open_peer_urls.extend(_open(config.listen_peer_urls, config.peer_tls))
            if not users.enabled and self._gate.v2_refusal is None:
                response.open_client_urls.extend(_open(config.client_ports, config.client_tls))
        now = self._node.timers.time()
        response.problems.extend(
            problem_messages(self._node.problems.current(), now, is_root=response.is_root)
        )
        response.repair.CopyFrom(await self._sources.integrity.status(is_root=response.is_root))
        self._add_other_data(response)
        self._add_settings(response)
        self._add_refusals(response)
        response.failed_work.extend(await self._work.report(is_root=response.is_root))
        await call.write(response.SerializeToString())

    def _numbers(self) -> pb.VitalsResponse:
        node, config, slow = self._node, self._config, self._sources.syncs.recent()
        now = node.timers.time()
        of_cpu, of_disk = causes_of(slow, node.ready.timeline.stalls)
        compacted = node.background_jobs.compaction_times.last_ended or self._started
        compacts = config.compaction_retention() or config.auto_compaction_near_quota
        response = pb.VitalsResponse(
            release=__version__,
            commit=COMMIT,
            instance=self._instance,
            quota_bytes=config.quota_bytes,
            quota_used_bytes=node.store.backend.quota_used_bytes,
            compact_revision=node.store.compact_revision,
            uncompacted_seconds=0 if compacts else now - compacted,
            slow_syncs=len(slow),
            slow_sync_seconds=sum(sync.seconds for sync in slow),
            slow_sync_cpu_seconds=of_cpu,
            slow_sync_disk_seconds=of_disk,
            stalled_seconds=self._sources.writer.stalled_seconds(),
            elections=sum(now - at <= RECENT_ELECTION_SECONDS for at in node.position.elections),
        )
        response.is_auth_enabled = self._gate.users.enabled
        response.keyless_leases = node.lessor.count_without_keys()
        for peer in node.cluster.others():
            response.peers.add(id=peer.id, is_connected=self._peers.active_since(peer.id) is not None)
        for link in self._peers.broken_links():
            response.broken_links.add(source=link.source, target=link.target, stalls=link.stalls)
        for add_facts in self._sources.features:
            add_facts(response)
        return response

    def _add_settings(self, response: pb.VitalsResponse) -> None:
        config = self._config
        response.max_learners = config.max_learners
        response.max_request_bytes = config.max_request_bytes
        response.max_txn_ops = config.max_txn_ops
        response.heartbeat_interval_ms = config.heartbeat_interval_ms
        response.election_timeout_ms = config.election_timeout_ms
        if response.is_auth_enabled:
            response.auth_token_type = config.auth_token.partition(",")[0] or "none"
        response.peers_with_other_token.extend(self._sources.integrity.peers_with_other_token())

    def _add_refusals(self, response: pb.VitalsResponse) -> None:
        refusals = self._gate.refusals
        for port, reason, series in refusals.going_on():
            kind, now = REFUSAL_KINDS[reason], refusals.now()
            found = response.refusals.add(
                port=port,
                reason=reason,
                summary=kind.summary.format(f"{port}s"),
                advice=kind.advice,
                is_urgent=kind.is_urgent,
                count=series.count,
                first_age_seconds=now - series.first_at,
                last_age_seconds=now - series.last_at,
            )
            if response.is_root:
                found.client = encodable(client_text("", Caller("", "", series.address).host))
                found.detail = encodable(series.detail)

    def _add_other_data(self, response: pb.VitalsResponse) -> None:
        backend, v2 = self._node.store.backend, self._node.v2.store
        existing = backend.table_names()
        for kind, (counted, more) in _OTHER_TABLES.items():
            records = sum(len(backend.table(name)) for name in counted if name in existing)
            if NODE_TABLE in counted:  # without keys, the store has /0 with the members, and /1
                records -= 2 + _count_below(v2, "/0")
            if records > 0 and (response.is_root or kind == _LEASES):
                size = sum(backend.table(name).size_bytes for name in (*counted, *more) if name in existing)
                response.other_data.add(kind=kind, records=records, size_bytes=size)


def _count_below(v2: V2Store, path: str) -> int:
    return sum(1 + _count_below(v2, f"{path}/{name}") for name in v2.names_in(path))


def _open(urls: Sequence[Url], tls: TlsInfo) -> list[str]:
    """Return the URLs that other machines can use without a certificate."""
    return [
        str(url)
        for url in urls
        if not (url.is_unix or is_loopback(url.host) or (url.secure and tls.asks_for_certificates))
    ]
