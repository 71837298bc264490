"""The common base of all errors which mean that a member's file has lost or changed its content.

A full disk, a missing permission, a lock or a newer format is no damage, because the file is still right.
Only damage lets ``--auto-repair`` replace a member's files.
"""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kvorum.base.procedures import repair_files, replace_member, restore_backup

_IN_A_CLUSTER: Final = (
    f"in a cluster, start the member with --auto-repair, or replace it. {replace_member('this member')}"
)
REMEDY: Final = f"{_IN_A_CLUSTER} Without other members, repair its files. {repair_files('this member')}"
RESTORE_REMEDY: Final = f"{_IN_A_CLUSTER} Without other members, restore a backup. {restore_backup()}"
"""For files of which a repair can make nothing."""
_BAD_SECTOR: Final = (errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO))
"""The disk's error, and those of file systems whose own checksums or structures are wrong."""


class AdvisedError(Exception):
    """An error whose text ends with a remedy, for which a caller that knows more can give another."""

    remedy = REMEDY

    @property
    def finding(self) -> str:
        return str(self.args[0])

    def __str__(self) -> str:
        return "; ".join(filter(None, (self.finding, self.remedy)))


def without_remedy(error: object) -> str:
    return error.finding if isinstance(error, AdvisedError) else str(error)


class DamageError(AdvisedError):
    """A file is damaged. The text names the file, the fault and the remedy."""


def is_bad_sector(error: OSError) -> bool:
    """Return whether the error of a read means that the disk has lost the data."""
    return error.errno in _BAD_SECTOR


class UnreadableFileError(OSError, DamageError):
    """The disk cannot read a segment of the log or a ``.snap`` file."""

    __str__ = AdvisedError.__str__

    @property
    def finding(self) -> str:
        return f"the disk cannot read {self.filename} ({self.strerror})"


@contextmanager
def reading(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if is_bad_sector(error):
            raise UnreadableFileError(error.errno, error.strerror, path) from error
        raise
