"""Checks whether another member could have sent a message.

Entries from an accepted message stay in the log. An impossible one could stop this member, at once or at its
next start. So invalid messages are ignored, as if they were lost.
"""

from collections.abc import Callable, Sequence
from typing import Final

from kvorum.base.limits import MAX_PLAUSIBLE_TERM
from kvorum.raft.codec import CodecError, conf_change_of
from kvorum.raft.log import RaftLog
from kvorum.raft.types import (
    EMPTY_SNAPSHOT,
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    ENTRY_NORMAL,
    MESSAGE_NAMES,
    MSG_APP,
    MSG_BEAT,
    MSG_CHECK_QUORUM,
    MSG_HEARTBEAT,
    MSG_HUP,
    MSG_PROP,
    MSG_READ_INDEX,
    MSG_SNAP,
    MSG_SNAP_STATUS,
    MSG_UNREACHABLE,
    NONE,
    Entry,
    Message,
)

MAX_PLAUSIBLE_INDEX: Final = 1 << 62
"""Largest log index accepted from a snapshot. No real log is as long, and a larger index would leave no
numbers for later entries."""
RAFT_MAX_TERM_STEP: Final = 1 << 28
"""A member ignores messages whose term is this much higher than its own, unless it is new and has no term. At
one election a second, terms take eight years to get there. Terms end at MAX_PLAUSIBLE_TERM: without this
bound, one corrupt message could use up all terms and prevent every later election."""

_LOCAL: Final = frozenset((MSG_HUP, MSG_BEAT, MSG_UNREACHABLE, MSG_SNAP_STATUS, MSG_CHECK_QUORUM))
"""Message types that a member only sends to itself."""
_WITHOUT_TERM: Final = frozenset((MSG_PROP, MSG_READ_INDEX))
"""Message types for the leader of any term. A new leader may get its own ones back from the old leader."""
_ENTRY_TYPES: Final = (ENTRY_NORMAL, ENTRY_CONF_CHANGE, ENTRY_CONF_CHANGE_V2)
_MAX_TERM: Final = MAX_PLAUSIBLE_TERM // 2
"""Half of MAX_PLAUSIBLE_TERM, above which the log can't be read; leaves room for future elections."""
_MAX_CONTEXT_BYTES: Final = 1024
"""The context of a message or of a read. Members send 16 bytes at most, and no queue counts them."""
_MAX_CHANGES: Final = 16
_MAX_CHANGE_BYTES: Final = 2 * 1024 * 1024
"""Membership changes in one proposal, and their size. Members send one short one. All of them are parsed."""


def is_valid(message: Message, local: int) -> bool:
    """Return whether the member ``local`` may accept a message from another member."""
    kind = message.type
    if kind in _LOCAL or not 0 <= kind < len(MESSAGE_NAMES) or message.from_ == NONE:
        return False
    if len(message.context) > _MAX_CONTEXT_BYTES:
        return False
    if kind in _WITHOUT_TERM:
        return _is_valid_request(message)
    if message.from_ == local or not 0 < message.term < _MAX_TERM:
        return False
    if kind == MSG_SNAP:
        metadata = message.snapshot.metadata
        return metadata.index < MAX_PLAUSIBLE_INDEX and 0 < metadata.term <= message.term
    return kind != MSG_APP or not message.entries or _follow(message, message.entries)


def is_plausible(message: Message, term: int, log: RaftLog, report: Callable[[str], None]) -> bool:
    """Return whether a valid message is consistent with this member's term and log.

    With a heartbeat, a leader only commits entries that this member has acknowledged. If the log lacks them,
    the member lost a part of its log before it started. (etcd panics then.) No earlier append proves the
    opposite, because an append can arrive very late.

    A member that has lost entries votes only for candidates that have them, and can't lead. This ends with an
    append or a snapshot that completes the log. The current leader does not send the lost entries again, but
    the next leader does, even if it is the same member.
    """
    if term and message.term - term > RAFT_MAX_TERM_STEP:
        return False
    if message.type != MSG_HEARTBEAT or message.commit <= log.last_index or message.term < term:
        return True
    if not log.lacks_lost_entries():
        report(
            f"entry {message.commit} is committed, but the log ends at {log.last_index}; was the log "
            "corrupted, truncated, or lost? Then this member can't lead until a new leader has sent it "
            "the missing entries: while the others serve, follow the procedure replace-member"
        )
    log.lost_end = max(log.lost_end, (message.term, message.commit))
    return False


def _follow(append: Message, entries: Sequence[Entry]) -> bool:
    """Return whether the entries are consecutive and their terms don't decrease. Called for every append."""
    index, term = append.index, append.log_term
    for entry in entries:
        index += 1
        if entry.index != index:
            return False
        if entry.term != term or entry.type:
            if entry.term < term or entry.type not in _ENTRY_TYPES:
                return False
            term = entry.term
    return entries[0].term > 0 and term <= append.term


def _is_valid_request(message: Message) -> bool:
    """Return whether a proposal or a read is valid. Thousands of them may have to wait."""
    if message.term or (message.snapshot is not EMPTY_SNAPSHOT and message.snapshot != EMPTY_SNAPSHOT):
        return False
    if message.type == MSG_PROP:
        changes = [entry for entry in message.entries if entry.type != ENTRY_NORMAL]
        if len(changes) > _MAX_CHANGES or sum(len(entry.data) for entry in changes) > _MAX_CHANGE_BYTES:
            return False
        return all(map(_can_be_proposed, changes))
    return len(message.entries) == 1 and len(message.entries[0].data) <= _MAX_CONTEXT_BYTES


def _can_be_proposed(entry: Entry) -> bool:
    """Return whether Raft can apply a proposed membership change."""
    if entry.type not in _ENTRY_TYPES:
        return False
    try:
        conf_change_of(entry)
    except CodecError:
        return False
    return True
