"""The file ``member/restored-peers``, which lists the peers that may have the data from before a restore.

They have the same IDs as if they had been restored too, and once the log has grown, nothing else tells the
member that it must compare its history with theirs (``history_check.py``).
"""

from contextlib import suppress
from typing import Final, final

from kvorum.cluster.membership import Cluster
from kvorum.config.settings import Config
from kvorum.storage import layout, small_files
from kvorum.storage.own_directory import is_replaced
from kvorum.storage.wal.disk import OsDisk


@final
class RestoredPeers:
    """The peers that a restored member has not yet seen with its own history."""

    def __init__(self, config: Config, cluster: Cluster, *, is_just_restored: bool) -> None:
        """Read the file, or create it before the first entry after a restore. Raises OSError."""
        self._config: Final = config
        self._cluster: Final = cluster
        self._disk: Final = OsDisk(synced=not config.unsafe_no_fsync)
        self._path: Final = config.member_path / layout.RESTORED_PEERS_FILE
        self.unconfirmed: Final[set[int]] = set()
        others = [member.id for member in cluster.others()]
        if is_just_restored:
            self.unconfirmed.update(others)
            self._save()
        elif (content := small_files.read_bytes(self._disk, self._path)) is not None:
            self.unconfirmed.update(small_files.decode(content) or others)

    def settled(self) -> list[int]:
        """Return the unconfirmed peers that have been removed, or have served in this member's history."""
        members = self._cluster.members
        return [one for one in self.unconfirmed if one not in members or members[one].client_urls]

    def confirm(self, member_id: int) -> None:
        """Record that a peer needs no further comparison."""
        if member_id in self.unconfirmed:
            self.unconfirmed.remove(member_id)
            with suppress(OSError):  # an outdated file only repeats the comparison after a restart
                if not is_replaced(self._config.member_path):
                    self._save()

    def _save(self) -> None:
        if self.unconfirmed:
            small_files.write(self._disk, self._path, sorted(self.unconfirmed))
        elif self._disk.exists(str(self._path)):
            self._disk.unlink(str(self._path))
