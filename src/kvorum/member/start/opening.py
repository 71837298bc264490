"""Opens a member's files once the checks of ``integrity/`` allow that."""

import asyncio
import secrets
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final, Protocol, final

from kvorum.cluster.discovery import resolve_cluster
from kvorum.config.settings import Config
from kvorum.member.integrity.exchange import IDLE_CONNECTION_TIMEOUTS
from kvorum.member.integrity.records import FileSystem
from kvorum.member.integrity.report import RepairReporter
from kvorum.member.integrity.shell import ChecksHost, IntegrityChecks
from kvorum.member.integrity.start_check import StartCheck
from kvorum.member.integrity.waiting import Waiting
from kvorum.member.integrity.watch import Watch
from kvorum.member.migrate import import_etcd_member
from kvorum.member.start.bootstrap import Bootstrap, JoinedCluster, OpenedFiles
from kvorum.member.start.catch_up_check import expect_members
from kvorum.member.start.directories import make_private
from kvorum.member.start.joining import find_members
from kvorum.member.start.leftovers import check_leftovers
from kvorum.member.start.starting_member import StartingMember
from kvorum.net.http1.client import HttpClient
from kvorum.net.tls.expiry.monitor import CLIENT_PORT, ExpiryMonitor
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.tasks import Tasks
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import Logger
lazy from kvorum.member.start.listed_peers import check_name


class Backups(Protocol):
    """The archive, which may have the data of a cluster whose members have all lost theirs."""

    async def obstacle_to_founding(self, *, is_unattended: bool) -> str: ...
    def has_joined(self) -> None: ...


@final
class Opening:
    """The way of one member to its files. ``ChecksHost`` describes ``fail`` and ``stop_as_removed``."""

    def __init__(
        self,
        starting: StartingMember,
        backups: Backups | None,
        fail: Callable[[BaseException], None],
        stop_as_removed: Callable[[], None],
    ) -> None:
        config, log, tls = starting.config, starting.log, starting.security.to_peers
        self.starting: Final = starting
        self.fail: Final = fail
        self._config: Final = config
        self._log: Final = log
        self._tasks: Final = Tasks(log)
        self._backups: Final = backups
        idle_seconds = IDLE_CONNECTION_TIMEOUTS * config.election_timeout_ms / 1000
        self._client: Final = HttpClient(
            tls=tls, local_host=starting.local_host, idle_seconds=idle_seconds, keeps_dialing=True
        )
        host = ChecksHost(
            client=self._client,
            files=FileSystem(OsDisk(synced=not config.unsafe_no_fsync)),
            find_members=partial(find_members, trust_domain=partial(setattr, tls, "domain")),
            new_id=lambda: 1 + secrets.randbits(63),
            run_in_thread=lambda call: in_own_thread(call, "kvorum-peers", daemon=True),
            archive_obstacle=self._archive_obstacle,
            fail=fail,
            stop_serving=self._stop_serving,
            stop_as_removed=stop_as_removed,
            open_files=self._open_files,
        )
        self.checks: Final = IntegrityChecks(config, host, log)
        self.watch: Final = Watch(self.checks)
        self.report: Final = RepairReporter(config, self.checks)
        security = starting.security
        self.expiry: Final = ExpiryMonitor(
            {CLIENT_PORT: (security.clients, security.scrapers), "peer port": (security.peers,)},
            {"connections to peers": tls},
            lambda: self.report.problems,
        )
        self._waiting: Waiting | None = None
        self.had_data = False
        self.bootstrap: Bootstrap

    async def open(self) -> OpenedFiles:
        """Return the opened files. That may have to wait for other members, or for an operator."""
        config, ports = self._config, self.starting.ports
        self.expiry.start()
        self._waiting = Waiting(ports, self.report, self.expiry)
        # A disk that cannot be written must end the start before the cluster changes its members for it.
        make_private(config.data_dir, Logger(()), synced=not config.unsafe_no_fsync)
        ports.serve_peers()
        ports.serve_metrics()
        return await StartCheck(self.checks).run(ports.peer_http)

    async def _open_files(self, config: Config, joined: JoinedCluster | None) -> OpenedFiles:
        check_leftovers(config)
        await asyncio.to_thread(
            import_etcd_member.convert_if_needed, config.data_dir, config.wal_dir, self._log
        )
        clock, memory = asyncio.get_running_loop().time, self.starting.ports.grpc.memory
        self.bootstrap = Bootstrap(config, self._log, clock=clock, memory=memory)
        self.had_data = self.bootstrap.has_data
        if self.had_data:
            resolve_cluster.log_ignored(config, self._log)
        if joined is not None and self._backups is not None:
            self._backups.has_joined()
        parts = self.bootstrap.open(joined)
        if config.force_new_cluster:
            expect_members(config, ())
        if config.follows_peers:
            with ExitStack() as on_failure:
                on_failure.callback(parts.close)
                check_name(config.name, parts.cluster)
                on_failure.pop_all()
        return parts

    async def _archive_obstacle(self) -> str:
        if self._backups is None:
            return ""
        return await self._backups.obstacle_to_founding(is_unattended=self.checks.config.auto_join)

    def _stop_serving(self) -> None:
        self.end_waiting()
        self._tasks.spawn(self.starting.ports.stop_clients(0))

    def end_waiting(self) -> None:
        """Stop answering as a member that waits, because it serves clients now or stops."""
        if self._waiting is not None:
            self._waiting.end()

    def close(self) -> None:
        """End all questions to other members."""
        self.end_waiting()
        self.expiry.stop()
        self.watch.stop()
        self._client.close()
