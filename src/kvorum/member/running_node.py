"""The node of a real member: its threads, its connections, and how it joins its cluster."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final, final

from kvorum import ETCD_VERSION
from kvorum.base import limits
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.config.settings import Config
from kvorum.errors import EtcdError
from kvorum.member.assembly import NodeEnvironment, assemble
from kvorum.member.integrity.deleted_files import DeletedFiles
from kvorum.member.integrity.self_repair.admission import AdmissionNeeds
from kvorum.member.peer_connections import MemberTransport
from kvorum.member.polled_problems import poll_problems, watch_disks
from kvorum.member.start import skip_request
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.member.start.catch_up_check import CatchUpCheck
from kvorum.member.start.files import MemberFiles
from kvorum.member.start.opening import Opening
from kvorum.member.start.starting_member import StartingMember
from kvorum.runtime.system.cpu_wait import waited_for_cpu
from kvorum.server.checks.log_note import LogNote, write_note
from kvorum.server.clocks.revision_clock import RevisionClock
from kvorum.server.integrity import Cause
from kvorum.server.observe.slow_syncs import SlowSyncs
from kvorum.server.options import NodeOptions
from kvorum.server.publish import Publisher
from kvorum.server.reads.spool import keep_small
from kvorum.server.v2.upkeep import TreeUpkeep
from kvorum.server.versions import cluster_version as versions
from kvorum.storage.layout import REVISION_TIMES_FILE
from kvorum.storage.own_directory import OwnDirectory
from kvorum.storage.wal.writer import WalWriter
from kvorum.telemetry.logging import hex_id
lazy from kvorum.member.start.listed_peers import ListedPeers


@final
class RunningNode:
    """Creates the node. Whatever must be closed joins the member's services at once, so a start may fail."""

    def __init__(
        self,
        opening: Opening,
        files: OpenedFiles,
        directory: OwnDirectory,
        failed: asyncio.Future[BaseException],
    ) -> None:
        starting, loop = opening.starting, asyncio.get_running_loop()
        config, log, add = starting.config, starting.log, starting.services.add
        self.config, self.log, self._services, self._ports = config, log, starting.services, starting.ports
        self.opening, self.files, self._failed = opening, files, failed
        versions.check_not_older(files.cluster.version)
        self._background: ThreadPoolExecutor | None = ThreadPoolExecutor(1, "kvorum-background")
        self._background.submit(bool)  # starts the thread now, because the system may have none left later
        add("background thread", stop=self._finish_jobs)
        self.syncs = SlowSyncs(files.disk_metrics.fsync_seconds.observe, loop.time, waited_for_cpu)
        self.writer = WalWriter(files.wal, loop, observe_write=files.disk_metrics.write_seconds.observe)
        self.deleted_files: DeletedFiles = DeletedFiles(directory, config, files, self.writer, opening.fail)
        add("log writer", stop=self.deleted_files.close)
        tls, open_store = starting.security.to_peers, opening.bootstrap.open_store
        local, refusals = starting.local_host, starting.ports.refusals
        transport = MemberTransport(config, tls, files, open_store, log, local_host=local, refusals=refusals)
        self.transport: Final = transport
        transport.callbacks.source.deleted_files = self.deleted_files.find
        host = NodeEnvironment(
            timers=loop,
            call_soon=loop.call_soon,
            wal=files.wal,
            writer=self.deleted_files,
            files=MemberFiles(config, files, transport.callbacks.sink),
            save_in_background=self._in_background,
            sync_in_background=self._in_background,
            sender=transport.notices,
            connections=transport.connections,
            is_sending_snapshot=transport.callbacks.source.in_flight,
            ids=RequestIdGenerator(secrets.randbits(63)),
            failed=opening.fail,
            removed=opening.watch.removed,
            observe_fsync=self.syncs.observe,
            integrity=opening.checks.integrity,
        )
        self.driver = assemble(config, files, _node_options(config, starting), host, log)
        self.node = self.deleted_files.node = self.driver.node
        self._noted = self.writer.synced
        self.node.position.when_ticked.append(self._note_synced_log)
        self.deleted_files.peers = transport.connections
        transport.attach(self.driver)
        source = transport.callbacks.source
        self._v2_tree: Final = TreeUpkeep(self.driver, transport.connections, source, config.member_path, log)
        self.revision_clock: Final = RevisionClock(self.node, config.member_path / REVISION_TIMES_FILE, log)
        add("peer port", stop=partial(self._ports.stop_peers, 0))
        add("defragmentation", stop=self.node.background_jobs.defragmenter.stop)
        add("transport", stop=transport.stop)  # it holds the snapshot that the node may be installing
        add("v2 tree", stop=self._v2_tree.stop)
        add("node", start=self.driver.start, stop=self.driver.close)
        self._catch_up_check: CatchUpCheck
        self.admission_needs: AdmissionNeeds | None = None
        """Set it before the start if the member manages the membership."""

    def hold_back(self) -> None:
        """Keep the member from campaigning and from serving until it has caught up with its cluster."""
        files, integrity = self.files, self.node.position.integrity
        self.log.info(
            "starting etcd server",
            local_member_id=hex_id(files.member_id),
            local_server_version=ETCD_VERSION,
            cluster_id=hex_id(files.cluster.id),
            cluster_version=files.cluster.version or "to_be_decided",
        )
        self.opening.report.node = self.node
        check = self._catch_up_check = CatchUpCheck(self.config, files.cluster, files.raft)
        integrity.update(Cause.CATCHING_UP, holds=True)
        files.raft.campaign_only_if(lambda: integrity.may_campaign and check.has_all_members())

    def add_upkeep(self) -> None:
        """Add the jobs that run while the member still waits for its cluster."""
        node, services, starting = self.node, self._services, self.opening.starting
        services.add("token keys", start=starting.tokens.start, stop=starting.tokens.stop)
        node.problems.poll("jwt-keys", lambda: starting.tokens.failure)
        starting.security.report_to(node.problems)
        services.add_task("polled problems", partial(poll_problems, node.problems, self.log))
        folders = self.config.snap_path, self.config.wal_path
        services.add_task("free disk space", partial(watch_disks, node.problems, folders))
        services.add_task("spool", partial(keep_small, node.reader.spool, node.timers, node.problems))

    def add_joining(self) -> None:
        """Add the services whose start returns when this member is part of its cluster."""
        add, clock, listed = self._services.add, self.revision_clock, None
        if self.config.follows_peers:
            listed = ListedPeers(self.config, self.node, self.opening.checks.exchange, self.log)
            add("listed peers", start=listed.start, stop=listed.stop)
        add("cluster", start=self._join_cluster)
        if listed is not None:
            add("peer address", start=partial(listed.settle, self._failed))
        add("times of revisions", start=clock.start, stop=clock.abandon)
        add("times of the last revisions", stop=partial(self._unless_failed, clock.stop))
        add("leadership", stop=partial(self._unless_failed, self.transport.leader_transfer.before_stop))

    async def _join_cluster(self) -> None:
        config, node, watch, http = self.config, self.node, self.opening.watch, self._ports.peer_http
        self.transport.start(http)
        self._v2_tree.start(http)
        watch.start(http, self.driver, self.transport, self.admission_needs)
        await watch.wait_for_first_entry(self._failed)
        with skip_request.pending(config.member_path) as skip:
            await Publisher(
                config, node.proposer.propose, node.cluster, self._failed, self.log, skip
            ).publish()
        self._catch_up_check.finish()
        node.position.integrity.update(Cause.CATCHING_UP, holds=False)
        await watch.wait_for_promotion()

    def _note_synced_log(self, _now: float) -> None:
        """Note how far the log is durable, unless that write could wait for a sync of the database."""
        backend = self.files.store.backend
        if self.writer.synced != self._noted and not backend.syncs.unsynced:
            self._noted = self.writer.synced
            if end := self.files.wal.end_at(*self._noted):
                with suppress(OSError):  # the next commit reports a failing disk
                    write_note(backend.handle, LogNote(self.opening.bootstrap.place, end, is_final=False))

    async def _unless_failed(self, step: Callable[[], Awaitable[None]]) -> None:
        if not self._failed.done():
            await step()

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

    async def defragment_if_asked(self) -> None:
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


def _node_options(config: Config, starting: StartingMember) -> NodeOptions:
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
