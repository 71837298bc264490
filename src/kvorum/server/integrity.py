"""What a member may do with its data. Checks only report causes, and all other code reads the permissions.

``TABLE`` has a row for each cause, and the strictest of the current causes wins in each column. The manual's
table is generated from it (``scripts/pages/integrity_doc.py``).

| permission | who reads it |
|---|---|
| vote, acknowledge | ``integrity/start_check.py`` starts Raft, ``driver.py`` passes it messages, and |
| | ``member/integrity/deleted_files.py`` writes its log |
| read | the checks of requests, the v2 store and the probes |
| lead | Raft's elections, ``stalls.py``, the scrubber and ``--leader-priority`` |
| upload | the archiver |
"""

from collections.abc import Iterable, Mapping
from enum import Enum, IntEnum
from typing import Final, NamedTuple, final

from kvorum.errors import DATA_LOSS, UNAVAILABLE, EtcdError
from kvorum.telemetry.problem_kinds import FILES_ARE_DELETED

WRONG_DATA: Final = "kvorum: this member's data differs from that of the other members; use another member"
NOT_CAUGHT_UP: Final = "kvorum: this member has not caught up with its cluster; use another member"


class Cause(Enum):
    """A reason to doubt a member's data."""

    UNCHECKED = "has not yet read its files and asked its peers"
    EMPTY = "is empty, and cannot take an ID yet"
    EMPTIED = "is empty, although its ID has served"
    COPY = "has a copy of its files, which may be old"
    LOST_LOG = "lacks entries or a vote that it has had"
    DUPLICATE_ID = "has the files of a member at another address"
    OTHER_HISTORY = "has another history than the members that serve"
    RETIRED = "finds damage at its start, or has given up its ID"
    CATCHING_UP = "has started, and catches up"
    DAMAGED = "finds damage while it runs"
    WRONG_DATA = "has other data than a majority"
    WRONG_USERS = "may also have other users than a majority"
    DELETED_FILES = "runs on files that were deleted"
    REPLACED_DIRECTORY = "runs on files that a mount or a move hides"


class ReadLevel(IntEnum):
    """Which reads a member serves. Each level includes those before it."""

    NOTHING = 0
    LOGINS = 1
    SERIALIZABLE = 2
    """Also watches and snapshots."""
    ALL = 3


class LeadLevel(IntEnum):
    NEVER = 0
    HANDS_OVER = 1
    """It may win an election, because all members may have the same cause."""
    FREELY = 2


class DataPermissions(NamedTuple):
    vote: bool
    acknowledge: bool
    read: ReadLevel
    lead: LeadLevel
    upload: bool


class Rule(NamedTuple):
    """A row of the table. ``problem`` is the name under which the log, probes and metrics show the cause."""

    permissions: DataPermissions
    problem: str
    repaired_by: str
    """The flag with which the member replaces itself, if there is one."""
    ends_when: str


EVERYTHING: Final = DataPermissions(True, True, ReadLevel.ALL, LeadLevel.FREELY, True)
_NOTHING: Final = DataPermissions(False, False, ReadLevel.NOTHING, LeadLevel.NEVER, False)
_JOIN: Final = "--auto-join"
_REPAIR: Final = "--auto-repair"
_REPLACED: Final = "it is replaced"
_AGREES: Final = "a scrub finds the same data on a majority, or it is replaced"

TABLE: Final[Mapping[Cause, Rule]] = {
    Cause.UNCHECKED: Rule(
        _NOTHING, "", "", "its leader or all peers have responded, or after an election timeout"
    ),
    Cause.EMPTY: Rule(_NOTHING, "join", _JOIN, "the silent members respond"),
    Cause.EMPTIED: Rule(_NOTHING, "emptied", _REPAIR, "its files return, or it is replaced"),
    Cause.COPY: Rule(_NOTHING, "copy", "", "a quorum runs, all voters respond, or you confirm the copy"),
    Cause.LOST_LOG: Rule(_NOTHING, "lost-log", _REPAIR, "all voters respond and need it, or it is replaced"),
    Cause.DUPLICATE_ID: Rule(_NOTHING, "duplicate-id", "", "`member update` names its address"),
    Cause.OTHER_HISTORY: Rule(_NOTHING, "history", "", "its own history has a quorum, or you choose one"),
    Cause.RETIRED: Rule(_NOTHING, "join", _REPAIR, f"{_REPLACED}; without the flag, it exits"),
    Cause.CATCHING_UP: Rule(
        DataPermissions(True, True, ReadLevel.NOTHING, LeadLevel.FREELY, False), "", "", "it has caught up"
    ),
    Cause.DAMAGED: Rule(
        DataPermissions(True, True, ReadLevel.ALL, LeadLevel.HANDS_OVER, True), "damage", _REPAIR, _REPLACED
    ),
    Cause.WRONG_DATA: Rule(
        DataPermissions(True, True, ReadLevel.LOGINS, LeadLevel.HANDS_OVER, False), "damage", _REPAIR, _AGREES
    ),
    Cause.WRONG_USERS: Rule(
        DataPermissions(True, True, ReadLevel.NOTHING, LeadLevel.HANDS_OVER, False),
        "damage",
        _REPAIR,
        _AGREES,
    ),
    Cause.DELETED_FILES: Rule(
        DataPermissions(False, False, ReadLevel.SERIALIZABLE, LeadLevel.NEVER, True),
        "deleted-files",
        _REPAIR,
        "the files return, or it is replaced",
    ),
    Cause.REPLACED_DIRECTORY: Rule(
        EVERYTHING, "directory", "", "the directory returns; it waits once it needs a new file"
    ),
}


def permissions_of(causes: Iterable[Cause]) -> DataPermissions:
    rows = [EVERYTHING, *(TABLE[cause].permissions for cause in causes)]
    return DataPermissions(
        all(row.vote for row in rows),
        all(row.acknowledge for row in rows),
        min(row.read for row in rows),
        min(row.lead for row in rows),
        all(row.upload for row in rows),
    )


@final
class Integrity:
    """The current causes of one member. The permissions are attributes, because each request reads them."""

    def __init__(self) -> None:
        self.causes: Final[dict[Cause, None]] = {}
        self.may_vote = self.may_acknowledge = self.may_upload = True
        self.may_authenticate = self.may_read = self.may_read_linearizably = True
        self.may_campaign = self.may_keep_leading = True

    def update(self, cause: Cause, *, holds: bool) -> None:
        if holds:
            self.causes[cause] = None
        else:
            self.causes.pop(cause, None)
        self.may_vote, self.may_acknowledge, read, lead, self.may_upload = permissions_of(self.causes)
        self.may_authenticate = read >= ReadLevel.LOGINS
        self.may_read = read >= ReadLevel.SERIALIZABLE
        self.may_read_linearizably = read >= ReadLevel.ALL
        self.may_campaign = lead >= LeadLevel.HANDS_OVER
        self.may_keep_leading = lead >= LeadLevel.FREELY

    def refusal(self) -> EtcdError:
        """Return the error for a request that lacks a permission. Clients try another member after it."""
        if Cause.WRONG_DATA in self.causes:
            return EtcdError(DATA_LOSS, WRONG_DATA)
        is_deleted = Cause.DELETED_FILES in self.causes
        return EtcdError(UNAVAILABLE, FILES_ARE_DELETED if is_deleted else NOT_CAUGHT_UP)
