"""Implements ``--force-new-cluster``: a member continues alone after the majority of its cluster is lost.

Without a majority, the cluster cannot commit the removal of the lost members. So this module appends entries
that remove all other members to the log, and marks them as committed. When they are applied, Raft's
configuration, the member list, its copy in the v2 tree and the connections change as with any other removal.
Then the member leads a cluster of one, under the old cluster ID.

All entries of the log are kept. The commit index on disk is older than the last answers: a leader writes it
with the next batch, and a follower learns it even later. So any entry may have been acknowledged to a client.
If an entry was not acknowledged, its client got a timeout, which means that the write may still happen. etcd
discards all entries after the commit index. So it loses acknowledged writes.

The member may lack revisions that the others have acknowledged, so a last entry skips them
(``state/apply/revision_skip.py``).

This is safe only if the other members never return with their data. Source: etcd
``server/etcdserver/raft.go`` (restartAsStandaloneNode, createConfigChangeEnts).
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from kvorum.cluster.conf_changes import Change, MemberInfo, adding, promoting, removing, updating
from kvorum.config.settings import Config
from kvorum.raft import confchange
from kvorum.raft.codec import CodecError, conf_change_of, encode_conf_change, encode_conf_change_v2
from kvorum.raft.confchange import ConfChangeError, Configuration
from kvorum.raft.types import (
    CONF_CHANGE_ADD_LEARNER_NODE,
    CONF_CHANGE_REMOVE_NODE,
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    ENTRY_NORMAL,
    NONE,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
)
from kvorum.server import requests
from kvorum.server.publish import attributes_request
from kvorum.state import request_numbers
from kvorum.state.apply import revision_skip
from kvorum.storage.wal.recovery import Recovered
from kvorum.telemetry.logging import Logger, hex_id


def remove_other_members(
    recovered: Recovered,
    applied: int,
    conf_state: ConfState,
    members: Iterable[int],
    local: MemberInfo,
    log: Logger,
    skip: bytes = b"",
) -> Recovered:
    """Append committed entries to the log that remove all other members. Returns the log with them.

    Args:
        recovered: the log, read to its end and open.
        applied: the log index of the database.
        conf_state: Raft's configuration at that index.
        members: the IDs of the members in the database.
        local: this member. Its peer URLs are used if it is no longer in the configuration.
        log: the logger.
        skip: the data of the entry that skips revisions.

    Raises:
        ConfChangeError: the log contains an impossible configuration.
        WalError, OSError: the disk failed.
    """
    wal, metadata, state, entries = recovered
    commit = max(state.commit, applied)  # applied entries were committed, even if the log doesn't say so
    kept = keep_vote(entries, commit, local.id)
    uncertain = [entry for entry in kept if entry.index > commit]
    if uncertain:
        log.info(
            "keeping WAL entries that may have been acknowledged",
            {
                "entry-index": commit + 1,
                "commit-index-from-wal": state.commit,
                "number-of-kept-entries": len(uncertain),
            },
        )
    last = kept[-1].index if kept else commit
    term = max(state.term, kept[-1].term if kept else 0)
    configuration = configuration_after(conf_state, [entry for entry in kept if entry.index > applied])
    fork = kept[-1].term if kept else state.term, last
    added = removal_entries(configuration, members, local, term, last, fork)
    if skip:
        added.append(Entry(term, last + len(added) + 1, ENTRY_NORMAL, skip))
    forced = HardState(term, state.vote if term == state.term else NONE, last + len(added))
    assert len(kept) == len(entries), "a forced start discards no entry"
    # The log truncates everything after a rewritten entry, so rewrite from the first changed one.
    changed = next((at for at, entry in enumerate(entries) if kept[at] is not entry), len(kept))
    wal.flush(wal.prepare(forced, kept[changed:] + added))
    log.info("forcing restart member", {"local-member-id": hex_id(local.id), "commit-index": forced.commit})
    return Recovered(wal, metadata, forced, kept + added)


def skipping_entry(config: Config, member_id: int, time_ns: int) -> bytes:
    """Return the data of an entry that skips revisions. No call waits for it, so its request ID is 0."""
    body = attributes_request(config, member_id) + revision_skip.fields(time_ns, is_forced=True)
    return requests.encode(request_numbers.REVISION_SKIP, body, b"\0")


def keep_vote(entries: Sequence[Entry], commit: int, local: int) -> list[Entry]:
    """Return the entries, with empty ones for those after ``commit`` that take away the vote of ``local``.

    Such a change must not take effect if it may be uncommitted: it would remove the only remaining member.
    """
    return [
        Entry(entry.term, entry.index, ENTRY_NORMAL, b"")
        if entry.index > commit and _removes_vote(entry, local)
        else entry
        for entry in entries
    ]


def _removes_vote(entry: Entry, local: int) -> bool:
    change = _change_of(entry)
    return change is not None and any(
        step.node_id == local and step.type in (CONF_CHANGE_REMOVE_NODE, CONF_CHANGE_ADD_LEARNER_NODE)
        for step in change.changes
    )


def _change_of(entry: Entry) -> ConfChangeV2 | None:
    if entry.type == ENTRY_NORMAL:
        return None
    try:
        return conf_change_of(entry).as_v2()
    except CodecError:
        return None


def configuration_after(conf_state: ConfState, entries: Sequence[Entry]) -> Configuration:
    """Return the configuration after these entries. Changes that are no longer valid are skipped."""
    configuration = confchange.restore(conf_state)
    for change in filter(None, map(_change_of, entries)):
        with suppress(ConfChangeError):  # ignored when it is applied, too (``cluster/reconfigure.py``)
            configuration = confchange.apply(configuration, change)
    return configuration


def removal_entries(
    configuration: Configuration,
    members: Iterable[int],
    local: MemberInfo,
    term: int,
    commit: int,
    fork: tuple[int, int],
) -> list[Entry]:
    """Return the entries to append after ``commit`` so that ``local`` is the only member.

    If ``local`` isn't a voter, it is added before the others are removed, because a configuration needs a
    voter. Its peer URLs may still belong to another member then, so they are set last. ``fork`` lets
    the other members tell the forced start from other removals.
    """
    changes: list[Change] = []
    if local.id in configuration.learners | configuration.learners_next:
        changes.append(promoting(local.id))
    elif local.id not in configuration.voters:
        changes.append(adding(MemberInfo(local.id, (f"http://{hex_id(local.id)}.invalid:2380",))))
    is_new = bool(changes) and not changes[0].is_promotion
    others = configuration.members | set(members)
    changes += [removing(other, may_return=True, fork=fork) for other in sorted(others - {local.id})]
    if is_new:
        changes.append(updating(local))
    encoded = [(ENTRY_CONF_CHANGE, encode_conf_change(change.encoded(0))) for change in changes]
    if configuration.is_joint:
        encoded.insert(0, (ENTRY_CONF_CHANGE_V2, encode_conf_change_v2(ConfChangeV2())))
    return [Entry(term, commit + place, kind, data) for place, (kind, data) in enumerate(encoded, 1)]
