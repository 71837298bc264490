"""Errors of the database file."""

from typing import Final

from kvorum.errors import DATA_LOSS, EtcdError
from kvorum.storage.damage import REMEDY, DamageError

_TEXT_FOR_CLIENTS: Final = (
    "etcdserver: the database of this member is damaged: use another member; the log of this one names the"
    " damaged record and the remedy"
)
"""It has no path and no key, because the damaged record may be one that the client must not see."""


class BackendError(Exception):
    """The database failed or is inconsistent: the process must stop and acknowledge nothing more."""


class NewerFormatError(BackendError):
    """A later release has written the database."""


class DamagedDatabaseError(BackendError, DamageError, EtcdError):
    """The database has other content than was written. After a mere read, the member can continue.

    As an EtcdError, it is the response to the call that has met the damage. It must never become the result
    of a log entry, because the other members have another result (``state/apply/applier.py``).
    """

    def __init__(self, path: str, fault: str) -> None:
        super().__init__(DATA_LOSS, _TEXT_FOR_CLIENTS)
        self.path: Final = path
        self.fault: Final = fault

    @property
    def finding(self) -> str:
        return f"the database {self.path} is damaged: {self.fault}"


def fault_in(text: str) -> str:
    """Return the fault in the text of a DamagedDatabaseError, which another process has printed."""
    return text.removesuffix(f"; {REMEDY}").split(" is damaged: ", 1)[-1]
