"""The file ``member/lost-log``, in which a member without self-repair records how far its log once reached.

Only the leader to which the member has acknowledged the entries reveals their loss (``raft/validity.py``).
Without the file, a restart would let the member lead, or elect another one that lacks them as well.
"""

from pathlib import Path

from kvorum.config.settings import Config
from kvorum.raft.rawnode import RawNode
from kvorum.storage import layout, small_files
from kvorum.storage.wal.disk import Disk


def save(config: Config, disk: Disk, lost_end: tuple[int, int]) -> None:
    """Record ``RaftLog.lost_end`` durably. Raises OSError."""
    small_files.write(disk, path_of(config), lost_end)


def load(config: Config, disk: Disk, raft: RawNode) -> None:
    """Tell Raft the recorded loss, or remove the record if the log has the entries again. Raises OSError."""
    content = small_files.read_bytes(disk, path_of(config))
    if content is None:
        return
    log = raft.core.log
    term, index = small_files.decode(content) or (log.last_term, log.last_index + 1)  # the least loss
    if (term, index) > (log.last_term, log.last_index):
        raft.remember_loss((term, index))
    else:
        forget(config, disk)


def forget(config: Config, disk: Disk) -> None:
    """Remove the record, if there is one. Raises OSError."""
    if disk.exists(str(path_of(config))):
        disk.unlink(str(path_of(config)))
        disk.sync_dir(str(config.member_path))


def path_of(config: Config) -> Path:
    """Return the path of the file."""
    return config.member_path / layout.LOST_LOG_FILE
