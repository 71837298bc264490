"""The part of a member that runs on its opened files: the node, and the services that use it."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final, final

from kvorum import ETCD_VERSION
from kvorum.features.audit.service import AuditService
from kvorum.api.caller import Callers
from kvorum.api.gate import Gate
from kvorum.api.http.debug import PATH as PPROF_PATH
from kvorum.api.http.debug import Profiles, install_vars
from kvorum.api.http.health import HealthHandlers
from kvorum.api.http.version_and_metrics import install_metrics, install_version
from kvorum.features.gateway.handlers import JsonGateway
from kvorum.features.diagnostics.failed_work import FailedWorkReporter
from kvorum.features.diagnostics.load_service import LoadService
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.features.diagnostics.services import InspectService, TimingService
from kvorum.base import limits
from kvorum.base.duration import Duration
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.config.settings import Config
from kvorum.errors import EtcdError
from kvorum.member.assembly import Host, assemble
from kvorum.member.deleted_files import DeletedFiles
from kvorum.member.integrity.shell import IntegrityChecks
from kvorum.member.job_checks import JobChecks
from kvorum.member.peer_connections import ClusterServices, MemberTransport
from kvorum.features.scrub.scrubber import Scrubber
from kvorum.features.scrub.feature import add_scrubber
from kvorum.runtime.services import Step
from kvorum.features.diagnostics.checkup import CheckupService
from kvorum.features.console.relay import MemberConsole
from kvorum.member.serving.interceptors import MemberInterceptors
from kvorum.member.serving.metrics import NodeHealth, bind_links, bind_metrics, take_sample
from kvorum.features.v2.feature import V2Api, discovery_service
from kvorum.member.serving.v3_api import V3Api
from kvorum.member.start import skip_request
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.member.start.catch_up_check import CatchUpCheck
from kvorum.member.start.files import MemberFiles
from kvorum.member.start.opening import Opening
from kvorum.member.start.starting_member import StartingMember
from kvorum.net.grpc.health import NOT_SERVING, SERVING, HealthService
from kvorum.net.grpc.reflection import ReflectionService
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.tls.identity import common_name
from kvorum.runtime.system.cpu_wait import waited_for_cpu
from kvorum.server.clocks.revision_clock import RevisionClock
from kvorum.server.integrity import Cause
from kvorum.features.compaction.schedule import AutoCompaction, ByRevision, Periodic
from kvorum.features.compaction.near_quota import QuotaCompactor
from kvorum.features.console.raft_trace import RaftTracer
from kvorum.features.console.recent import RecentPast
from kvorum.server.observe.slow_syncs import SlowSyncs
from kvorum.server.options import NodeOptions
from kvorum.server.passwords import PasswordHasher
from kvorum.server.publish import Publisher
from kvorum.server.versions import cluster_version as versions
from kvorum.storage.layout import REVISION_TIMES_FILE
from kvorum.storage.own_directory import OwnDirectory
from kvorum.storage.wal.writer import WalWriter
from kvorum.telemetry.logging import hex_id
from kvorum.telemetry.metrics import Metrics
lazy from kvorum.features.archive.archiver import Archiver
lazy from kvorum.member.start.listed_peers import ListedPeers

_CERTIFICATE_IGNORED: Final = (
    "CommonName of client sending a request against gateway will be ignored and not used as expected"
)


@final
class RunningMember:
    """Creates the node. Whatever must be closed joins the member's services at once, so a start may fail."""

    def __init__(
        self,
        opening: Opening,
        parts: OpenedFiles,
        directory: OwnDirectory,
        passwords: PasswordHasher,
        failed: asyncio.Future[BaseException],
    ) -> None:
        starting, loop = opening.starting, asyncio.get_running_loop()
        config, log, add = starting.config, starting.log, starting.services.add
        self.config, self.log, self._services, self._ports = config, log, starting.services, starting.ports
        self._starting, self._opening, self._parts = starting, opening, parts
        self._passwords, self._failed = passwords, failed
        self._health: Final = HealthService()
        self._archiver: Archiver | None = None
        self.console_address = ""
        """The address of the console for a browser, or "" if no port serves it."""
        self.console_command = ""
        """The command for a console with a client certificate, or "" if no port requires one."""
        self._scrubber: Scrubber
        self._probes: HealthHandlers
        versions.check_not_older(parts.cluster.version)
        self._background: ThreadPoolExecutor | None = _background_thread()
        add("background thread", stop=self._finish_jobs)
        self._syncs = SlowSyncs(parts.disk_metrics.fsync_seconds.observe, loop.time, waited_for_cpu)
        self._writer = WalWriter(parts.wal, loop, observe_write=parts.disk_metrics.write_seconds.observe)
        self.deleted_files: DeletedFiles = DeletedFiles(directory, config, parts, self._writer, opening.fail)
        add("log writer", stop=self.deleted_files.close)
        tls, open_store = starting.security.to_peers, opening.bootstrap.open_store
        local, refusals = starting.local_host, starting.ports.refusals
        transport = MemberTransport(config, tls, parts, open_store, log, local_host=local, refusals=refusals)
        self._transport: Final = transport
        transport.callbacks.source.deleted_files = self.deleted_files.find
        host = Host(
            timers=loop,
            call_soon=loop.call_soon,
            wal=parts.wal,
            writer=self.deleted_files,
            files=MemberFiles(config, parts, transport.callbacks.sink),
            save_in_background=self._in_background,
            sync_in_background=self._in_background,
            sender=transport.notices,
            connections=transport.connections,
            is_sending_snapshot=transport.callbacks.source.in_flight,
            ids=RequestIdGenerator(secrets.randbits(63)),
            failed=opening.fail,
            removed=opening.checks.removed,
            observe_fsync=self._syncs.observe,
            integrity=opening.checks.integrity,
        )
        self.driver = assemble(config, parts, _node_options(config, starting), host, log)
        self.node = self.deleted_files.node = self.driver.node
        self.deleted_files.peers = transport.connections
        self._cluster_services = ClusterServices(config, transport, parts.raft, self.driver, log)
        self._revision_clock = RevisionClock(self.node, config.member_path / REVISION_TIMES_FILE, log)
        add("peer port", stop=partial(self._ports.shutdown_peers, 0))
        add("defragmentation", stop=self.node.background_jobs.defragmenter.stop)
        add("transport", stop=transport.stop)  # it holds the snapshot that the node may be installing
        add("cluster services", stop=self._cluster_services.stop)
        add("node", start=self.driver.start, stop=self.driver.close)

    async def start(self, stop_clients: Step) -> None:
        """Wait until this member is part of its cluster, then serve."""
        config, parts, opening = self.config, self._parts, self._opening
        self.log.info(
            "starting etcd server",
            local_member_id=hex_id(parts.member_id),
            local_server_version=ETCD_VERSION,
            cluster_id=hex_id(parts.cluster.id),
            cluster_version=parts.cluster.version or "to_be_decided",
        )
        opening.report.node = self.node
        catch_up_check = CatchUpCheck(config, parts.cluster, parts.raft)
        integrity = self.node.position.integrity
        integrity.update(Cause.CATCHING_UP, holds=True)
        parts.raft.campaign_only_if(lambda: integrity.may_campaign and catch_up_check.has_all_members())
        if opening.had_data and config.features.is_enabled("InitialCorruptCheck"):
            await self._cluster_services.corruption.check_before_start()
        await self._defragment_if_asked()  # first, because a lone member expires leases once it has started
        self._add_services(catch_up_check, opening, stop_clients)
        await self._services.start()

    async def find_fault(self) -> str:
        """Return why ``/health`` fails, or "", for the health check of a container.

        A supervisor may restart an unhealthy container, which would destroy files that are only open.
        """
        if Cause.DELETED_FILES in self.node.position.integrity.causes:
            return ""
        return await self._probes.find_fault(set(), serializable=False)

    def _in_background(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        """Run a job, such as a sync of the database, after the earlier ones. Then call ``done`` here."""
        loop = self._failed.get_loop()

        def run() -> None:
            try:
                work()
            except BaseException as error:
                loop.call_soon_threadsafe(self.deleted_files.job_failed, error)
            else:
                loop.call_soon_threadsafe(done)

        if self._background is not None:  # after the stop, the last job's ``done`` may ask for another one
            self._background.submit(run)

    def _finish_jobs(self) -> None:
        if self._background is not None:
            self._background.shutdown()
        self._background = None

    def _add_services(self, catch_up_check: CatchUpCheck, opening: Opening, stop_clients: Step) -> None:
        """Add the services that use the node. They stop from the last to the first, before the node."""
        add, node, ports, cluster = self._services.add, self.node, self._ports, self._cluster_services
        clock = self._revision_clock
        tokens, archiving = self._starting.tokens, self._starting.archiving
        add("token keys", start=tokens.start, stop=tokens.stop)
        listed = None
        if self.config.follows_peers:
            listed = ListedPeers(self.config, node, opening.checks.exchange, self.log)
            add("listed peers", start=listed.begin, stop=listed.stop)
        add("cluster", start=partial(self._join_cluster, catch_up_check, opening.checks))
        if listed is not None:
            add("peer address", start=partial(listed.settle, self._failed))
        add("times of revisions", start=clock.start, stop=clock.abandon)
        add("times of the last revisions", stop=partial(self._unless_failed, clock.stop))
        add("leadership", stop=partial(self._unless_failed, cluster.leader_transfer.before_stop))
        if archiving is not None:  # it uploads the last changes while the member still has its peers
            source = self._transport.callbacks.source
            self._archiver = archiving.archiver(node, self._parts.raft, source, clock, self.log)
            add("archive", start=self._archiver.start_before_clients, stop=self._archiver.stop)
        self._add_auto_compaction()
        streams = self._serve()
        add("clients", start=self._serve_clients, stop=stop_clients)
        add("answers while it waits", start=opening.end_waiting, stop=opening.end_waiting)
        add("password hashes", stop=self._passwords.close)
        add("streams", stop=streams.stop)
        add("new calls", stop=ports.grpc.drain)  # or clients would reopen their ended streams here
        add("checks of the data", stop=opening.checks.stop)
        add("automatic maintenance", stop=cluster.maintenance.stop)
        add("health", stop=self._health.shutdown)

    async def _join_cluster(self, catch_up_check: CatchUpCheck, checks: IntegrityChecks) -> None:
        """Serve the other members, and wait until this one is part of the cluster."""
        self._cluster_services.begin(self._ports.peer_http)
        checks.begin(self._ports.peer_http, self.driver, self._cluster_services, self._scrubber.verify_files)
        config, node = self.config, self.node
        await checks.wait_for_first_entry(self._failed)
        with skip_request.pending(config.member_path) as skip:
            await Publisher(
                config, node.proposer.propose, node.cluster, self._failed, self.log, skip
            ).publish()
        catch_up_check.finish()
        node.position.integrity.update(Cause.CATCHING_UP, holds=False)
        await checks.wait_for_promotion()

    def _serve_clients(self) -> None:
        self.log.info("ready to serve client requests")
        self._ports.serve_clients()
        if self.console_address:
            self.log.info("serving the console", address=self.console_address)
        if self.console_command:
            self.log.info("the console needs a client certificate", command=self.console_command)

    async def _unless_failed(self, step: Callable[[], Awaitable[None]]) -> None:
        if not self._failed.done():
            await step()

    def _install_health(self, grpc: GrpcServer) -> None:
        """Serve the status of this member. A feature gate sends clients elsewhere while it defragments."""

        def set_status(is_defragmenting: bool) -> None:
            self._health.set_status(NOT_SERVING if is_defragmenting else SERVING)

        self._health.install(grpc)
        if self.config.features.is_enabled("StopGRPCServiceOnDefrag"):
            self.node.background_jobs.defragmenter.on_change = set_status

    def _report_failed_work(self, load: LoadService, of: MemberInterceptors) -> FailedWorkReporter:
        node, ports = self.node, self._ports
        work = FailedWorkReporter(
            of.outcomes, ports.grpc, ports.connection_limit, node.watch_hub, node.position, node.timers.time
        )
        load.on_second = work.next_second
        return work

    def _install_checkup(self, grpc: GrpcServer, gate: Gate, work: FailedWorkReporter) -> None:
        node = self.node
        job_checks = JobChecks(
            node,
            self.log,
            self._starting.security,
            self._starting.tokens,
            self._starting.audit,
            serves_v2=self.config.enable_v2,
            folders=(self.config.snap_path, self.config.wal_path),
            clock_drifts=self._transport.connections.clock_drifts,
        )
        self._services.add("checks of background jobs", stop=job_checks.stop)
        CheckupService(
            self.config,
            node,
            gate,
            self._opening.expiry,
            repair=self._opening.report,
            work=work,
            writer=self._writer,
            syncs=self._syncs,
            archiver=self._archiver,
            audit=self._starting.audit,
            peers=self._transport.connections,
        ).register(grpc)

    def _intercept(self, gate: Gate) -> MemberInterceptors:
        """Give the servers their interceptors, before any method or route is registered."""
        ports = self._ports
        interceptors = MemberInterceptors(
            config=self.config,
            node=self.node,
            gate=gate,
            callers=Callers(gate, ports.access),
            counters=ports.grpc.call_counters,
            audit_file=self._starting.audit,
            traces=self._starting.traces,
            log=self.log,
        )
        ports.grpc.methods.intercept(interceptors.ordered)
        ports.http.router.interceptors = ports.peer_http.router.interceptors = interceptors.ordered
        self._services.add(
            "slow calls", start=interceptors.slow_calls.start, stop=interceptors.slow_calls.stop
        )
        return interceptors

    def _install_load(self, gate: Gate, v2: V2Api, of: MemberInterceptors) -> LoadService:
        """Report and limit the load of clients."""
        node, grpc, by_cert = self.node, self._ports.grpc, bool(self.config.value("client-cert-auth"))
        load = LoadService(grpc, self._ports.http, of.load, of.meter, node.watch_hub, by_certificate=by_cert)
        self._services.add("rate limits", stop=load.stop)
        load.register(grpc, lambda: not gate.users.enabled and v2.access.enabled)
        if self.config.rate_limits:
            load.limit(self.config.rate_limits, self._starting.rate_limits, self.log, node.problems)
        return load

    def _install_console(self, grpc: GrpcServer, streams: LongLivedStreams) -> None:
        if self.config.console:
            self._install_inspect(grpc, streams)
            console = MemberConsole(self.config, self._ports, self._starting.security, self.log)
            console.install()
            self.console_address, self.console_command = console.address, console.command
            self._services.add("console", stop=console.stop)

    def _install_inspect(self, grpc: GrpcServer, streams: LongLivedStreams) -> None:
        """Serve ``kvorumpb.Inspect``, for the console."""
        node = self.node
        sample = partial(take_sample, node, self._parts.disk_metrics, grpc.call_counters)
        recent = RecentPast(node.timers, sample)
        self._services.add("samples for the console", start=recent.start, stop=recent.stop)
        tracer = RaftTracer(self._parts.raft, node.ready, node.timers, self.log)
        InspectService(recent, self._revision_clock, tracer, streams).register(grpc)

    async def _defragment_if_asked(self) -> None:
        """Defragment the database if ``--bootstrap-defrag-threshold-megabytes`` can be freed."""
        threshold = self.config.bootstrap_defrag_threshold_megabytes << 20
        backend = self.node.store.backend
        if threshold and backend.size - backend.size_in_use >= threshold:
            await self._defragment()
        elif threshold:
            self.log.info("Skipping defragmentation", bootstrap_defrag_threshold_bytes=threshold)

    async def _defragment(self) -> None:
        """Finish a compaction that was interrupted, and defragment. Raises the error of a failed disk."""
        jobs = self.node.background_jobs

        async def run() -> None:
            with suppress(EtcdError):  # it is logged, and the database is as it was
                await jobs.defragmenter.run()

        jobs.is_throttled = False
        running = asyncio.create_task(run())
        try:
            await asyncio.wait((running, self._failed), return_when=asyncio.FIRST_COMPLETED)
        finally:
            running.cancel()
            jobs.is_throttled = True
        if self._failed.done():
            raise self._failed.result()

    def _add_auto_compaction(self) -> None:
        """Add the kinds of automatic compaction that the flags ask for."""
        node, loop, retention = self.node, asyncio.get_running_loop(), self.config.compaction_retention()
        if retention:
            is_periodic = self.config.auto_compaction_mode != "revision"
            rule = (
                Periodic(Duration(retention), node.store.revision, loop.time())
                if is_periodic
                else ByRevision(retention)
            )
            compaction = AutoCompaction(
                node.position,
                lambda: node.store.revision,
                node.proposer.propose_as_leader,
                rule,
                loop,
                self.log,
                node.problems,
            )
            self._services.add("automatic compaction", start=compaction.start, stop=compaction.stop)
        if self.config.auto_compaction_near_quota and self.config.quota_bytes:
            compactor = QuotaCompactor(node, self._revision_clock.history_seconds, self.log)
            self._services.add("compaction near the quota", start=compactor.start, stop=compactor.stop)

    def _serve(self) -> LongLivedStreams:
        """Register every service, and return the streams that a stop must end."""
        node, config, grpc, http = self.node, self.config, self._ports.grpc, self._ports.http
        by_cert = bool(config.value("client-cert-auth"))
        gate = Gate(
            node.auth,
            node.position,
            node.cluster,
            node.lessor,
            node.timers,
            self.log,
            by_certificate=by_cert,
            refusals=self._ports.refusals,
        )
        interceptors = self._intercept(gate)
        v2 = self._install_v2(gate)
        v3 = V3Api(node, gate, grpc, self.log)
        v3.install_data(config.max_txn_ops)
        v3.install_administration(
            self._passwords,
            leader_transfer=self._cluster_services.leader_transfer,
            snapshots=self._transport.callbacks.source,
            check_member_change=v2.membership.check_call,
        )
        self._install_health(grpc)
        load = self._install_load(gate, v2, interceptors)
        self._install_checkup(grpc, gate, self._report_failed_work(load, interceptors))
        self._install_console(grpc, v3.streams)
        audit = self._starting.audit
        AuditService(audit, lambda: gate.users.enabled or not v2.access.enabled).register(grpc)
        TimingService(interceptors.slow_calls, self._revision_clock).register(grpc)
        ReflectionService(grpc).install()
        view = NodeHealth(node, float(config.request_timeout.seconds), self._transport.connections)
        health = self._probes = HealthHandlers(view, self.log, view.refusal)
        install_version(http, node.cluster)
        install_vars(http, lambda: self._parts.raft.status().fields())
        if config.enable_pprof:
            self.log.info("pprof is enabled", path=PPROF_PATH)
            Profiles().install(http)
        metrics = self._bind_metrics(health, interceptors)
        load.bind(metrics)
        member = self.config, self.node, self._parts, self._transport, self._cluster_services
        self._scrubber = add_scrubber(
            *member, ports=self._ports, v3=v3, metrics=metrics, services=self._services, log=self.log
        )
        if config.enable_grpc_gateway:
            JsonGateway(grpc, self._gate_of_gateway, config.max_request_bytes).install(http)
        if config.enable_discovery_service:
            own = config.advertise_client_urls[0].address
            discovery_service(node, self.log, config.discovery_service_ttl, own).install(http)
        self._ports.report_to(node.problems)
        for server in self._ports.probed:
            health.install(server)
            install_metrics(server, metrics.render)
        return v3.streams

    def _bind_metrics(self, health: HealthHandlers, interceptors: MemberInterceptors) -> Metrics:
        metrics = bind_metrics(
            self.driver,
            self._parts,
            self._ports.grpc.call_counters,
            health,
            quota_bytes=self.config.quota_bytes,
            features=self.config.features,
        )
        if interceptors.durations is not None:
            durations = interceptors.durations.by_labels
            metrics.bind("grpc_server_handling_seconds", lambda: durations)
        audit = self._starting.audit
        metrics.bind("kvorum_audit_lost_lines_total", lambda: 0 if audit is None else audit.lost_total)
        metrics.bind("kvorum_history_seconds", self._revision_clock.history_seconds)
        self._transport.connections.metrics.bind(metrics)
        bind_links(metrics, self.node, self._transport.connections)
        self._transport.callbacks.source.bind(metrics)
        self._transport.callbacks.sink.bind(metrics)
        self._cluster_services.maintenance.bind(metrics)
        metrics.bind("kvorum_refusals_total", self._ports.refusals.totals.copy)
        self._opening.report.bind(metrics)
        self._opening.expiry.bind(metrics)
        if self._archiver is not None:
            self._archiver.bind(metrics)
        return metrics

    def _install_v2(self, gate: Gate) -> V2Api:
        """Serve v2 if it is on. Its users guard v3 in any case, because its keys are still stored."""
        node, config = self.node, self.config
        peers = self._transport.connections.metrics
        v2 = V2Api(node, self.log, config.name, peers, self._passwords, gate)
        if config.enable_v2:
            v2.install(self._ports.http)
        return v2

    def _gate_of_gateway(self, request: HttpRequest) -> HttpResponse | None:
        """Refuse a client whose certificate names a user, because the gateway does not use certificates."""
        if self.node.auth.store.enabled and common_name(request):
            return error_response(400, _CERTIFICATE_IGNORED)
        return None


def _background_thread() -> ThreadPoolExecutor:
    pool = ThreadPoolExecutor(1, "kvorum-background")
    pool.submit(bool)  # starts the thread now, because the system may have none left later
    return pool


def _node_options(config: Config, starting: StartingMember) -> NodeOptions:
    """Return the settings of the node."""
    return NodeOptions(
        heartbeat_seconds=config.heartbeat_interval_ms / 1000,
        election_seconds=config.election_timeout_ms / 1000,
        max_request_bytes=config.max_request_bytes,
        memory=starting.ports.grpc.memory,
        slow_apply_seconds=config.warning_apply_duration.seconds,
        quota_bytes=config.quota_bytes,
        compaction_batch=config.compaction_batch_limit if config.is_given("compaction-batch-limit") else 0,
        compaction_sleep_seconds=config.compaction_sleep_interval.seconds,
        watch_progress_seconds=config.watch_progress_notify_interval.seconds,
        lease_checkpoints=config.features.is_enabled("LeaseCheckpoint"),
        strict_reconfig_check=config.strict_reconfig_check,
        tokens=starting.tokens.provider,
        token_ttl_seconds=config.auth_token_ttl or limits.SIMPLE_TOKEN_TTL_SECONDS,
    )
