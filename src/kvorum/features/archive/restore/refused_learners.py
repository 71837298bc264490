"""Keeps a replay from adding a learner that the cluster has refused.

Whether a learner is one too many depends on ``--max-learners``, which the archive does not have. A replay
therefore accepts every learner. An addition increments the v2 index, so all later v2 keys would get other
indexes, and writes with ``prevIndex`` would fail. The archive has an empty entry in place of such a change.
"""

from contextlib import suppress

from kvorum.cluster.conf_changes import BadContextError, decode_steps
from kvorum.cluster.membership import Cluster
from kvorum.raft.codec import CodecError, conf_change_of
from kvorum.raft.types import CONF_CHANGE_ADD_LEARNER_NODE, ENTRY_NORMAL, Entry


def without_refused_learners(entries: list[Entry], cluster: Cluster) -> list[Entry]:
    """Return entries that ``cluster`` has applied, as the archive shall have them."""
    return [
        Entry(entry.term, entry.index, ENTRY_NORMAL, b"")
        if entry.type != ENTRY_NORMAL and _is_refused(entry, cluster)
        else entry
        for entry in entries
    ]


def _is_refused(entry: Entry, cluster: Cluster) -> bool:
    with suppress(CodecError, BadContextError):  # a replay ignores these as well
        return any(
            step.kind == CONF_CHANGE_ADD_LEARNER_NODE
            and step.member_id not in cluster.members
            and not cluster.is_removed(step.member_id)
            for step in decode_steps(conf_change_of(entry))
        )
    return False
