"""The files of a running member's log and snapshots."""

from typing import Final, final

from kvorum.config.settings import Config
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.raft.types import Snapshot
from kvorum.server.snapshots.local import LoadedState
from kvorum.server.snapshots.transfer import SnapshotSink
from kvorum.storage.wal import segments
from kvorum.storage.wal.record import WalSnapshot


@final
class MemberFiles:
    """The log and snapshot files, as ``Snapshots`` uses them."""

    def __init__(self, config: Config, parts: OpenedFiles, sink: SnapshotSink) -> None:
        self._config: Final = config
        self._wal: Final = parts.wal
        self._snapshotter: Final = parts.snapshotter
        self._sink: Final = sink
        self._metrics: Final = parts.disk_metrics

    def save(self, snapshot: Snapshot) -> None:
        took = self._snapshotter.save(snapshot)
        self._metrics.snap_encode.observe(took.marshalling_seconds)
        self._metrics.snap_fsync.observe(took.fsync_seconds)
        self._metrics.snap_save.observe(took.total_seconds)

    def release_to(self, index: int) -> None:
        self._wal.release_to(index)

    def install(self, index: int) -> LoadedState:
        return self._sink.install(index)

    def purge(self, newest: WalSnapshot) -> None:
        """Delete the oldest segments and snapshots. Files that are still needed are locked or newer."""
        segments.purge(str(self._config.wal_path), ".wal", self._config.max_wals)
        self._snapshotter.purge(self._config.max_snapshots, newest)
