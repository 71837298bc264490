"""The patches of the deliberate bugs: each takes a function of the product and returns a wrong version.

``injected_bugs.py`` names and describes the bugs.
"""

from collections.abc import Callable, Sequence
from typing import Any

from kvorum.raft.core import FOLLOWER, LEADER, Raft
from kvorum.raft.log import NOT_MATCHING, RaftLog
from kvorum.raft.rawnode import Write
from kvorum.raft.reads import ReadState
from kvorum.raft.types import (
    MSG_HEARTBEAT,
    MSG_READ_INDEX_RESP,
    MSG_VOTE,
    NONE,
    Entry,
    HardState,
    Message,
)
from kvorum.storage.wal.wal import Batch

type Function = Callable[..., Any]


# --- votes and terms --------------------------------------------------------------------------------------


def forget_vote(original: Function) -> Function:
    """Forget the vote of a follower at each request for a vote.

    A candidate or leader that did so would fail its own assertions, which explain nothing about elections.
    """

    def handle_vote(raft: Raft, m: Message) -> None:
        if m.type == MSG_VOTE and m.term == raft.term and raft.role == FOLLOWER:
            raft.vote = NONE
            raft.lead = NONE
        original(raft, m)

    return handle_vote


def accept_any_log(_original: Function) -> Function:
    return lambda log, last_index, last_term: True


def ignore_terms(original: Function) -> Function:
    """Treat messages of older terms as current; a leader also treats newer ones so."""

    def step(raft: Raft, m: Message) -> None:
        if 0 < m.term < raft.term or (m.term > raft.term and raft.role == LEADER):
            m.term = raft.term
        original(raft, m)

    return step


def drop_hard_state(original: Function) -> Function:
    def recover(*arguments: Any, **options: Any) -> Any:
        recovered = original(*arguments, **options)
        return recovered._replace(state=HardState(0, NONE, recovered.state.commit))

    return recover


# --- the log ----------------------------------------------------------------------------------------------


def commit_any_term(_original: Function) -> Function:
    return lambda raft: _commit_by_new_voters(raft, of_any_term=True)


def count_only_new_voters(_original: Function) -> Function:
    return lambda raft: _commit_by_new_voters(raft, of_any_term=False)


def _commit_by_new_voters(raft: Raft, *, of_any_term: bool) -> bool:
    matched = sorted(pr.match for member, pr in raft.progress.items() if member in raft.config.voters)
    index = matched[(len(matched) - 1) // 2] if matched else 0
    if index <= raft.log.committed or not (of_any_term or raft.log.term(index) == raft.term):
        return False
    raft.log.commit_to(index)
    raft._broadcast_append()
    return True


def match_by_index(_original: Function) -> Function:
    return lambda log, index, term: log.offset <= index <= log.last_index


def keep_conflicting_tail(_original: Function) -> Function:
    """Append only the entries after the end of the log, and keep conflicting ones."""

    def maybe_append(log: RaftLog, index: int, log_term: int, committed: int, entries: Any) -> int:
        if not log.matches(index, log_term):
            return NOT_MATCHING
        log.append([entry for entry in entries if entry.index > log.last_index])
        last_new = index + len(entries)
        log.commit_to(min(committed, last_new))
        return last_new

    return maybe_append


def reuse_index(original: Function) -> Function:
    """Store a new entry again at the index of an uncommitted one."""

    def propose_data(raft: Raft, data: Any) -> None:
        log = raft.log
        original(raft, data)
        if raft.id == raft.lead and len(data) == 1 and log.committed < log.last_index - 1:
            last = log.slice(log.last_index, log.last_index + 1)[0]
            log.append((Entry(last.term, last.index - 1, last.type, last.data),))

    return propose_data


def send_full_commit_index(original: Function) -> Function:
    """Send the leader's commit index to every follower, whatever the follower has."""

    def send(raft: Raft, m: Message) -> None:
        if m.type == MSG_HEARTBEAT:
            m.commit = raft.log.committed
        original(raft, m)

    return send


def drop_last_entry(original: Function) -> Function:
    def recover(*arguments: Any, **options: Any) -> Any:
        recovered = original(*arguments, **options)
        return recovered._replace(entries=recovered.entries[:-1])

    return recover


# --- the disk ---------------------------------------------------------------------------------------------


def do_nothing(_original: Function) -> Function:
    return lambda *arguments: None


# --- reads ------------------------------------------------------------------------------------------------


def read_without_quorum(original: Function) -> Function:
    def read_index(raft: Raft, m: Message) -> None:
        if raft.log.term(raft.log.committed) != raft.term:
            original(raft, m)
        elif m.from_ in (NONE, raft.id):
            raft.read_states.append(ReadState(raft.log.committed, m.entries[0].data))
        else:
            raft._send(Message(MSG_READ_INDEX_RESP, to=m.from_, index=raft.log.committed, entries=m.entries))

    return read_index


def read_before_term_commit(_original: Function) -> Function:
    def read_index(raft: Raft, m: Message) -> None:
        raft.reads.add(raft.log.committed, m)
        raft.reads.acknowledge(raft.id, raft.reads.context())
        raft.reads_unsent = True
        raft._answer_confirmed_reads()

    return read_index


def read_before_applied(original: Function) -> Function:
    return lambda reads, applied_index: original(reads, 1 << 60)


def confirm_latest_read(original: Function) -> Function:
    def confirmed(reads: Any, context: bytes, index: int) -> None:
        asked = reads._asked
        original(reads, asked.contexts[-1] if asked is not None else context, index)

    return confirmed


# --- membership -------------------------------------------------------------------------------------------


def accept_any_change(_original: Function) -> Function:
    return lambda raft, kind, data, pending: ""


def report_persisted_early(original: Function) -> Function:
    """Finish a write as soon as it was submitted."""

    def submit(loop: Any, batch: Batch, then: Callable[[], None]) -> None:
        original(loop, batch, lambda: None)
        then()

    return submit


def send_before_persist(original: Function) -> Function:
    """Send the messages that must wait for the sync before it."""

    def begin_write(loop: Any, write: Write) -> None:
        loop._transport.send(write.messages)
        write.messages = []
        original(loop, write)

    return begin_write


def count_replaced_entries(original: Function) -> Function:
    """Let a write that is in progress count for the entries that replace its own."""

    def append(log: RaftLog, entries: Sequence[Entry]) -> None:
        is_in_progress, saving = log.stable < log.saving, log.saving
        original(log, entries)
        if is_in_progress:
            log.saving = min(saving, log.last_index)

    return append


def count_unsynced_copy(original: Function) -> Function:
    def maybe_commit(raft: Raft) -> bool:
        own = raft.progress.get(raft.id)
        if own is None or raft.role != LEADER:
            return bool(original(raft))
        match, own.match = own.match, raft.log.last_index
        committed: bool = original(raft)
        own.match = match
        return committed

    return maybe_commit


def skip_sync_after_restart(_original: Function) -> Function:
    def clear_tail(wal: Any, tail: Any, size: int, is_dirty: bool) -> None:
        if is_dirty:
            wal._disk.pwrite(tail.handle, bytes(size - wal._offset), wal._offset)

    return clear_tail
