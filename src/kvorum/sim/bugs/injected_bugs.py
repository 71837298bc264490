"""Deliberate bugs that the checkers must find: each has a name, the checkers that may find it, and a limit of
seeds.

Each bug breaks a rule of Raft or of durability. It is a patch of a function of the product, never a flag
inside it, and is applied for one run. The profile of a bug selects the faults that expose it, and a small
run. The seeds are 1, 2, 3, and so on. ``python -m kvorum.sim --bug NAME --seed N`` runs one bug.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, final

from kvorum.member.start import bootstrap
from kvorum.raft.core import Raft
from kvorum.raft.log import RaftLog
from kvorum.server.reads.linearizable import LinearizableReads
from kvorum.server.ready import ReadyLoop
from kvorum.sim import profile as profiles
from kvorum.sim.bugs import bug_patches
from kvorum.sim.bugs.bug_patches import Function
from kvorum.storage.mvcc.store import Store
from kvorum.storage.wal.wal import Wal


@final
@dataclass(frozen=True)
class Bug:
    """One deliberate bug.

    Args:
        what: a description of the bug.
        patches: (owner, name, function that returns the wrong version).
        caught_by: the checkers of which one must find it.
        within: the number of seeds, counted from 1, within which a checker must find it.
        profile: changes to ``base``.
        base: the default profile of the kind of run that finds the bug.
    """

    what: str
    patches: tuple[tuple[object, str, Callable[[Function], Function]], ...]
    caught_by: tuple[str, ...]
    within: int
    profile: dict[str, Any] = field(default_factory=dict)
    base: profiles.Profile = field(default_factory=profiles.Profile)

    def profile_with(self, changes: dict[str, Any]) -> profiles.Profile:
        return profiles.adjusted(self.base, {**self.profile, **changes})


@contextmanager
def switched_on(bug: Bug) -> Iterator[None]:
    """Apply the patches of a bug while the context lasts."""
    with ExitStack() as stack:
        for owner, name, make in bug.patches:
            original = getattr(owner, name)
            setattr(owner, name, make(original))
            stack.callback(setattr, owner, name, original)
        yield


ELECTIONS: Final = {
    "members": 5, "seconds": 12.0, "clients": 2, "readers": 0,
    "faults": ("kill", "isolate", "split", "transfer", "delay"), "fault_seconds": 0.4, "delay_seconds": 0.02,
}  # fmt: skip
HASTY_ELECTIONS: Final = {**ELECTIONS, "clients": 4, "think_seconds": 0.05, "patience_seconds": 0.5}
CONTESTED: Final = {
    **ELECTIONS, "delay_seconds": 0.1, "faults": ("kill", "isolate"), "fault_seconds": 1.0,
    "pre_vote": False, "leader_share": 0.8, "think_seconds": 0.2,
}  # fmt: skip
"""Elections without pre-vote, on a network so slow that they overlap."""
CRASHES: Final = {
    "seconds": 8.0, "fault_seconds": 0.4, "sync_seconds": 0.02,
    "faults": ("kill", "power_cut", "blackout"),
}  # fmt: skip
BUSY_CRASHES: Final = {**CRASHES, "clients": 8, "readers": 0, "think_seconds": 0.02}
SLOW_DISKS: Final = {**BUSY_CRASHES, "sync_seconds": 0.001, "faults": ("slow_disk", "stall", "kill")}
"""Members that apply entries before their own disks have them."""
CUT_OFF: Final = {
    "members": 3, "seconds": 20.0, "clients": 3, "keys": 2,
    "faults": ("isolate",), "fault_seconds": 4.0, "think_seconds": 0.05, "compactions": False,
    "readers": 4, "fault_lasts": 2.0, "leader_share": 0.8,
}  # fmt: skip
"""Leaders that are cut off and do not notice."""
HANDOVERS: Final = {
    **CUT_OFF, "seconds": 12.0, "fault_seconds": 0.8, "faults": ("kill", "transfer"), "sync_seconds": 0.05,
    "delay_seconds": 0.0005, "clients": 6, "readers": 6, "think_seconds": 0.02, "fault_lasts": 1.0,
}  # fmt: skip
"""Leaders that change on slow disks, with many requests in progress."""
PARTITIONS: Final = {
    "members": 3, "seconds": 12.0, "clients": 8, "keys": 2, "fault_seconds": 0.8,
    "faults": ("isolate", "split", "pause", "transfer"), "think_seconds": 0.05,
}  # fmt: skip
CHANGES: Final = {
    "members": 5, "seconds": 15.0, "clients": 4, "fault_seconds": 0.15,
    "faults": ("add", "remove", "joint", "joint"), "delay_seconds": 0.02, "think_seconds": 0.05,
}  # fmt: skip

LOSSES: Final = {
    **CUT_OFF, "faults": (), "loss": 0.2, "clients": 6, "readers": 6, "think_seconds": 0.02, "seconds": 10.0,
    "client_delay_seconds": 0.0002, "patience_seconds": 0.2,
}  # fmt: skip
HASTE: Final = {
    **LOSSES, "faults": ("transfer",), "fault_seconds": 0.25, "leader_share": 0.0, "loss": 0.1,
    "sync_seconds": 0.01,
}  # fmt: skip
"""Leaders that change all the time, while messages about commits get lost."""
OVERLAPPING_TERMS: Final = {
    **HASTE, "seconds": 6.0, "sync_seconds": 0.04, "delay_seconds": 0.02, "loss": 0.0,
}  # fmt: skip
"""Old leaders that commit while new ones are elected, and a slow write of each term's first entry."""
DISORDER: Final = {
    **LOSSES, "faults": ("reorder",), "fault_seconds": 0.5, "fault_lasts": 5.0, "delay_seconds": 0.03,
    "loss": 0.0, "seconds": 6.0,
}  # fmt: skip

TAILS: Final = {
    **LOSSES, "loss": 0.0, "faults": ("isolate",), "fault_seconds": 2.0, "fault_lasts": 1.5, "seconds": 15.0,
    "readers": 0,
}  # fmt: skip
"""Leaders that are cut off with many uncommitted entries."""

CALM: Final = {
    "members": 3, "seconds": 6.0, "clients": 4, "faults": (),
    "think_seconds": 0.03,
}  # fmt: skip


BUGS: Final[dict[str, Bug]] = {
    "vote-twice": Bug(
        "a member votes for every candidate, even in the same term",
        ((Raft, "_handle_vote", bug_patches.forget_vote),),
        ("election-safety",), 15, CONTESTED,
    ),
    "vote-for-short-log": Bug(
        "a member votes without comparing the logs",
        ((RaftLog, "is_up_to_date", bug_patches.accept_any_log),),
        ("leader-completeness",), 30, {**CONTESTED, "leader_share": 0.2, "think_seconds": 0.05},
    ),
    "ignore-term": Bug(
        "terms are ignored: old messages count as current, and leaders do not notice newer terms",
        ((Raft, "step", bug_patches.ignore_terms),),
        ("election-safety", "linearizability", "log-matching", "program", "state-machine-safety"),
        10, {**CUT_OFF, "faults": ("transfer",), "fault_seconds": 1.0},
    ),
    "forget-hard-state": Bug(
        "a restarted member has lost its term and vote",
        ((bootstrap, "recover", bug_patches.drop_hard_state),),
        ("recovery",), 5, CRASHES,
    ),
    "commit-old-term": Bug(
        "entries of earlier terms are committed by counting copies (Raft, Figure 8)",
        ((Raft, "maybe_commit", bug_patches.commit_any_term),),
        ("commit-rule",), 15, HANDOVERS,
    ),
    "no-log-matching": Bug(
        "logs are compared by index alone, and not by term",
        ((RaftLog, "matches", bug_patches.match_by_index),),
        ("commit-rule", "log-matching", "state-machine-safety"), 40, HASTY_ELECTIONS,
    ),
    "keep-conflicting-tail": Bug(
        "a follower keeps entries that its leader replaces",
        ((RaftLog, "maybe_append", bug_patches.keep_conflicting_tail),),
        ("commit-rule", "log-matching", "program", "state-machine-safety"), 40, HASTY_ELECTIONS,
    ),
    "reuse-index": Bug(
        "a leader uses an index for two entries",
        ((Raft, "propose_data", bug_patches.reuse_index),),
        ("log-matching", "state-machine-safety"), 10, PARTITIONS,
    ),
    "heartbeat-commits-all": Bug(
        "a heartbeat commits entries that the follower may not have",
        ((Raft, "_send", bug_patches.send_full_commit_index),),
        ("program", "state-machine-safety"), 10, ELECTIONS,
    ),
    "lose-log-tail": Bug(
        "a restart loses the last entry of the log",
        ((bootstrap, "recover", bug_patches.drop_last_entry),),
        ("recovery",), 5, CRASHES,
    ),
    "skip-fsync": Bug(
        "the log counts as durable before it is synced",
        ((ReadyLoop, "_submit", bug_patches.report_persisted_early),),
        ("persist-before-send", "commit-rule"), 3, CRASHES,
    ),
    "send-before-persist": Bug(
        "votes and acknowledgements are sent before their content is synced",
        ((ReadyLoop, "_begin_write", bug_patches.send_before_persist),),
        ("persist-before-send",), 3, CRASHES,
    ),
    "leader-counts-unsynced": Bug(
        "a leader counts its own copy of an entry while that is being written",
        ((Raft, "maybe_commit", bug_patches.count_unsynced_copy),),
        ("commit-rule",), 3, SLOW_DISKS,
    ),
    "replaced-during-sync": Bug(
        "a new leader replaces entries during their sync, and that sync counts for the new ones",
        ((RaftLog, "append", bug_patches.count_replaced_entries),),
        ("commit-rule", "persist-before-send", "recovery"), 10,
        {**CALM, "seconds": 10.0, "fault_seconds": 3.0, "faults": ("overwrite",), "snapshot_count": 9999},
    ),
    "unsynced-restart": Bug(
        "unsynced writes of a killed process count as durable after a restart",
        ((Wal, "_clear_tail", bug_patches.skip_sync_after_restart),),
        ("persist-before-send", "commit-rule"), 10, {**BUSY_CRASHES, "faults": ("kill",)},
    ),
    "forget-consistent-index": Bug(
        "the database does not store its consistent index: a restart applies entries again",
        ((Store, "_write_consistent_index", bug_patches.do_nothing),),
        ("recovery", "configuration", "final-state", "linearizability", "program", "state-machine-safety"),
        5, CRASHES,
    ),
    "read-without-quorum": Bug(
        "a leader answers reads without confirming its leadership",
        ((Raft, "_read_index", bug_patches.read_without_quorum),),
        ("linearizability",), 15, {**TAILS, "readers": 6, "think_seconds": 0.05},
    ),
    "read-before-term-commit": Bug(
        "a new leader answers reads before it has committed in its term (no entry opens the term)",
        ((Raft, "_read_index", bug_patches.read_before_term_commit),),
        ("linearizability",), 40, OVERLAPPING_TERMS,
    ),
    "read-before-applied": Bug(
        "a confirmed read is answered before its index is applied",
        ((LinearizableReads, "run", bug_patches.read_before_applied),),
        ("linearizability",), 10, LOSSES,
    ),
    "confirm-any-read": Bug(
        "a late heartbeat response confirms newer reads",
        ((LinearizableReads, "confirmed", bug_patches.confirm_latest_read),),
        ("linearizability",), 15, DISORDER,
    ),
    "two-changes-at-once": Bug(
        "a leader logs a membership change while another one is pending",
        ((Raft, "_refuses_conf_change", bug_patches.accept_any_change),),
        ("configuration",), 20, {**CHANGES, "delay_seconds": 0.1},
    ),
    "joint-by-new-majority": Bug(
        "in a joint configuration the new voters alone decide",
        ((Raft, "maybe_commit", bug_patches.count_only_new_voters),),
        ("commit-rule",), 20, {**CHANGES, "clients": 1, "readers": 0},
    ),
}  # fmt: skip
"""All deliberate bugs, by name."""
