"""Deliberate bugs in Kvorum's own machinery. They prove that the checkers find mistakes.

``tests/sim/test_bugs.py`` runs the whole table. ``python -m tests.sim --bug NAME --seed N`` runs one bug.
"""

from dataclasses import replace
from functools import partial
from typing import Final

from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_requests
from kvorum.cluster import reconfigure
from kvorum.cluster.forward import LeaderClient
from kvorum.cluster.remote_lease_renewal import RemoteLessor
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.features.archive.restore import moments
from kvorum.features.archive.retention import Retention
from kvorum.features.locks.local_client import LocalClient
from kvorum.features.locks.queues import Queues
from kvorum.member.migrate import force_new_cluster
from kvorum.net.http1.client import HttpClient
from kvorum.raft.core import Raft
from kvorum.raft.rawnode import RawNode
from kvorum.server import proposals, publish
from kvorum.server.apply_queue import ApplyQueue
from kvorum.server.driver import Driver
from kvorum.server.leases.backlog import LeaseBacklog
from kvorum.server.leases.keeper import Leases
from kvorum.server.maintenance.background_jobs import BackgroundJobs, Hashes
from kvorum.server.proposals import Proposals
from kvorum.server.proposer import Proposer
from kvorum.server.reads import linearizable as reads
from kvorum.server.reads.linearizable import LinearizableReads
from kvorum.server.reads.reader import Reader
from kvorum.server.ready import LogOnDisk, ReadyLoop
from kvorum.server.snapshots.local import Snapshots
from kvorum.server.snapshots.transfer import SnapshotSink, SnapshotSource
from kvorum.sim.bugs import injected_bugs
from kvorum.sim.bugs.bug_patches import do_nothing
from kvorum.sim.bugs.injected_bugs import Bug
from kvorum.state.apply import alarms, applier, auth, decode
from kvorum.state.lease.lessor import Lessor
from kvorum.state.watch import catch_up
from kvorum.state.watch.delivery import Deliverer
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.response import EventBatch
from kvorum.state.watch.stream import WatchStream
from kvorum.storage.mvcc import backend, index, store
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.maintenance.hash import HashKvJob, KeyHasher
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.syncs import Syncs
from kvorum.storage.mvcc.write import WriteTxn
from kvorum.storage.snapshot import export_bbolt
from kvorum.storage.v2.hub import WatcherHub
from kvorum.storage.wal.decoder import SegmentDecoder
from kvorum.telemetry.logging import Logger
from tests.sim.storms.bugs import bug_patches, storage_patches
from tests.sim.storms.bugs.repair_bugs import REPAIR_BUGS
from tests.sim.storms.platform import process
from tests.sim.storms.profile import StormProfile

_bug: Final = partial(Bug, base=StormProfile())

_ONLY_KEYS: Final = {"leases": 0, "watchers": 0}
_BUSY_CRASHES: Final = {**injected_bugs.BUSY_CRASHES, **_ONLY_KEYS}
_CALM: Final = {**injected_bugs.CALM, **_ONLY_KEYS}
_CHANGES: Final = {**injected_bugs.CHANGES, **_ONLY_KEYS}
_CRASHES: Final = {**injected_bugs.CRASHES, **_ONLY_KEYS}
_LOSSES: Final = {**injected_bugs.LOSSES, **_ONLY_KEYS}
_PARTITIONS: Final = {**injected_bugs.PARTITIONS, **_ONLY_KEYS}
_SLOW_DISKS: Final = {**injected_bugs.SLOW_DISKS, **_ONLY_KEYS}
_TAILS: Final = {**injected_bugs.TAILS, **_ONLY_KEYS}
_ARCHIVE: Final = {
    "archive": True, "members": 1, "seconds": 15.0, "clients": 1, "readers": 0, "leases": 0, "watchers": 0,
    "think_seconds": 0.2,
}  # fmt: skip
_NO_ASSERTIONS: Final = (
    (LogOnDisk, "check_response", do_nothing),
    (LogOnDisk, "check_covers", do_nothing),
    (ApplyQueue, "_check_batch", do_nothing),
)
"""For bugs at which an assertion would stop the member before a checker could show that it finds them."""
_NO_MEMORY: Final = {**_BUSY_CRASHES, "faults": ("no_memory",), "fault_seconds": 0.3, "sync_seconds": 0.001}
_WRONG_DATA: Final = ("linearizability", "serializability", "final-state", "hash-kv", "replay", "program")
_ADDITIONS: Final = {
    **_CHANGES, "members": 3, "faults": ("add",), "fault_seconds": 0.8, "delay_seconds": 0.005,
    "seconds": 10.0, "clients": 2, "readers": 0,
}  # fmt: skip
"""Learners that are added and promoted."""
_REPEATED_LOCKS: Final = {
    "lockers": 2, "seconds": 200.0, "clients": 0, "readers": 0, "leases": 0, "watchers": 0,
    "delay_seconds": 0.03,
}  # fmt: skip
_REVOCATIONS: Final = {
    "users": True, "users_seconds": 0.05, "seconds": 15.0, "clients": 0, "readers": 0, "leases": 0,
    "watchers": 0, "think_seconds": 0.01, "delay_seconds": 0.02,
}  # fmt: skip
"""Users that change all the time, on a network that keeps followers behind."""
_WATCHES: Final = {"seconds": 8.0, "watchers": 3, "leases": 0, "think_seconds": 0.04, "compactions": False}
_LEASES: Final = {
    "seconds": 25.0, "clients": 1, "readers": 0, "watchers": 0, "leases": 8, "think_seconds": 0.3,
    "fault_seconds": 5.0, "faults": ("pause",), "fault_lasts": 3.0, "leader_share": 1.0,
}  # fmt: skip
_CATCH_UP: Final = {**_CALM, "seconds": 1.0, "keeps_log": True, "snapshot_count": 15, "catchup_entries": 1}
_UNUSUAL: Final = {**_CALM, "unusual_requests": True, "clients": 1, "readers": 0, "think_seconds": 0.2}
_STOPS: Final = {
    **_CRASHES, "seconds": 12.0, "faults": ("stop", "isolate"), "snapshot_count": 15, "catchup_entries": 1,
    "sync_seconds": 0.1, "readers": 0,
}  # fmt: skip
"""Members that are asked to stop, and that need snapshots."""
_FULL: Final = {
    **_CALM, "seconds": 15.0, "quota_bytes": 100_000, "large_share": 0.5, "request_bytes": 2000,
    "compactions": False,
}  # fmt: skip
"""Clients write more than the database may hold."""
_BREAKS: Final = {
    **_CALM, "streams": True, "faults": ("breaks",), "fault_seconds": 0.5, "fault_lasts": 5.0,
    "seconds": 20.0, "clients": 8, "readers": 0,
}  # fmt: skip
_IGNORED: Final = {
    **_CALM, "members": 5, "seconds": 12.0, "faults": ("one_way", "transfer", "transfer", "transfer"),
    "fault_seconds": 0.4, "fault_lasts": 0.5, "snapshot_count": 10, "catchup_entries": 1,
    "snapshot_seconds": 2.0,
}  # fmt: skip
"""Leaders change while snapshots are being sent."""

_OWN_BUGS: Final = {
    "send-with-earlier-write": _bug(
        "an acknowledgement is sent when the write before its own ends",
        ((ReadyLoop, "_finish_write", storage_patches.send_with_the_earlier_write), *_NO_ASSERTIONS),
        ("persist-before-send",), 3, _BUSY_CRASHES,
    ),
    "database-ahead-of-log": _bug(
        "a commit of the database becomes durable before the log has its entries",
        ((RawNode, "durable_index", storage_patches.count_entries_in_memory), *_NO_ASSERTIONS),
        ("database-behind-log", "recovery"), 5, _SLOW_DISKS,
    ),
    "keep-unsynced-commits": _bug(
        "a restart keeps the commits of the database that were not synced",
        ((backend, "roll_back", storage_patches.keep_unsynced_commits),),
        ("recovery",), 10, _SLOW_DISKS,
    ),
    "snapshot-before-sync": _bug(
        "the log forgets entries that the database has committed, but not synced",
        ((Syncs, "when_durable", storage_patches.do_not_wait),),
        ("recovery",), 15, {**_BUSY_CRASHES, "snapshot_count": 15, "sync_seconds": 0.0005},
    ),
    "no-leader-after-a-stall": _bug(
        "a follower that lost its leader while its disk stalled reports no leader until the next election",
        ((ReadyLoop, "_handle_ready", storage_patches.keep_leader_of_a_stall),),
        ("reported-leader",), 20,
        {
            "members": 5, "clients": 2, "leases": 0, "watchers": 0, "faults": ("outage",),
            "fault_seconds": 2.0, "fault_lasts": 2.0, "leader_share": 0.0,
        },
    ),
    "pass-over-failed-commit": _bug(
        "a member continues after a failed commit of its database",
        ((Backend, "commit", bug_patches.ignore_failed_commit),),
        ("final-state", "linearizability", "program", "recovery", "replay", "serializability"), 10,
        {**_BUSY_CRASHES, "faults": ("commit_error",), "snapshot_count": 15},
    ),
    "snapshot-before-commit": _bug(
        "the log forgets entries that the database has not committed",
        ((Snapshots, "_take", storage_patches.snapshot_without_commit),),
        ("recovery",), 15, {**_BUSY_CRASHES, "snapshot_count": 15, "sync_seconds": 0.0005},
    ),
    "snapshot-index-too-high": _bug(
        "a snapshot claims one entry more than it holds",
        ((export_bbolt, "own_position", bug_patches.position_too_high),),
        (
            "serializability", "linearizability", "final-state", "hash-kv", "program", "watch", "membership",
            "liveness", "replay",
        ),
        10,
        {**_TAILS, "snapshot_count": 15, "catchup_entries": 1, "readers": 1, "clients": 3, "seconds": 10.0},
    ),
    "repeat-read-context": _bug(
        "a repeated ReadIndex request has the same context, so a leader of etcd may answer stale reads",
        ((LinearizableReads, "next_request", bug_patches.repeat_read_context),),
        ("read-context",), 5, _LOSSES,
    ),
    "answer-on-leader-change": _bug(
        "reads that wait during a leader change are answered from the current state",
        ((LinearizableReads, "leader_changed", bug_patches.answer_on_leader_change),),
        ("linearizability",), 10, _PARTITIONS,
    ),
    "conf-change-twice": _bug(
        "a membership change is applied once more after the next one",
        ((RawNode, "apply_conf_change", bug_patches.apply_previous_change_again),),
        ("configuration", "membership", "program"), 20, _ADDITIONS,
    ),
    "followers-expire-leases": _bug(
        "a former leader still expires leases by its own clock",
        (
            (Driver, "leader_changed", bug_patches.never_demote),
            (Proposer, "propose_as_leader", bug_patches.forward_to_new_leader),
        ),
        ("lease",), 10, _LEASES,
    ),
    "leases-outlive-elections": _bug(
        "a new leader lets leases live for much longer than an election timeout",
        ((Lessor, "promote", bug_patches.extend_leases_too_long),),
        ("lease",), 10, {**_LEASES, "faults": ("transfer", "kill"), "fault_seconds": 8.0, "fault_lasts": 1.0},
    ),
    "old-leader-revokes": _bug(
        "a deposed leader's revocations are forwarded to the new one (etcd issue 15247)",
        ((Proposer, "propose_as_leader", bug_patches.forward_to_new_leader),),
        ("lease",), 15, _LEASES,
    ),
    "old-leader-renews": _bug(
        "a leader renews leases without confirming its leadership",
        ((Leases, "confirm_leadership", bug_patches.skip_leadership_check),),
        ("lease",), 30, {**_LEASES, "faults": ("isolate",)},
    ),
    "followers-renew-leases": _bug(
        "a follower renews a lease without the leader",
        ((RemoteLessor, "ask", bug_patches.renew_on_follower),),
        ("lease",), 5, {**_LEASES, "streams": True},
    ),
    "snapshot-not-reported": _bug(
        "a failed snapshot is not reported to Raft",
        ((Driver, "snapshot_sent", do_nothing),),
        ("liveness",), 10,
        {
            **_IGNORED, "members": 3, "seconds": 25.0, "streams": True, "faults": ("kill",), "clients": 2,
            "fault_seconds": 0.5, "fault_lasts": 0.2, "leader_share": 0.0, "readers": 0, "snapshot_count": 5,
        },
    ),
    "watch-gap": _bug(
        "a watcher that catches up misses an event",
        ((catch_up, "read_changes", bug_patches.drop_first_change),),
        ("watch",), 5, _WATCHES,
    ),
    "watch-repeat": _bug(
        "a watcher whose queue was full restarts at an earlier revision",
        ((Deliverer, "block", bug_patches.restart_too_early),),
        ("watch",), 10, _WATCHES,
    ),
    "watch-twice": _bug(
        "some events are delivered twice",
        ((Deliverer, "deliver", bug_patches.deliver_twice),),
        ("watch",), 5, _WATCHES,
    ),
    "watch-fragment-lost": _bug(
        "a revision that is sent in fragments lacks a fragment",
        ((EventBatch, "fragments", bug_patches.drop_second_fragment),),
        ("watch",), 10, {**_WATCHES, "watchers": 6, "mixed_share": 0.5},
    ),
    "watch-after-cancel": _bug(
        "a cancelled watch still receives events",
        ((WatchHub, "stop", do_nothing),),
        ("watch", "program"), 5, _WATCHES,
    ),
    "same-request-ids": _bug(
        "members use the same request IDs, and match entries to calls by these alone",
        (
            (RequestIdGenerator, "__init__", bug_patches.start_at_same_id),
            (Proposals, "parsed", bug_patches.apply_request_of_same_id),
            (Proposals, "applied", bug_patches.answer_call_of_same_id),
        ),
        ("linearizability", "no-lost-write", "program"), 10, _PARTITIONS,
    ),
    "endless-election": _bug(
        "a single member with a slow disk starts one election after another",
        ((Raft, "_awaits_own_vote", bug_patches.campaign_at_every_tick),),
        ("liveness",), 10,
        {**_CRASHES, "members": 1, "seconds": 4.0, "sync_seconds": 0.3, "faults": ("kill",)},
    ),
    "stop-commits-snapshot": _bug(
        "a member that stops while it saves a received snapshot cannot start again",
        ((ReadyLoop, "stop", storage_patches.save_hard_state_on_stop),),
        ("recovery",), 20, _STOPS,
    ),
    "refuse-long-records": _bug(
        "the log accepts entries that the next start rejects",
        ((SegmentDecoder, "advance", bug_patches.reject_long_records),),
        ("recovery",), 25, {**_BUSY_CRASHES, "request_bytes": 3000, "large_share": 0.3},
    ),
    "unknown-alarm": _bug(
        "an alarm of an unknown type cannot be applied",
        ((alarms, "_type", bug_patches.look_up_alarm_name),),
        ("program",), 15, {**_CALM, "maintainers": 3},
    ),
    "no-quota": _bug(
        "the database grows beyond its quota",
        ((Backend, "has_room_for", bug_patches.always_true),),
        ("quota",), 5, _FULL,
    ),
    "quota-of-the-file": _bug(
        "a member whose database was full rejects writes after a compaction",
        ((Backend, "has_room_for", bug_patches.count_free_pages),),
        ("liveness",), 5, _FULL,
    ),
    "hash-what-is-newer": _bug(
        "a hash at a revision depends on later revisions",
        ((KeyHasher, "__init__", bug_patches.hash_newer_revisions),),
        ("hash-kv",), 10, {**_CALM, "maintainers": 3},
    ),
    "hash-stops-compaction": _bug(
        "a hash that was not released blocks all compactions",
        ((HashKvJob, "close", do_nothing),),
        ("liveness",), 10, {**_CALM, "maintainers": 3},
    ),
    "alone-without-the-last": _bug(
        "a member that is forced into a new cluster discards entries that may be acknowledged",
        ((force_new_cluster, "remove_other_members", bug_patches.drop_uncommitted_entries),),
        ("log-matching", "recovery", "state-machine-safety"), 5,
        {**_CALM, "loses_majority": True, "seconds": 3.0},
    ),
    "half-a-transaction": _bug(
        "a transaction that fails midway keeps its first changes",
        ((WriteTxn, "undo", bug_patches.skip_undo), *_NO_ASSERTIONS),
        ("linearizability", "serializability"), 10, {**_CALM, "unusual_requests": True},
    ),
    "read-half-an-entry": _bug(
        "reads see the unfinished changes of a long entry",
        ((Store, "head", bug_patches.read_unfinished_revision),),
        ("linearizability", "serializability"), 10,
        {**_CALM, "clients": 12, "think_seconds": 0.01, "mixed_share": 0.6, "small_steps": True},
    ),
    "keep-unfinished-revision": _bug(
        "a start keeps the committed parts of an unfinished entry",
        ((store, "remove_unfinished", do_nothing),),
        ("linearizability",), 20,
        {**_BUSY_CRASHES, "faults": ("kill",), "mixed_share": 0.6, "small_steps": True},
    ),
    "begin-term-again": _bug(
        "a refused membership change renews all leases",
        ((ApplyQueue, "_begin_term", bug_patches.begin_term_at_any_empty_entry),),
        ("lease",), 10,
        {**_CALM, "faults": ("update",), "leases": 4, "seconds": 15.0, "clients": 1, "readers": 0},
    ),
    "forget-tombstones": _bug(
        "a compaction removes the deletions of its own revision (etcd issue 19179)",
        ((index.KeyIndex, "prune", bug_patches.treat_tombstones_as_older),),
        ("watch",), 30, {**_WATCHES, "watchers": 6, "compactions": True, "seconds": 5.0},
    ),
    "progress-of-the-future": _bug(
        "a watch that begins at a future revision receives progress before it (etcd issue 20221)",
        ((WatchStream, "_begins_later", bug_patches.send_early_progress),),
        ("watch",), 15, {**_WATCHES, "watchers": 6, "seconds": 4.0},
    ),
    "post-again": _bug(
        "a follower sends a proposal to the leader again when the connection breaks before the answer",
        ((HttpClient, "request", bug_patches.retry_every_post),),
        ("linearizability",), 20, _BREAKS,
    ),
    "keep-ignored-snapshots": _bug(
        "after two snapshots that Raft has ignored, a follower accepts no more snapshots",
        ((SnapshotSink, "discard", bug_patches.keep_ignored_snapshots),),
        ("liveness",), 12, _IGNORED,
    ),
    "watch-from-negative": _bug(
        "a watch from revision -1 is accepted",
        ((WatchStream, "create", bug_patches.accept_negative_start),),
        ("watch",), 5, {**_WATCHES, "negative_revisions": True},
    ),
    "physical-too-early": _bug(
        "a physical compaction is answered before anything is removed",
        ((BackgroundJobs, "when_compacted", bug_patches.answer_before_compaction),),
        ("compaction",), 10, {**_CALM, "maintainers": 3},
    ),
    "promote-again": _bug(
        "a follower sends a promotion to the leader again when the connection breaks before the answer",
        ((LeaderClient, "promote", bug_patches.retry_promotion),),
        ("membership",), 10,
        {**_UNUSUAL, "members": 5, "streams": True, "faults": ("breaks", "add"), "fault_seconds": 0.1},
    ),
    "deep-transaction": _bug(
        "a deeply nested transaction from a member of etcd cannot be applied",
        ((decode, "decode_txn", bug_patches.parse_with_limited_depth),),
        ("program",), 5, _UNUSUAL,
    ),
    "name-not-utf-8": _bug(
        "a user or role from a member of etcd cannot be added if its name is not UTF-8",
        ((auth, "_parse", bug_patches.require_utf_8),),
        ("program",), 5, _UNUSUAL,
    ),
    "wrong-wire-type": _bug(
        "a put enters the log with a field that members of etcd cannot read",
        ((kv_requests, "known_fields", bug_patches.log_put_unchanged),),
        ("log-format",), 5, _UNUSUAL,
    ),
    "callback-ends-member": _bug(
        "an exception in the callback of a request ends the member",
        tuple((one, "call_back", bug_patches.call_back_unguarded) for one in (proposals, reads, reconfigure)),
        ("program",), 5, _UNUSUAL,
    ),
    "surrogate-ends-member": _bug(
        "a change of members whose URL has a lone surrogate ends the member",
        ((reconfigure.Reconfigure, "propose", bug_patches.queue_before_encoding),),
        ("program",), 5, _UNUSUAL,
    ),
    "hang-up-ends-member": _bug(
        "a client that hangs up while its hash is computed ends the member",
        ((Hashes, "_run", bug_patches.answer_cancelled_hash),),
        ("program", "liveness"), 10, {**_CALM, "maintainers": 3, "small_steps": True},
    ),
    "log-ends-member": _bug(
        "a closed stderr ends the member",
        ((Logger, "_write", bug_patches.raise_for_dropped_line),),
        ("program",), 5, _UNUSUAL,
    ),
    "commit-index-stays-behind": _bug(
        "the commit index of the last write never reaches the disk, so a backup lacks that write",
        ((ReadyLoop, "tick", storage_patches.only_schedule_round),),
        ("liveness",), 5, _CALM,
    ),
    "members-by-old-users": _bug(
        "a follower that is behind allows a change of members by the users that it has applied",
        ((Reader, "catch_up", bug_patches.skip_catching_up),),
        ("access",), 10, _REVOCATIONS,
    ),
    "queued-member-changes": _bug(
        "a change of members that waits for others is applied after its user has lost the role root",
        ((reconfigure.Reconfigure, "_in_turn", bug_patches.take_no_turn),),
        ("access",), 10, _REVOCATIONS,
    ),
    "read-from-before-auth": _bug(
        "a read without a user waits while authentication is enabled, and is then answered",
        ((Gate, "check_request", bug_patches.allow_calls_from_before_authentication),),
        ("access",), 20, _REVOCATIONS,
    ),
    "late-lock-call-elsewhere": _bug(
        "a first call that is late at another member deletes the key with which its repetition gets the lock",
        ((LocalClient, "delete_as_root", bug_patches.delete_the_oldest_key_too),),
        ("lock",), 40, _REPEATED_LOCKS,
    ),
    "late-end-of-a-lock-call": _bug(
        "the end of a first call deletes the key with which its repetition gets the lock",
        ((Queues, "must_put_again", bug_patches.never_put_again),),
        ("lock",), 40, _REPEATED_LOCKS,
    ),
    "renew-before-applied": _bug(
        "a leader that is behind answers renewals without the grants and revocations in its log",
        ((LeaseBacklog, "may_change", bug_patches.always_false),),
        ("lease",), 10,
        {**_LEASES, "faults": ("busy",), "fault_seconds": 1.0, "small_steps": True, "clients": 6},
    ),
    "answer-the-logged-form": _bug(
        "a transaction that waited for a leader is answered in the form that it has for older releases",
        ((decode, "txn_of_entry", bug_patches.apply_the_logged_form),),
        ("linearizability",), 20,
        {**_CRASHES, "faults": ("kill",), "leader_share": 1.0, "fault_seconds": 2.0, "readers": 0,
         "clients": 8, "old_release": True, "mixed_share": 1.0},
    ),
    "v2-skips-a-deletion": _bug(
        "a v2 stream that begins during the deletion of a large directory does not get its event",
        ((WatcherHub, "watch", bug_patches.continue_after_store_index),),
        ("v2-watch",), 15,
        {
            **_WATCHES, "watchers": 0, "v2_clients": 4, "clients": 0, "readers": 0, "think_seconds": 0.02,
            "small_steps": True,
        },
    ),
    "publish-gives-up": _bug(
        "a member that has many entries to apply cannot start",
        ((publish, "ERR_REQUEST_TOO_MANY_REQUESTS", bug_patches.catch_nothing),),
        ("program",), 20, {**_CALM, "faults": ("kill",), "think_seconds": 0.01, "small_limits": True},
    ),
    "hasty-handshake": _bug(
        "a member gives up each TLS handshake that takes longer than a TCP connection may",
        ((HttpClient, "_dial", bug_patches.keep_the_dial_timeout),),
        ("catch-up",), 10, {**_CATCH_UP, "streams": True, "tls": True},
    ),
    "compact-during-transfer": _bug(
        "a leader drops the entries after a snapshot while it sends that snapshot",
        ((SnapshotSource, "in_flight", bug_patches.always_false),),
        ("catch-up",), 10, {**_CATCH_UP, "snapshot_seconds": 2.0},
    ),
    "commit-after-failure": _bug(
        "a member that has failed commits the entry that it could not apply",
        (
            (Backend, "forbid_commits", do_nothing),
            (Syncs, "finish", storage_patches.finish_any_commit),
        ),
        _WRONG_DATA, 20, _NO_MEMORY,
    ),
    "skip-without-memory": _bug(
        "a member skips an entry for which it has no memory",
        ((applier, "_FATAL", bug_patches.without_memory_error),),
        _WRONG_DATA, 20, _NO_MEMORY,
    ),
    "lose-a-callback": _bug(
        "a member continues without the tick or round for which it had no memory",
        ((process, "has_ended_callback", bug_patches.always_false),),
        ("liveness",), 40, {**_NO_MEMORY, "clients": 0, "fault_seconds": 0.1},
    ),
    "expire-by-the-wall-clock": _bug(
        "the archive expires snapshots by their names and the wall clock alone",
        ((Retention, "listed", storage_patches.trust_the_times_of_snapshots),),
        ("archive",), 20, {**_ARCHIVE, "clock_steps": True},
    ),
    "archive-trusts-the-clock": _bug(
        "a restore to a time ignores that the recorded times give a second answer",
        ((moments, "answers_at", storage_patches.stop_at_the_first_later_time),),
        ("archive",), 20, _ARCHIVE,
    ),
}  # fmt: skip

_RAFT_BUGS: Final = {
    name: replace(bug, base=StormProfile(leases=0, watchers=0)) for name, bug in injected_bugs.BUGS.items()
}

STORM_BUGS: Final = {**_RAFT_BUGS, **_OWN_BUGS, **REPAIR_BUGS}
"""All deliberate bugs, by name, including those of ``kvorum.sim``."""
