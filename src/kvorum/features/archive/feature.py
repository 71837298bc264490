"""The entry point of the archive, from the flags ``--archive-*``."""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final, final

from kvorum.base.presence import exists
from kvorum.config.flags import FlagError
from kvorum.config.settings import Config
from kvorum.features.archive.archiver import ArchiveOptions, Archiver
from kvorum.features.archive.encryption import Recipients
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.names import cluster_of
from kvorum.features.archive.planner import Schedule
from kvorum.features.archive.precautions import Precautions, timelines_in
from kvorum.features.archive.recipient_check import RecipientCheck
from kvorum.features.archive.stores import open_store
from kvorum.features.archive.surroundings import Surroundings, run_in_thread
from kvorum.features.host import Host
from kvorum.proto.checkup_pb2 import VitalsResponse
from kvorum.storage.layout import ARCHIVE_EMPTY_START_FILE, ARCHIVE_TIMELINE_FILE
from kvorum.telemetry.metrics import COUNTER, GAUGE, Metric

_LEAST_LAG_SECONDS: Final = 0.1
_LISTING_SECONDS: Final = 5.0
"""For so long, an archive that does not respond delays a first start."""
_FILE_TIME_ERROR_MS: Final = 20
"""The kernel takes the times of files from a clock that advances only with its ticks."""

_FAILURES: Final = Metric(
    "kvorum_archive_failures_total", COUNTER, "Failed attempts to use the archive.", since=""
)
_LAG: Final = Metric(
    "kvorum_archive_lag_seconds",
    GAUGE,
    "Age of the oldest change that this member does not know to be restorable from the archive.",
    since="",
)
_UPLOADED: Final = Metric(
    "kvorum_archive_uploaded_bytes_total", COUNTER, "Bytes written to the archive.", since=""
)


@final
class Archive:
    """The checked flags. Create it before the member opens its log. Raises FlagError."""

    def __init__(self, config: Config) -> None:
        try:
            self._store: Final = open_store(config.archive_url)
        except ArchiveError as error:
            raise FlagError(f"--archive-url: {error}") from None
        try:
            keys = config.archive_recipient
            self._recipients: Final = Recipients(keys) if keys else None
        except ArchiveError as error:
            raise FlagError(f"--archive-recipient: {error}") from None
        if cluster_of(self._store.url.rpartition("/")[2]) is not None:
            raise FlagError("--archive-url names one timeline of an archive: leave out its last part")
        if config.archive_max_lag.seconds < _LEAST_LAG_SECONDS:
            raise FlagError("--archive-max-lag must be at least 100ms")
        if config.archive_snapshot_interval <= 0 or config.archive_retention < 0:
            raise FlagError("--archive-snapshot-interval must be above 0, and --archive-retention not below")
        self._config: Final = config
        self._log_written_ms = 0
        with suppress(OSError, ValueError):  # a new member has no log
            self._log_written_ms = _FILE_TIME_ERROR_MS + (
                max(each.stat().st_mtime_ns for each in config.wal_path.glob("*.wal")) // 10**6
            )
        has_data = self._log_written_ms or exists(config.database_path)  # a copied backup has no log yet
        self._starts_empty = not has_data and config.initial_cluster_state == "new"
        self.archiver: Archiver

    def has_joined(self) -> None:
        """Note that the member has a new log, which it gets from a running cluster."""
        self._log_written_ms, self._starts_empty = 0, False

    async def obstacle_to_founding(self, *, is_unattended: bool) -> str:
        """Return why an empty cluster must not begin beside this archive, or an empty text."""
        store = self._store
        try:
            async with asyncio.timeout(None if is_unattended else _LISTING_SECONDS):
                timelines = await run_in_thread(partial(timelines_in, store))
                if not timelines:
                    await run_in_thread(store.create)  # this fails below the mount point of a missing disk
                    timelines = await run_in_thread(partial(timelines_in, store))  # it may be mounted by now
        except (ArchiveError, OSError) as error:
            if not is_unattended:  # the archiver reports the failure, and later any timeline that it finds
                return ""
            return f"the archive may have the cluster's data, but is not mounted or not accessible: {error}"
        if not timelines:
            return ""
        return f"no member has data, but the archive {store.url} has the timeline {max(timelines)}"

    def install(self, host: Host) -> None:
        """Add the archiver. At a stop, it uploads the last changes while the member still has its peers."""
        config, node, clock = self._config, host.node, host.revision_clock
        schedule = Schedule(
            config.archive_max_lag.seconds,
            config.archive_snapshot_interval.seconds,
            config.archive_retention.seconds,
        )
        marker = config.member_path / ARCHIVE_EMPTY_START_FILE
        if self._starts_empty:
            marker.touch()
        archiver = self.archiver = Archiver(
            self._store,
            ArchiveOptions(
                schedule, config.member_path / ARCHIVE_TIMELINE_FILE, self._log_written_ms, self._recipients
            ),
            host.log,
            node=node,
            raft=host.raft,
            source=host.snapshots,
            clock=clock.wall,
            confirmed=lambda: clock.confirmed,
            surroundings=Surroundings(),
            precautions=Precautions(self._store, (config.member_path, config.wal_path), marker),
            recipient_check=RecipientCheck(self._store, self._recipients, node.position.member_id),
        )
        host.metrics.bind(_FAILURES, lambda: archiver.failures_total)
        host.metrics.bind(_LAG, lambda: archiver.lag_seconds)
        host.metrics.bind(_UPLOADED, lambda: archiver.uploaded_bytes)
        host.services.add("archive", start=archiver.start_before_clients, stop=archiver.stop)

    def add_facts(self, checkup: VitalsResponse) -> None:
        checkup.archive_lag_seconds = self.archiver.lag_seconds
        checkup.archive_max_lag_seconds = self._config.archive_max_lag.seconds
        checkup.encrypts_archive = bool(self._config.archive_recipient)
