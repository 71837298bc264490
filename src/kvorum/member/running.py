"""The list of a member's parts. It is the only module that knows the features (``features/``).

Services start in the order in which they are added here, and stop in the reverse order. A lazy import loads
its feature only if a flag turns that on.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum.config.settings import Config
from kvorum.features import off
from kvorum.features.diagnostics import feature as diagnostics
from kvorum.features.host import Host
from kvorum.features.locks import feature as locks
from kvorum.features.scrub import feature as scrub
from kvorum.member.integrity.self_repair.admission import AdmissionNeeds
from kvorum.member.running_node import RunningNode
from kvorum.member.serving.core_api import CoreApi, host_of
from kvorum.net.calls import Interceptors
from kvorum.runtime.services import Services, Step
from kvorum.server.passwords import PasswordHasher
from kvorum.telemetry.logging import Logger
lazy from kvorum.features.archive.feature import Archive
lazy from kvorum.features.audit.feature import Audit, check_audit_flags
lazy from kvorum.features.compaction import feature as compaction
lazy from kvorum.features.console import feature as console
lazy from kvorum.features.console.relay import MemberConsole
lazy from kvorum.features.gateway import feature as gateway
lazy from kvorum.features.maintenance import feature as maintenance
lazy from kvorum.features.rate_limits.feature import RateLimits
lazy from kvorum.features.tracing import feature as tracing
lazy from kvorum.features.v2 import feature as v2

ON_BY_DEFAULT: Final = tuple(f"kvorum.features.{name}.feature" for name in ("console", "gateway", "v2"))
"""The lazy modules that a process which forks members should import beforehand."""


def flag_checks(config: Config) -> list[Callable[[], object]]:
    """Return the checks of the features' flags for ``--check-config``. They change no file."""
    checks: list[Callable[[Config], object]] = []
    if config.archive_url:
        checks.append(Archive)
    if config.audit_log:
        checks.append(check_audit_flags)
    if config.rate_limits:
        checks.append(RateLimits)
    return [partial(check, config) for check in checks]


@final
class EarlyFeatures:
    """The features whose flags can fail, so that they come before the member binds a port or opens a file."""

    def __init__(self, config: Config, log: Logger, services: Services) -> None:
        self.traces: Final = tracing.install(config, services) if config.enable_distributed_tracing else None
        self.rate_limits: Final = RateLimits(config) if config.rate_limits else None
        self.archive: Final = Archive(config) if config.archive_url else None
        self.audit: Final = Audit(config, log, services) if config.audit_log else None


@final
class RunningMember:
    def __init__(self, core: RunningNode, early: EarlyFeatures, passwords: PasswordHasher) -> None:
        self.core, self.early, self.node, self._passwords = core, early, core.node, passwords
        self.api: CoreApi
        self.console: MemberConsole | None = None

    async def start(self, stop_clients: Step) -> None:
        """Wait until this member is part of its cluster, then serve."""
        core, host = self.core, host_of(self.core)
        core.hold_back()
        if core.opening.had_data and host.config.features.is_enabled("InitialCorruptCheck"):
            await scrub.check_before_start(host)
        await core.defragment_if_asked()  # first, because a lone member expires leases once it has started
        self._add_services(host, stop_clients)
        await host.services.start()

    def _add_services(self, host: Host, stop_clients: Step) -> None:
        core, config, opening, add = self.core, host.config, self.core.opening, host.services.add
        core.add_upkeep()
        tasks = maintenance.install(host) if config.has_maintenance else None
        core.add_joining()
        if self.early.archive is not None:
            self.early.archive.install(host)
        if config.compaction_retention() or config.auto_compaction_near_quota:
            compaction.install(host)
        self.api = CoreApi(host, core, self._passwords)
        locks.install(host)
        if config.enable_v2 or config.enable_discovery_service:
            v2.install(host, self.api.v2_auth)
        self._add_interceptors(host)
        if config.console:
            security, fsyncs = opening.starting.security, core.files.disk_metrics.fsync_seconds
            self.console = console.install(host, security.clients, security.client_info, fsyncs)
        scrubber = scrub.install(host, core.files.wal)
        if tasks is not None:
            core.admission_needs = AdmissionNeeds(
                tasks.removal, tasks.learners.promote, scrubber.verify_files
            )
        if config.enable_grpc_gateway:
            gateway.install(host)
        off.install(host)
        add("clients", start=partial(self._serve_clients, host), stop=stop_clients)
        add("answers while it waits", start=opening.end_waiting, stop=opening.end_waiting)
        add("password hashes", stop=self._passwords.close)
        add("streams", stop=host.v3.streams.stop)
        add("new calls", stop=host.ports.grpc.drain)  # or clients would reopen their ended streams here
        add("checks of the data", stop=opening.watch.stop)
        if tasks is not None:  # at once, because the member must not take the leadership while it stops
            add("automatic maintenance", stop=tasks.stop)
        add("health", stop=self.api.grpc_health.stop)

    def _add_interceptors(self, host: Host) -> None:
        """Install the features that see calls, in the order in which they see them (``net/calls.py``)."""
        core, early, api = self.core, self.early, self.api
        audit = early.audit.install(host) if early.audit else None
        is_refresh = v2.is_refresh if host.config.enable_v2 else None
        limiter = early.rate_limits.install(host, is_refresh) if early.rate_limits else None
        sources = diagnostics.CheckupSources(
            expiry=core.opening.expiry,
            integrity=core.opening.report,
            writer=core.writer,
            syncs=core.syncs,
            features=[one.add_facts for one in (early.archive, early.audit) if one],
        )
        observers = diagnostics.install(host, sources, limiter, audit.rate_limited if audit else None)
        ordered = [
            observers.outcomes,  # it only counts, and must see the calls that any of the others refuses
            # 1. Rate limits and the load. A flood is refused before it costs anything else, and calls that a
            #    later check refuses count as well.
            observers.load,
            # 2. The audit log. It comes before the checks, so that their refusals have lines.
            audit,
            # 3. The checks for learners, for a leader and for permissions. They come last before the handler,
            #    because they hold back a call whose token this member does not know yet.
            api.checks,
            # 4. Metrics, traces and slow calls, which see only the end of a call, and cannot refuse it.
            *api.timers,
            early.traces,
            observers.slow_calls,
            api.slow_log,
        ]
        host.ports.intercept(Interceptors(host.calls.meter, ordered))

    def _serve_clients(self, host: Host) -> None:
        host.log.info("ready to serve client requests")
        self.core.opening.starting.security.log_client_tls()
        host.ports.serve_clients()
        if self.console is not None:
            self.console.announce()
