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
        self._observe_save: Final = parts.disk_metrics.observe_save

    def save(self, snapshot: Snapshot) -> None:
        """Write and sync a ``.snap`` file."""
        self._observe_save(self._snapshotter.save(snapshot))

    def release_to(self, index: int) -> None:
        """Release the segments that a replay from ``index`` doesn't need."""
        self._wal.release_to(index)

    def install(self, index: int) -> LoadedState:
        """Replace the database by the received one for the snapshot at ``index``."""
        return self._sink.install(index)

    def purge(self, newest: WalSnapshot) -> None:
        """Delete the oldest segments and snapshots. Files that are still needed are locked or newer."""
        segments.purge(str(self._config.wal_path), ".wal", self._config.max_wals)
        self._snapshotter.purge(self._config.max_snapshots, newest)
