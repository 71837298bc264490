"""A member of a cluster: binds its ports and opens its files (``start/``), and runs (``running.py``).

``Member`` has no signal handlers and no exit codes, so that a program can embed it; ``process/lifecycle.py``
adds them. The log messages are etcd's, because scripts wait for them. Source: etcd ``server/embed/etcd.go``,
``server/etcdmain/etcd.go``.
"""

import asyncio
from contextlib import closing
from functools import partial
from typing import Final, final

from kvorum.api.ports import Ports
from kvorum.base import limits
from kvorum.base.procedures import rescue_last_copy
from kvorum.config.settings import Config
from kvorum.member.integrity.replaced_directory import DirectoryWatch, wait_until_back
from kvorum.member.running import EarlyFeatures, RunningMember
from kvorum.member.running_node import RunningNode
from kvorum.member.start.bootstrap import BootstrapError, OpenedFiles
from kvorum.member.start.opening import Opening
from kvorum.member.start.starting_member import StartingMember
from kvorum.runtime.helpers.process import limit_jobs
from kvorum.runtime.memory import MemoryBudget, default_budget
from kvorum.runtime.services import Services
from kvorum.runtime.system.memory_limit import memory_limit
from kvorum.server.passwords import PasswordHasher, checked_cost
from kvorum.storage.damage import DamageError
from kvorum.storage.own_directory import DirectoryReplacedError, OwnDirectory
from kvorum.telemetry.logging import Logger

_POOL_IS_FULL: Final = "closed a connection: its client is too slow, or --memory-budget-bytes is too small"
_KEEP_FILES: Final = "keep the data directory until you have checked that the cluster still has the data"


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
        budget_bytes = config.memory_budget_bytes or default_budget(memory_limit())
        memory = MemoryBudget(budget_bytes, config.max_request_bytes)
        for name, pool in memory.pools.items():
            pool.on_closed = partial(log.warn, _POOL_IS_FULL, pool=name, limit_bytes=pool.limit)
        self._ports: Final = Ports(config, log, memory)
        self._passwords: Final = PasswordHasher(checked_cost(config.bcrypt_cost, log))
        self._opening: Opening | None = None
        self._parts: OpenedFiles | None = None
        self._directory: OwnDirectory | None = None
        self.running: RunningMember

    @property
    def rejoins(self) -> bool:
        """Whether the member has failed in order to begin again.

        The owner must then call ``stop`` and ``wait_for_directory``, and start another member.
        """
        return self._opening is not None and self._opening.checks.rejoins

    async def start(self) -> None:
        """Open everything, wait until this member is part of its cluster, then serve.

        Raises:
            FlagError: a flag has an invalid value.
            Exception: any other reason; ``process/lifecycle.py`` reports it.
        """
        turns = limit_jobs(self._ports.grpc.memory.total)
        early = EarlyFeatures(self.config, self.log, self._services)
        starting = StartingMember(self.config, self.log, self._services, self._ports)
        self.config = starting.config
        opening = self._opening = Opening(starting, early.archive, self.fail, self._stop_as_removed)
        self._services.add("questions to other members", stop=opening.close)
        parts = self._parts = await opening.open()
        self._services.add("files", stop=parts.close)
        self._services.add("history of the log", stop=opening.watch.close)
        try:
            try:
                directory = self._guard_directory(parts)
                core = RunningNode(opening, parts, directory, self.failed)
            except BaseException:
                parts.store.backend.forbid_commits()  # the parts may have loaded half of their state
                raise
            self.running = RunningMember(core, early, self._passwords)
            turns.waiting = core.node.background_jobs.precedence.waiting
            watch = DirectoryWatch(directory, self.config, core.deleted_files)
            self._services.add("checks of the directory", stop=watch.stop)
            await self.running.start(lambda: self._ports.stop_clients(self._grace_seconds))
        except (DamageError, DirectoryReplacedError) as error:
            self.fail(error)
            raise

    def _guard_directory(self, parts: OpenedFiles) -> OwnDirectory:
        config = self.config
        if not parts.lock.has_current_file():  # the guard would take the other folders for the member's own
            raise BootstrapError(
                f"{config.member_path} was replaced during the start: start the member again"
            )
        self._directory = OwnDirectory(
            config.member_path, config.snap_path, config.wal_path, is_overwritten=parts.wal.is_overwritten
        )
        return self._directory

    def fail(self, error: BaseException) -> None:
        """Report a failure that the member cannot recover from.

        A commit would now mark a failed entry as applied. Hashes, backups and ``stop`` all begin with one.
        """
        if self._parts is not None:
            self._parts.store.backend.forbid_commits()
        if not self.failed.done():
            if self._opening is not None:
                self._opening.watch.failed(error)
            self.failed.set_result(error)

    def _stop_as_removed(self) -> None:
        """Report that this member was removed from its cluster. As in etcd, it stops and cannot return."""
        if not self.removed.done():
            reason = "the member has been permanently removed from the cluster"
            self.log.warn("server error", error=reason)
            self.log.warn("data-dir used by this member must be removed")
            config = self.config
            urls = ",".join(map(str, config.advertise_peer_urls))
            rescue = rescue_last_copy(config.name, config.data_dir, wal_dir=config.wal_dir, peer_urls=urls)
            self.log.warn(_KEEP_FILES, advice=f"Only if no other member has the data, rescue it. {rescue}")
            self.removed.set_result(None)

    async def stop(self, grace_seconds: float = limits.SHUTDOWN_GRACE_SECONDS) -> None:
        """Finish the running calls, then close everything. Acknowledged writes are already on disk."""
        self._grace_seconds = grace_seconds
        try:
            await self._services.stop()
        finally:
            if self._directory is not None:
                self._directory.release()
                if not self.rejoins:
                    self._directory.close()

    async def wait_for_directory(self) -> None:
        """Return once the next member would open the same files as this one, which has stopped."""
        if self._directory is not None and self._opening is not None:
            with closing(self._directory):
                await wait_until_back(self._directory, self._opening)
