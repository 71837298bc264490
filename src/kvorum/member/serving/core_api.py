"""What every member serves on its client ports: etcd's v3 services and its HTTP endpoints."""

from typing import Final, final

from kvorum.api.caller import Callers
from kvorum.api.gate import Gate
from kvorum.api.http.debug import PATH as PPROF_PATH
from kvorum.api.http.debug import Profiles, install_vars
from kvorum.api.http.health import HealthHandlers
from kvorum.api.http.v3_users import V3Users
from kvorum.api.http.version_and_metrics import install_metrics, install_version
from kvorum.api.membership_access import MembershipAccess, V2Auth
from kvorum.api.v2_auth.credentials import Credentials, V2Access, V2Passwords
from kvorum.api.v2_auth.guard import V2Guard
from kvorum.api.v3.interceptors.call_reports import HandlingTimes, SlowLog
from kvorum.api.v3.interceptors.read_times import ReadTimes
from kvorum.api.v3.interceptors.request_checks import RequestChecks
from kvorum.api.v3.kv_requests import KvRequests
from kvorum.features.host import Calls, Host
from kvorum.member.running_node import RunningNode
from kvorum.member.serving.metrics import NodeHealth, bind_links, bind_metrics
from kvorum.member.serving.v3_api import install_administration, install_data, v3_api
from kvorum.net.calls import Interceptor
from kvorum.net.grpc.health import NOT_SERVING, SERVING, HealthService
from kvorum.net.grpc.reflection import ReflectionService
from kvorum.net.metering import Meter
from kvorum.server.integrity import Cause
from kvorum.server.observe.durations import Durations
from kvorum.server.passwords import PasswordHasher
from kvorum.telemetry.metrics import Metrics


def host_of(running: RunningNode) -> Host:
    config, node, log, transport = running.config, running.node, running.log, running.transport
    ports = running.opening.starting.ports
    gate = Gate(
        node.auth,
        node.position,
        node.cluster,
        node.lessor,
        node.timers,
        log,
        by_certificate=bool(config.value("client-cert-auth")),
        refusals=ports.refusals,
    )
    return Host(
        config=config,
        log=log,
        metrics=Metrics(),
        services=running.opening.starting.services,
        node=node,
        raft=running.files.raft,
        revision_clock=running.revision_clock,
        snapshots=transport.callbacks.source,
        peers=transport.connections,
        leader_transfer=transport.leader_transfer,
        ports=ports,
        v3=v3_api(node, gate),
        calls=Calls(Callers(gate, ports.access), KvRequests(config.max_txn_ops), Meter()),
    )


@final
class CoreApi:
    """Installs the services and the routes. The caller must give the interceptors to the ports."""

    def __init__(self, host: Host, running: RunningNode, passwords: PasswordHasher) -> None:
        node, config, grpc, log = host.node, host.config, host.ports.grpc, host.log
        self._host: Final = host
        self.v2_auth: Final = _v2_auth(host, passwords)
        install_data(grpc, node, host.v3, config.max_txn_ops)
        install_administration(
            grpc,
            node,
            host.v3,
            passwords,
            log,
            leader_transfer=host.leader_transfer,
            snapshots=host.snapshots,
            check_member_change=self.v2_auth.membership.check_call,
        )
        health = HealthService()
        self.grpc_health: Final = health
        health.install(grpc)
        if config.features.is_enabled("StopGRPCServiceOnDefrag"):  # clients then go to other members
            defragmenter = node.background_jobs.defragmenter
            defragmenter.on_change = lambda is_busy: health.set_status(NOT_SERVING if is_busy else SERVING)
        ReflectionService(grpc).install()
        view = NodeHealth(node, float(config.request_timeout.seconds), host.peers)
        self._probes: Final = HealthHandlers(view, log, view.refusal)
        self._install_routes()
        self._bind_metrics(running)
        clock = grpc.call_counters.clock = node.timers.time
        self.checks: Final = RequestChecks(node.position, node.cluster, host.v3.gate)
        self.slow_log: Final = SlowLog(
            node.times.apply, clock, log, config.warning_unary_request_duration.seconds
        )
        self.timers: Final[list[Interceptor]] = [ReadTimes(node.times.ranges, clock)]
        if config.metrics == "extensive":
            durations = Durations("grpc_server_handling_seconds")
            host.metrics.bind("grpc_server_handling_seconds", lambda: durations.by_labels)
            self.timers.append(HandlingTimes(grpc.call_counters, durations))

    async def find_fault(self) -> str:
        """Return why ``/health`` fails, or "", for the health check of a container.

        A supervisor may restart an unhealthy container, which would destroy files that are only open.
        """
        if Cause.DELETED_FILES in self._host.node.position.integrity.causes:
            return ""
        return await self._probes.find_fault(set(), serializable=False)

    def _install_routes(self) -> None:
        host = self._host
        install_version(host.ports.http, host.node.cluster)
        install_vars(host.ports.http, lambda: host.raft.status().fields())
        if host.config.enable_pprof:
            host.log.info("pprof is enabled", path=PPROF_PATH)
            Profiles().install(host.ports.http)
        host.ports.report_to(host.node.problems)
        for server in host.ports.probed:
            self._probes.install(server)
            install_metrics(server, host.metrics.render)

    def _bind_metrics(self, running: RunningNode) -> None:
        host, metrics, config = self._host, self._host.metrics, self._host.config
        bind_metrics(
            metrics,
            running.driver,
            running.files,
            host.ports.grpc.call_counters,
            self._probes,
            quota_bytes=config.quota_bytes,
            features=config.features,
        )
        bind_links(metrics, host.node, host.peers)
        metrics.bind("kvorum_history_seconds", host.revision_clock.history_seconds)
        metrics.bind("kvorum_refusals_total", host.ports.refusals.totals.copy)
        host.peers.metrics.bind(metrics)
        host.snapshots.bind(metrics)
        running.transport.callbacks.sink.bind(metrics)
        running.opening.report.bind(metrics)
        running.opening.expiry.bind(metrics)


def _v2_auth(host: Host, passwords: PasswordHasher) -> V2Auth:
    node, gate, log, catch_up = host.node, host.v3.gate, host.log, host.node.reader.catch_up
    credentials = Credentials(node.v2, catch_up, V2Passwords(passwords), log)
    v3_users = V3Users(gate, passwords, catch_up)
    access = V2Access(credentials, v3_users, log, gate.refusals)
    guard = V2Guard(gate, credentials, access, log)
    node.v2.store.hub.on_users_changed = guard.update
    return V2Auth(
        credentials, access, MembershipAccess(v3_users, access, guard, catch_up, node.position, log)
    )
