"""Errors of the log on disk. Each message names the file, the offset and the remedy."""

from typing import Final

from kvorum.storage.damage import AdvisedError, DamageError


class WalError(Exception):
    """Any error of the log on disk."""


class WalExistsError(WalError):
    """The log to create exists already."""


class WalNotFoundError(WalError):
    """No segment has the requested index, or a segment is missing in between (etcd ``ErrFileNotFound``)."""


class MissingStartError(WalNotFoundError, AdvisedError):
    """No segment reaches back to the requested index. That is no damage if the log was purged since."""


class MissingSegmentError(WalNotFoundError, DamageError):
    """A segment between two others is missing."""


class WalLockedError(WalError):
    """Another process has locked the data directory or a segment."""


class WalFailedError(WalError):
    """An earlier write or sync failed, so the contents of the disk are unknown."""


class CorruptWalError(WalError, DamageError):
    """The log has damage that an interrupted write cannot explain.

    ``path`` and ``offset`` (bytes from the start of the file) are the position of the damaged record.
    """

    def __init__(self, path: str, offset: int, reason: str) -> None:
        super().__init__(f"wal: {reason} in {path} at byte offset {offset}")
        self.path: Final = path
        self.offset: Final = offset
        self.reason: Final = reason


class TornTailError(WalError):
    """The last write was interrupted; data before ``offset`` is valid (etcd ``io.ErrUnexpectedEOF``)."""

    def __init__(self, path: str, offset: int) -> None:
        super().__init__(f"wal: torn record at the end of {path}, byte offset {offset}; repair cuts it off")
        self.path: Final = path
        self.offset: Final = offset


class SnapshotNotFoundError(WalError):
    """The log has no marker of the snapshot it should start from (etcd ``ErrSnapshotNotFound``)."""


class SnapshotMismatchError(WalError):
    """The log has the snapshot's index with another term (etcd ``ErrSnapshotMismatch``)."""
