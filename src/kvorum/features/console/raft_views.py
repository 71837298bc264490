"""Raft's state and messages as the console draws them. The data of entries is never read."""

from bisect import bisect_left
from typing import Final

from kvorum.proto.inspect_pb2 import RaftMessage, RaftState
from kvorum.raft.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Raft
from kvorum.raft.log import RaftLog
from kvorum.raft.types import ENTRY_NORMAL, MESSAGE_NAMES, Message

TAIL_ENTRIES: Final = 32
"""How many entries at the end of the log a state describes. The console draws fewer."""

_ROLES: Final = {
    FOLLOWER: "follower",
    PRE_CANDIDATE: "pre_candidate",
    CANDIDATE: "candidate",
    LEADER: "leader",
}


def election_key(raft: Raft) -> object:
    """Return a value that changes with the role, the votes and the membership."""
    return raft.term, raft.role, raft.vote, raft.lead, len(raft.votes), raft.config


def log_key(log: RaftLog, stored: int) -> object:
    """Return a value that changes with the rest of ``state_view``."""
    return log.offset, log.last_index, log.last_term, stored, log.committed, log.applied


def state_view(raft: Raft, stored: int) -> RaftState:
    """Return the state of a member whose log is on disk up to ``stored``. O(log(length of the log))."""
    log, config = raft.log, raft.config
    end = log.last_index + 1
    tail = log.slice(max(log.first_index, end - TAIL_ENTRIES), end)
    return RaftState(
        role=_ROLES[raft.role],
        term=raft.term,
        vote=raft.vote,
        leader=raft.lead,
        granted=[voter for voter, granted in raft.votes.items() if granted],
        refused=[voter for voter, granted in raft.votes.items() if not granted],
        first=log.first_index,
        last=log.last_index,
        stored=stored,
        committed=log.committed,
        applied=log.applied,
        terms=_newest_terms(log),
        changes=[entry.index for entry in tail if entry.type != ENTRY_NORMAL],
        voters=sorted(config.voters),
        outgoing=sorted(config.voters_outgoing),
        learners=sorted(config.learners),
    )


def _newest_terms(log: RaftLog) -> dict[int, int]:
    """Return terms by their first index, far enough back for the entries before the commit index."""
    terms: dict[int, int] = {}
    first, last = log.first_index, log.last_index
    oldest = max(first, log.committed - TAIL_ENTRIES)
    while last >= oldest and len(terms) < TAIL_ENTRIES:
        term = log.term(last)
        begin = first + bisect_left(range(first, last), term, key=log.term)
        terms[begin], last = term, begin - 1
    return terms


def message_view(message: Message) -> RaftMessage:
    return RaftMessage(
        type=MESSAGE_NAMES[message.type],
        to=message.to,
        term=message.term,
        index=message.index,
        committed=message.commit,
        count=len(message.entries),
        reject=message.reject,
    )
