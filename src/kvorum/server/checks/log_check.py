"""Checks that a database and a log belong together. A member that starts and ``kvorumutl verify`` use it."""

from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from kvorum.cluster.membership import Cluster
from kvorum.raft.codec import decode_conf_change
from kvorum.raft.types import ENTRY_CONF_CHANGE, Entry, SnapshotMetadata
from kvorum.storage.mvcc.store import Store

OTHER_CLUSTER: Final = "it is from another cluster than the log"


def find_mismatch(store: Store, member_id: int, start: SnapshotMetadata, entries: Sequence[Entry]) -> str:
    """Return why a database does not belong to a member's log, or "" if it does.

    ``start`` is the newest snapshot of the log, and ``entries`` are those after it.
    """
    applied, last = store.applied.index, entries[-1].index if entries else start.index
    if not start.index <= applied <= last:
        return f"its log index is {applied}, but the log covers {start.index} to {last}"
    stored_term = store.applied.term
    term = entries[applied - last - 1].term if applied > start.index else stored_term
    if term != stored_term:
        return f"its log index is {applied} in term {stored_term}, but the log has that entry in term {term}"
    if _was_member(member_id, start, entries, applied):
        cluster = Cluster(0, member_id, store)
        if cluster.local is None and not cluster.is_removed(member_id):
            return OTHER_CLUSTER
    return ""


def _was_member(member_id: int, start: SnapshotMetadata, entries: Sequence[Entry], applied: int) -> bool:
    """Return whether the log proves that a member was added up to the index ``applied``.

    Only the additions of term 1, which found a cluster, are never refused.
    """
    return member_id in (*start.conf_state.voters, *start.conf_state.learners) or any(
        entry.type == ENTRY_CONF_CHANGE and decode_conf_change(entry.data).node_id == member_id
        for entry in takewhile(lambda entry: entry.term == 1 and entry.index <= applied, entries)
    )
