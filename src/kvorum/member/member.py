"""A member of a cluster: opens its files, joins the state machine to the services, and serves the ports.

``Member`` has no signal handlers and no exit codes, so that a program can embed it; ``process/lifecycle.py``
adds them. The log messages are etcd's, because scripts wait for them. Source: etcd ``server/embed/etcd.go``,
``server/etcdmain/etcd.go``.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final, final

from kvorum import ETCD_VERSION
from kvorum.api.audit.file import AuditFile
from kvorum.api.audit.service import AuditService
from kvorum.api.caller import Callers
from kvorum.api.gate import Gate
from kvorum.api.http.debug import PATH as PPROF_PATH
from kvorum.api.http.debug import Profiles, install_vars
from kvorum.api.http.health import HealthHandlers
from kvorum.api.http.version_and_metrics import install_metrics, install_version
from kvorum.api.json.handlers import JsonGateway
from kvorum.api.load.limit_file import Rules, read_rules
from kvorum.api.load.service import LoadService
from kvorum.api.v3.inspect import InspectService
from kvorum.api.v3.interceptors.tracing import Traces, open_traces
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.timing import TimingService
from kvorum.archive.archiver import Archiver
from kvorum.base import limits
from kvorum.base.duration import MILLISECOND, Duration
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.config.settings import MILLION, Config
from kvorum.errors import EtcdError
from kvorum.member.archiving import Archiving
from kvorum.member.assembly import Host, assemble
from kvorum.member.audit_log import close_audit_log, open_audit_log
from kvorum.member.checkup import CheckupService
from kvorum.member.cluster_services import ClusterServices, MemberTransport
from kvorum.member.console import MemberConsole
from kvorum.member.interceptors import MemberInterceptors
from kvorum.member.job_checks import JobChecks
from kvorum.member.local_address import choose_local_address
from kvorum.member.metrics import NodeHealth, bind_metrics, take_sample
from kvorum.member.ports import Ports
from kvorum.member.process.mlock import lock_memory
from kvorum.member.scrub.scrubber import Scrubber
from kvorum.member.scrub.service import add_scrubber
from kvorum.member.security import Security
from kvorum.member.self_repair.shell import SelfRepair
from kvorum.member.services import Services
from kvorum.member.start.bootstrap import Bootstrap, MemberParts
from kvorum.member.start.bound_ports import advertise_bound_ports
from kvorum.member.start.catch_up_check import CatchUpCheck
from kvorum.member.start.files import MemberFiles
from kvorum.member.start.listed_peers import ListedPeers
from kvorum.member.start.opening import Opening
from kvorum.member.tokens import Tokens
from kvorum.member.v2_api import V2Api, discovery_service
from kvorum.member.v3_api import V3Api
from kvorum.net.grpc.health import NOT_SERVING, SERVING, WHOLE_SERVER, HealthService
from kvorum.net.grpc.reflection import ReflectionService
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.tls.identity import common_name
from kvorum.runtime.memory import MemoryBudget
from kvorum.runtime.system.memory_limit import memory_limit
from kvorum.server.driver import Driver
from kvorum.server.maintenance.auto_compaction import AutoCompaction, ByRevision, Periodic
from kvorum.server.node import Node
from kvorum.server.observe.raft_trace import RaftTracer
from kvorum.server.observe.recent import RecentPast
from kvorum.server.observe.revision_clock import RevisionClock
from kvorum.server.observe.slow_syncs import SlowSyncs
from kvorum.server.options import NodeOptions
from kvorum.server.passwords import PasswordHasher, checked_cost
from kvorum.server.publish import Publisher
from kvorum.server.versions import cluster_version as versions
from kvorum.storage.damage import DamageError
from kvorum.storage.layout import REVISION_TIMES_FILE
from kvorum.storage.wal import segments
from kvorum.storage.wal.writer import WalWriter
from kvorum.telemetry.logging import Logger, hex_id
from kvorum.telemetry.metrics import Metrics

_POOL_IS_FULL: Final = "closed a connection: its client is too slow, or --memory-budget-bytes is too small"
_CERTIFICATE_IGNORED: Final = (
    "CommonName of client sending a request against gateway will be ignored and not used as expected"
)


@final
class Member:
    """One member. ``start`` returns when it serves clients, ``stop`` when everything is closed.

    ``failed`` holds the error after a disk failure or a violated invariant. The owner must then end the
    process without ``stop``, because the state in memory can no longer be trusted.
    """

    def __init__(self, config: Config, log: Logger) -> None:
        self.config = config
        """The configuration. From the start on, it has the ports that the kernel chose."""
        self.log: Final = log
        self.failed: Final[asyncio.Future[BaseException]] = asyncio.get_running_loop().create_future()
        self.removed: Final[asyncio.Future[None]] = asyncio.get_running_loop().create_future()
        """Done when this member was removed from its cluster. The owner must then call ``stop``."""
        self._services: Final = Services(log)
        self._grace_seconds = 0.0
        self._parts: MemberParts | None = None
        self._background: Final = ThreadPoolExecutor(1, "kvorum-background")
        budget_bytes = config.memory_budget_bytes or memory_limit() // 2
        self._memory: Final = MemoryBudget(budget_bytes, config.max_request_bytes)
        for name, pool in self._memory.pools.items():
            pool.on_closed = partial(log.warn, _POOL_IS_FULL, pool=name, limit_bytes=pool.limit)
        self._ports: Final = Ports(config, log, self._memory)
        self._health: Final = HealthService()
        self._archiver: Archiver | None = None
        self._audit: AuditFile | None = None
        self._rate_limits: Rules = {}
        self._traces: Traces | None = None
        self._passwords: Final = PasswordHasher(checked_cost(config.bcrypt_cost, log))
        self._local_host = ""
        self._opening: Opening | None = None
        self.console_address = ""
        """The address of the console for a browser, or "" if no port serves it."""
        self.console_command = ""
        """The command for a console with a client certificate, or "" if no port requires one."""
        self._writer: WalWriter
        self._tokens: Tokens
        self._streams: LongLivedStreams
        self._load: LoadService
        self._security: Security
        self._transport: MemberTransport
        self._cluster_services: ClusterServices
        self._revision_clock: RevisionClock
        self._syncs: SlowSyncs
        self._scrubber: Scrubber
        self.node: Node
        self.driver: Driver
        self.find_fault: Callable[[], Awaitable[str]]
        """Returns why ``/health`` fails, or ""."""

    @property
    def rejoins(self) -> bool:
        """Whether the member has failed in order to join anew. The owner must stop it, and start another."""
        return self._opening is not None and self._opening.repair.rejoins

    # --- start -------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Open everything, wait until this member is part of its cluster, then serve.

        Raises:
            FlagError: a flag has an invalid value.
            Exception: any other reason; ``process/lifecycle.py`` reports it.
        """
        config = self.config
        if config.memory_mlock:
            lock_memory()
        self._open_traces()
        if config.rate_limits:
            self._rate_limits = read_rules(config.rate_limits)
        archiving = Archiving(config) if config.archive_url else None
        self._open_audit_log()
        security = self._security = Security(config, self.log)
        self._services.add("listeners", stop=self._ports.close)
        self._ports.bind(security)
        config = self.config = advertise_bound_ports(config, self._ports.peer_urls, self._ports.client_urls)
        self._log_startup_config()
        self._local_host = choose_local_address(config, self.log)
        self._tokens = Tokens(config.auth_token, self.log)
        opening = self._opening = Opening(
            config, self.log, security, self._local_host, archiving, self.fail, self._stay_out
        )
        self._services.add("questions to other members", stop=opening.close)
        parts = await opening.open(self._ports)
        try:
            await self._start_node(parts, opening, archiving)
        except DamageError as error:
            self.fail(error)
            raise

    async def _start_node(self, parts: MemberParts, opening: Opening, archiving: Archiving | None) -> None:
        config = self.config
        self._open(parts, opening)
        opening.report.node = self.node
        catch_up_check = CatchUpCheck(config, parts.cluster, parts.raft)
        parts.raft.campaign_only_if(catch_up_check.has_all_members)
        if opening.had_data and config.features.is_enabled("InitialCorruptCheck"):
            await self._cluster_services.corruption.check_before_start()
        await self._defragment_if_asked()  # first, because a lone member expires leases once it has started
        self._add_services(parts, catch_up_check, opening, archiving)
        await self._services.start()

    def _add_services(
        self, parts: MemberParts, catch_up_check: CatchUpCheck, opening: Opening, archiving: Archiving | None
    ) -> None:
        """Add the services that use the node. They stop from the last to the first, before the node."""
        add, node, ports, cluster = self._services.add, self.node, self._ports, self._cluster_services
        clock, follows_peers = self._revision_clock, self.config.follows_peers
        add("token keys", start=self._tokens.start, stop=self._tokens.stop)
        listed = ListedPeers(self.config, node, opening.repair.exchange, self.log) if follows_peers else None
        if listed is not None:
            add("listed peers", start=listed.begin, stop=listed.stop)
        add("cluster", start=partial(self._join_cluster, catch_up_check, opening.repair))
        if listed is not None:
            add("peer address", start=partial(listed.settle, self.failed))
        add("times of revisions", start=clock.start, stop=partial(self._unless_failed, clock.stop))
        add("leadership", stop=partial(self._unless_failed, cluster.leader_transfer.before_stop))
        if archiving is not None:  # it uploads the last changes while the member still has its peers
            source = self._transport.callbacks.source
            self._archiver = archiving.archiver(node, parts.raft, source, clock, self.log)
            add("archive", start=self._archiver.start, stop=self._archiver.stop)
        self._add_auto_compaction()
        self._serve()
        add("clients", start=self._serve_clients, stop=lambda: ports.shutdown_clients(self._grace_seconds))
        add("answers while it waits", start=opening.end_waiting, stop=opening.end_waiting)
        add("password hashes", stop=self._passwords.close)
        add("streams", stop=self._streams.stop)
        add("new calls", stop=ports.grpc.drain)  # or clients would reopen their ended streams here
        add("self-repair", stop=opening.repair.stop)
        add("automatic maintenance", stop=cluster.maintenance.stop)
        add("health", stop=self._health.shutdown)

    async def _join_cluster(self, catch_up_check: CatchUpCheck, repair: SelfRepair) -> None:
        """Serve the other members, and wait until this one is part of the cluster."""
        self._cluster_services.begin(self._ports.peer_http)
        repair.begin(self._ports.peer_http, self.driver, self._cluster_services, self._scrubber.verify_files)
        self._ports.serve_peers()
        self._ports.serve_metrics()
        node = self.node
        await Publisher(self.config, node.proposer.propose, node.cluster, self.failed, self.log).publish()
        catch_up_check.finish()
        await repair.wait_for_promotion()

    def _serve_clients(self) -> None:
        self.log.info("ready to serve client requests")
        self._ports.serve_clients()
        if self.console_address:
            self.log.info("serving the console", address=self.console_address)
        if self.console_command:
            self.log.info("the console needs a client certificate", command=self.console_command)

    async def _unless_failed(self, step: Callable[[], Awaitable[None]]) -> None:
        if not self.failed.done():
            await step()

    def _open_traces(self) -> None:
        config = self.config
        if config.enable_distributed_tracing:
            self._traces = open_traces(
                config.distributed_tracing_address,
                config.distributed_tracing_service_name,
                config.distributed_tracing_instance_id,
                config.distributed_tracing_sampling_rate / MILLION,
            )
            self._services.add("tracing", stop=partial(asyncio.to_thread, self._traces.close))

    def _open_audit_log(self) -> None:
        """Open the audit log before the ports, so that it is closed after the last call."""
        audit = self._audit = open_audit_log(self.config, self.log)
        if audit is not None:
            self._services.add("audit log", stop=partial(close_audit_log, audit))

    def _log_startup_config(self) -> None:
        config = self.config
        self.log.info(
            "starting an etcd server",
            {
                "etcd-version": ETCD_VERSION,
                "member-initialized": segments.exists(str(config.wal_path)),
                "name": config.name,
                "data-dir": config.data_dir,
                "wal-dir": config.wal_dir,
                "member-dir": str(config.member_path),
                "force-new-cluster": config.force_new_cluster,
                "heartbeat-interval": str(Duration(config.heartbeat_interval_ms * MILLISECOND)),
                "election-timeout": str(
                    Duration(config.election_ticks * config.heartbeat_interval_ms * MILLISECOND)
                ),
                "snapshot-count": config.snapshot_count,
                "max-wals": config.max_wals,
                "max-snapshots": config.max_snapshots,
                "snapshot-catchup-entries": config.snapshot_catchup_entries,
                "initial-advertise-peer-urls": [str(url) for url in config.advertise_peer_urls],
                "advertise-client-urls": [str(url) for url in config.advertise_client_urls],
                "listen-client-urls": [str(url) for url in config.listen_client_urls],
                "listen-metrics-urls": [str(url) for url in config.listen_metrics_urls],
                "cors": list(config.cors),
                "host-whitelist": list(config.host_whitelist),
                "initial-cluster": config.initial_cluster,
                "initial-cluster-state": config.initial_cluster_state,
                "initial-cluster-token": config.initial_cluster_token,
                "quota-size-bytes": config.quota_bytes,
                "max-request-bytes": config.max_request_bytes,
                "memory-budget-bytes": self._memory.total,
                "pre-vote": config.pre_vote,
                "feature-gates": str(config.features),
                "corrupt-check-time-interval": str(config.corrupt_check_time),
                "compact-check-time-interval": str(config.compact_hash_check_time),
                "auto-compaction-mode": config.auto_compaction_mode,
                "auto-compaction-retention": str(Duration(config.compaction_retention())),
                "v2-deprecation": "write-only",
            },
        )
        if config.unsafe_no_fsync:
            self.log.warn(
                "fsync is off: a crash of the machine loses acknowledged writes", flag="unsafe-no-fsync"
            )

    def _open(self, parts: MemberParts, opening: Opening) -> None:
        """Create the node on the opened files."""
        self._parts = parts
        self._services.add("files", stop=parts.close)
        self._services.add("history of the log", stop=opening.repair.close)
        try:
            versions.check_not_older(parts.cluster.version)
            self._assemble(parts, opening.bootstrap)
        except BaseException:
            parts.store.backend.forbid_commits()  # the parts may have loaded half of their state
            raise
        self._log_identity(parts)

    def _assemble(self, parts: MemberParts, bootstrap: Bootstrap) -> None:
        loop, config, log, add = asyncio.get_running_loop(), self.config, self.log, self._services.add
        add("background thread", stop=self._background.shutdown)
        self._syncs = SlowSyncs(parts.disk_metrics.fsync_seconds.observe, loop.time)
        self._writer = WalWriter(parts.wal, loop, observe_write=parts.disk_metrics.write_seconds.observe)
        add("log writer", stop=self._writer.close)
        transport = self._transport = MemberTransport(
            config,
            self._security.to_peers,
            parts,
            bootstrap.open_store,
            log,
            local_host=self._local_host,
        )
        callbacks = transport.callbacks
        host = Host(
            timers=loop,
            call_soon=loop.call_soon,
            wal=parts.wal,
            writer=self._writer,
            files=MemberFiles(config, parts, callbacks.sink),
            save_in_background=self._in_background,
            sync_in_background=self._in_background,
            sender=transport.notices,
            connections=transport.connections,
            is_sending_snapshot=callbacks.source.in_flight,
            ids=RequestIdGenerator(secrets.randbits(63)),
            failed=self.fail,
            removed=self._removed,
            observe_fsync=self._syncs.observe,
        )
        self.driver = assemble(config, parts, _node_options(config, self._tokens, self._memory), host, log)
        self.node = self.driver.node
        self._cluster_services = ClusterServices(config, transport, parts.raft, self.driver, log)
        self._revision_clock = RevisionClock(self.node, config.member_path / REVISION_TIMES_FILE, log)
        add("peer port", stop=partial(self._ports.shutdown_peers, 0))
        add("defragmentation", stop=self.node.background_jobs.defragmenter.stop)
        add("transport", stop=transport.stop)  # it holds the snapshot that the node may be installing
        add("cluster services", stop=self._cluster_services.stop)
        add("node", start=self.driver.start, stop=self.driver.close)

    def _log_identity(self, parts: MemberParts) -> None:
        self.log.info(
            "starting etcd server",
            local_member_id=hex_id(parts.member_id),
            local_server_version=ETCD_VERSION,
            cluster_id=hex_id(parts.cluster.id),
            cluster_version=parts.cluster.version or "to_be_decided",
        )

    def _install_health(self, grpc: GrpcServer) -> None:
        """Serve the status of this member. A feature gate sends clients elsewhere while it defragments."""

        def set_status(is_defragmenting: bool) -> None:
            self._health.set_status(WHOLE_SERVER, NOT_SERVING if is_defragmenting else SERVING)

        self._health.install(grpc)
        if self.config.features.is_enabled("StopGRPCServiceOnDefrag"):
            self.node.background_jobs.defragmenter.on_change = set_status

    def _install_checkup(self, grpc: GrpcServer, gate: Gate, v2: V2Api | None) -> None:
        node, ignores_v3_auth = self.node, None if v2 is None else v2.access.ignores_v3_auth
        job_checks = JobChecks(
            node,
            self.log,
            self._security,
            self._tokens,
            self._audit,
            ignores_v3_auth,
            folders=(self.config.snap_path, self.config.wal_path),
            clock_drifts=self._transport.connections.clock_drifts,
        )
        self._services.add("checks of background jobs", stop=job_checks.stop)
        assert self._opening is not None, "opened before"
        CheckupService(
            self.config,
            node,
            gate,
            self._security,
            repair=self._opening.report,
            writer=self._writer,
            syncs=self._syncs,
            archiver=self._archiver,
            audit=self._audit,
            active_since=self._transport.connections.active_since,
            ignores_v3_auth=lambda: v2 is not None and v2.access.ignores_v3_auth(),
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
            audit_file=self._audit,
            traces=self._traces,
            log=self.log,
        )
        ports.grpc.methods.intercept(interceptors.ordered)
        ports.http.router.interceptors = ports.peer_http.router.interceptors = interceptors.ordered
        self._services.add(
            "slow calls",
            start=interceptors.slow_calls.start,
            stop=interceptors.slow_calls.stop,
        )
        return interceptors

    def _install_load(self, grpc: GrpcServer, gate: Gate, v2: V2Api | None, of: MemberInterceptors) -> None:
        """Report and limit the load of clients."""
        node, by_cert = self.node, bool(self.config.value("client-cert-auth"))
        load = LoadService(grpc, self._ports.http, of.load, of.meter, node.watch_hub, by_certificate=by_cert)
        self._load = load
        self._services.add("rate limits", stop=load.stop)
        load.register(grpc, lambda: not gate.users.enabled and v2 is not None and v2.access.enabled)
        if self.config.rate_limits:
            load.limit(self.config.rate_limits, self._rate_limits, self.log, node.problems)

    def _install_console(self, grpc: GrpcServer) -> None:
        if self.config.console:
            self._install_inspect(grpc)
            console = MemberConsole(self.config, self._ports, self._security, self.log)
            console.install()
            self.console_address, self.console_command = console.address, console.command
            self._services.add("console", stop=console.stop)

    def _install_inspect(self, grpc: GrpcServer) -> None:
        """Serve ``kvorumpb.Inspect``, for the console."""
        assert self._parts is not None, "opened before"
        node = self.node
        sample = partial(take_sample, node, self._parts.disk_metrics, grpc.call_counters)
        recent = RecentPast(node.timers, sample)
        self._services.add("samples for the console", start=recent.start, stop=recent.stop)
        tracer = RaftTracer(self._parts.raft, node.ready, node.timers, self.log)
        service = InspectService(recent, self._revision_clock, tracer, self._streams)
        service.register(grpc)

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
            await asyncio.wait((running, self.failed), return_when=asyncio.FIRST_COMPLETED)
        finally:
            running.cancel()
            jobs.is_throttled = True
        if self.failed.done():
            raise self.failed.result()

    def _add_auto_compaction(self) -> None:
        """Add automatic compaction if ``--auto-compaction-retention`` asks for it."""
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

    def _serve(self) -> None:
        """Register every service."""
        node, config, grpc, http = self.node, self.config, self._ports.grpc, self._ports.http
        by_cert = bool(config.value("client-cert-auth"))
        gate = Gate(
            node.auth, node.position, node.cluster, node.lessor, node.timers, self.log, by_certificate=by_cert
        )
        interceptors = self._intercept(gate)
        v2 = self._install_v2(gate) if config.enable_v2 else None
        v3 = V3Api(node, gate, grpc, self.log)
        self._streams = v3.streams
        v3.install_data(config.max_txn_ops)
        v3.install_administration(
            self._passwords,
            leader_transfer=self._cluster_services.leader_transfer,
            snapshots=self._transport.callbacks.source,
            check_member_change=None if v2 is None else v2.membership.check_call,
        )
        self._install_health(grpc)
        self._install_checkup(grpc, gate, v2)
        self._install_load(grpc, gate, v2, interceptors)
        self._install_console(grpc)
        audit = AuditService(self._audit, lambda: gate.users.enabled or v2 is None or not v2.access.enabled)
        audit.register(grpc)
        TimingService(interceptors.slow_calls, self._revision_clock).register(grpc)
        ReflectionService(grpc).install()
        view = NodeHealth(node, float(config.request_timeout.seconds), self._transport.connections)
        health = HealthHandlers(view, self.log)
        self.find_fault = partial(health.find_fault, set(), serializable=False)
        install_version(http, node.cluster)
        assert self._parts is not None, "opened before"
        raft = self._parts.raft
        install_vars(http, lambda: raft.status().fields())
        if config.enable_pprof:
            self.log.info("pprof is enabled", path=PPROF_PATH)
            Profiles().install(http)
        metrics = self._bind_metrics(health, interceptors)
        self._add_scrubber(v3, metrics)
        if config.enable_grpc_gateway:
            JsonGateway(grpc, self._gate_of_gateway, config.max_request_bytes).install(http)
        if config.enable_discovery_service:
            own = config.advertise_client_urls[0].address
            discovery_service(node, self.log, config.discovery_service_ttl, own).install(http)
        self._ports.report_to(node.problems)
        for server in self._ports.probed:
            health.install(server)
            install_metrics(server, metrics.render)

    def _add_scrubber(self, v3: V3Api, metrics: Metrics) -> None:
        assert self._parts is not None, "opened before"
        member = self.config, self.node, self._parts, self._transport, self._cluster_services
        self._scrubber = add_scrubber(
            *member, ports=self._ports, v3=v3, metrics=metrics, services=self._services, log=self.log
        )

    def _bind_metrics(self, health: HealthHandlers, interceptors: MemberInterceptors) -> Metrics:
        assert self._parts is not None, "opened before"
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
        audit = self._audit
        metrics.bind("kvorum_audit_lost_lines_total", lambda: 0 if audit is None else audit.lost_total)
        self._transport.connections.metrics.bind(metrics)
        self._transport.callbacks.source.bind(metrics)
        self._transport.callbacks.sink.bind(metrics)
        self._cluster_services.maintenance.bind(metrics)
        self._load.bind(metrics)
        assert self._opening is not None, "opened before"
        self._opening.report.bind(metrics)
        if self._archiver is not None:
            self._archiver.bind(metrics)
        return metrics

    def _install_v2(self, gate: Gate) -> V2Api:
        node, config, explicit = self.node, self.config, self.config.is_given("enable-v2")
        peers = self._transport.connections.metrics
        v2 = V2Api(node, self.log, config.name, peers, self._passwords, gate, is_explicit=explicit)
        v2.install(self._ports.http)
        return v2

    def _gate_of_gateway(self, request: HttpRequest) -> HttpResponse | None:
        """Refuse a client whose certificate names a user, because the gateway does not use certificates."""
        if self.node.auth.store.enabled and common_name(request):
            return error_response(400, _CERTIFICATE_IGNORED)
        return None

    # --- callbacks of the node ---------------------------------------------------------------------------

    def fail(self, error: BaseException) -> None:
        """Report a failure that the member cannot recover from.

        A commit would now mark a failed entry as applied. Hashes, backups and ``stop`` all begin with one.
        """
        if self._parts is not None:
            self._parts.store.backend.forbid_commits()
        if not self.failed.done():
            if self._opening is not None:
                self._opening.repair.failed(error)
            self.failed.set_result(error)

    def _removed(self) -> None:
        assert self._opening is not None, "opened before"
        self._opening.repair.removed()

    def _stay_out(self) -> None:
        """Report that this member was removed from its cluster. As in etcd, it stops and cannot return."""
        if not self.removed.done():
            reason = "the member has been permanently removed from the cluster"
            self.log.warn("server error", error=reason)
            self.log.warn("data-dir used by this member must be removed")
            self.removed.set_result(None)

    def _in_background(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        loop = asyncio.get_running_loop()

        def run() -> None:
            try:
                work()
            except BaseException as error:
                self._call_in_loop(loop, lambda error=error: self.fail(error))  # type: ignore[misc]
            else:
                self._call_in_loop(loop, done)

        self._background.submit(run)

    @staticmethod
    def _call_in_loop(loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
        try:
            loop.call_soon_threadsafe(callback)
        except RuntimeError:
            pass  # the loop is closed: the member has stopped

    # --- stop --------------------------------------------------------------------------------------------

    async def stop(self, grace_seconds: float = limits.SHUTDOWN_GRACE_SECONDS) -> None:
        """Finish the running calls, then close everything. Acknowledged writes are already on disk."""
        self._grace_seconds = grace_seconds
        await self._services.stop()


def _node_options(config: Config, tokens: Tokens, memory: MemoryBudget) -> NodeOptions:
    """Return the settings of the node."""
    return NodeOptions(
        heartbeat_seconds=config.heartbeat_interval_ms / 1000,
        election_seconds=config.election_timeout_ms / 1000,
        max_request_bytes=config.max_request_bytes,
        memory=memory,
        slow_apply_seconds=config.warning_apply_duration.seconds,
        quota_bytes=config.quota_bytes,
        compaction_batch=config.compaction_batch_limit if config.is_given("compaction-batch-limit") else 0,
        compaction_sleep_seconds=config.compaction_sleep_interval.seconds,
        watch_progress_seconds=config.watch_progress_notify_interval.seconds,
        lease_checkpoints=config.features.is_enabled("LeaseCheckpoint"),
        strict_reconfig_check=config.strict_reconfig_check,
        tokens=tokens.provider,
        token_ttl_seconds=config.auth_token_ttl or limits.SIMPLE_TOKEN_TTL_SECONDS,
    )
