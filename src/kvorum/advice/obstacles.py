"""Why a member can wait, and how each wait ends.

A row has the remedies that bring back what is missing, and then the way out for the case that it never
returns. A row without a way out, or with one that does not say what it loses, fails when it is imported.
``tests/system/repair/test_ways_out.py`` follows each way out with real processes.
"""

from enum import Enum
from typing import Final

from kvorum.advice.remedies import RemedyKind as Do

REBUILDING: Final = (Do.RECHECK, Do.NEWER_FILES, Do.COMPARE, Do.FORCE, Do.REPAIR, Do.RESTORE_BACKUP)
"""The ways out of a lost quorum. A forced start or a restore comes last, since it may be needless."""


class Obstacle(Enum):
    """The table of waits. The names never change, because members send them.

    Attributes:
        meaning: What holds, as a clause about the member that waits. ``{}`` stands for another member.
        steps: The remedies to try first, in this order. Those that do not apply are left out.
        ways_out: The first of these that applies ends the advice.
    """

    PASSING = (
        "it waits for something that usually ends by itself",
        (Do.CONFIRM_COPY, Do.RETRY),
        Do.REMOVE_GONE,
    )
    NO_QUORUM = "it reaches no quorum", (Do.RESTORE, Do.START, Do.CONFIRM_COPY), *REBUILDING

    # --- no member has data ---
    FOUNDERS_MISSING = (
        "it needs all members of --initial-cluster to found a cluster",
        (Do.EARLIER_FILES, Do.FOUND, Do.MAJORITY),
        Do.FOUND_ANEW,
    )
    NEVER_FORMED = (
        "the members that respond have never had a leader",
        (Do.EARLIER_FILES, Do.FOUND),
        Do.FOUND_ANEW,
    )
    NO_CLUSTER = "it may only join a cluster, but finds none", (Do.START,), Do.RESTORE_BACKUP
    ARCHIVE = (
        "it is empty, but the archive may have data",
        (Do.OWN_FILES, Do.OTHER_ARCHIVE),
        Do.RESTORE_BACKUP,
    )

    # --- the member lacks its files ---
    WITHOUT_FILES = "its ID has served with files that it no longer has", (Do.OWN_FILES,), Do.REPLACE
    SECOND_WITHOUT_FILES = (
        "it is the second member within a day that lacks its files",
        (Do.SECOND_FILES,),
        Do.LOST_DISK,
    )
    NO_HEALTHY_VOTER = "it is damaged, and no other voter is healthy", (Do.RETRY,), Do.REPAIR_OWN
    OWN_DISK = "it cannot set its files aside, or has no space for new ones", (Do.FIX_DISK,), Do.LOST_DISK
    REPAIR_LIMIT = "its disk has needed too many repairs", (Do.REPLACE_DISK,), Do.LOST_DISK

    # --- the cluster does not expect it ---
    NOT_LISTED = "it is empty, and the cluster does not list it", (), Do.ADD
    NAME_LISTED = (
        "it is empty, and the cluster lists its name at another address",
        (Do.KEEP_NAMESAKE,),
        Do.REMOVE_AND_ADD,
    )
    NAME_TAKEN = "self-repair does not replace a member at another address", (Do.KEEP_NAMESAKE,), Do.TAKE_NAME
    MAYBE_OTHER_CLUSTER = (
        "the only cluster that responds may have reused an address",
        (Do.UNLIST_STRANGER,),
        Do.JOIN_ANYWAY,
    )
    SURVIVOR_MOVED = "the only voter does not run at its listed address", (), Do.UPDATE_MEMBER

    # --- self-repair gives it no new ID ---
    NO_FLAGS = "no voter with a leader has a flag of self-repair", (Do.GIVE_FLAGS,), Do.REPLACE
    LEARNER_IN_THE_WAY = "another learner is in the way, {}", (Do.PROMOTE_LEARNER,), Do.REMOVE_LEARNER
    UNREACHABLE = "the leader cannot reach it at its advertised peer URL", (Do.STOP_TEST,), Do.LISTEN
    ADDRESS_TAKEN = "another process, {}, has its peer URL", (Do.STOP_TEST,), Do.ADVERTISE
    OTHER_TOKEN = "its --initial-cluster-token is not the leader's", (), Do.SAME_TOKEN
    OTHER_NAME = "its name, address or files belong to another member", (Do.CORRECT_NAME,), Do.REMOVE_GONE

    # --- its files are at the wrong address ---
    CLONE = "its files are a clone of a member that runs", (), Do.STOP_CLONE
    COPY_ELSEWHERE = (
        "its files are a copy of a member that is listed at another address",
        (Do.STOP_COPY,),
        Do.ANNOUNCE_COPY,
    )
    SWAPPED = "it has the files of one member, and the address of another", (Do.SWAP_BACK,), Do.LOST_DISK

    # --- it has another history ---
    HISTORIES = "the members have several histories", (Do.SEPARATE_COPY, Do.FINISH, Do.RESTART), Do.CHOOSE
    ALONE_BESIDE = (
        "it has always been alone, but --initial-cluster lists a member with other data",
        (Do.LIST_ITSELF,),
        Do.CHOOSE,
    )
    OUTDATED_ALONE = (
        "it is a cluster of its own, but its ID has served in a larger one",
        (Do.OWN_FILES, Do.CHOOSE),
        Do.KEEP_ALONE,
    )
    DIVERGED = "its files may have writes that the cluster lacks", (Do.STOP_COPY,), Do.EMPTY
    REMOVED = "an operator has removed its ID", (Do.REJOIN,), Do.RESCUE
    FORCED_OUT = "a forced start or another history has removed it", (Do.EMPTY, Do.RESCUE), Do.STOP_FORCED
    REMOVED_BEFORE_RESTORE = (
        "it was restored, but a member with older files has removed its ID",
        (Do.FINISH_RESTORE,),
        Do.EMPTY,
    )
    LEFT_BEHIND = "the members that have removed it no longer respond", (Do.START,), Do.RESTART

    def __init__(self, meaning: str, steps: tuple[Do, ...], way_out: Do, *other_ways: Do) -> None:
        self.meaning, self.steps, self.ways_out = meaning, steps, (way_out, *other_ways)
        if not all(way.says_loss for way in self.ways_out):
            raise ValueError(f"a way out must say what it loses: {meaning}")
