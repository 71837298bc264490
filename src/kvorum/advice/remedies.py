"""The words of each remedy.

A text begins with its condition, if only the operator can check that, and does not depend on the texts around
it. ``{names}`` stands for the members that it is about, and ``{option}`` for ``Remedy.option``.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple, final

from kvorum.base import procedures
from kvorum.base.procedures import ADD_MEMBER, COMPARE_SIDES

NEW_ID: Final = "new-id"
"""Stands for rejoin-member if the member has self-repair, and otherwise for replace-member."""
_PROCEDURES: Final[Mapping[str, Callable[[str], str]]] = {
    "replace-member": procedures.replace_member,
    "rejoin-member": procedures.rejoin_member,
    "remove-member": procedures.remove_member,
    "force-new-cluster": procedures.force_new_cluster,
    "repair-files": partial(procedures.repair_files, has_peers=True),
    "restore-backup": lambda _: procedures.restore_backup(),
    "choose-history": lambda _: procedures.choose_history(),
}
_NOTHING: Final = "That loses nothing."
_REMOVAL: Final = "The cluster loses no acknowledged write, but that member cannot return with its files."
_MAJORITY_IS_LOST: Final = (
    "Only if a majority of the voters has lost its data permanently, or cannot return to its listed addresses"
)
_SURVIVOR: Final = f"{_MAJORITY_IS_LOST}, continue from the best survivor, which is {{names}}"
_TEST_CLUSTER: Final = "For a test cluster with real data, restore a snapshot."
_NEEDS_QUORUM: Final = "That needs a quorum. Without one, first follow `kvorumctl doctor` on the quorum."
_UPDATE: Final = "`kvorumctl member update ID --peer-urls URL`"


class About(Enum):
    """The members that a remedy names. It does not apply if there are none. ``choice.py`` finds them."""

    MEMBER = auto()
    """The one that waits."""
    CLUSTER = auto()
    """No member, so that all members give the same advice. Such a remedy always applies."""
    NAMED = auto()
    ABSENT = auto()
    UNRESTORED = auto()
    COPIES = auto()
    CLONES = auto()
    REMEMBERING = auto()
    UNSETTLED = auto()
    OUTDATED = auto()
    ETCD = auto()
    SURVIVOR = auto()
    DAMAGED_SURVIVOR = auto()


@final
class Words(NamedTuple):
    """A row of ``RemedyKind``. The steps of ``procedure`` follow ``text``, and end with what they lose."""

    about: About
    text: str
    procedure: str = ""
    loses: str = ""
    """What the remedy loses, if it has no procedure."""
    note: str = ""


class RemedyKind(Enum):
    """The table of remedies. The names never change, because members send them."""

    # --- bring back what is missing ---
    RETRY = Words(About.CLUSTER, "It retries by itself. Check the members that the cause names.")
    START = Words(
        About.ABSENT,
        "Bring back {names}: check that the volume is mounted and hides no newer files, that the process runs"
        " and that it can be reached. The cluster then continues by itself.",
    )
    EARLIER_FILES = Words(
        About.CLUSTER,
        "If the cluster has run before, check --data-dir and --wal-dir of each empty member, and that its"
        " volume is mounted, because its data may only be out of sight.",
    )
    FOUND = Words(About.CLUSTER, "Start all members of --initial-cluster, or finish restoring them.")
    RESTORE = Words(
        About.UNRESTORED,
        "The cluster has had no leader since its restore. If the backup has not been restored on {names} yet,"
        " stop the member there, restore the same backup, and start it again.",
    )
    FINISH = Words(
        About.CLUSTER,
        "No data is discarded. If you are restoring a backup or mounting volumes, continue with the remaining"
        " members. If an address now belongs to an unrelated cluster, remove it from --initial-cluster.",
    )
    FINISH_RESTORE = Words(
        About.MEMBER, "To keep the restored data, restore the remaining members, and then restart {names}."
    )
    OWN_FILES = Words(
        About.MEMBER,
        "Check --data-dir and --wal-dir of {names}, and that its volume is mounted. It continues by itself if"
        " its newest files return.",
    )
    SECOND_FILES = Words(
        About.MEMBER,
        "Two members without their files suggest a wrong --data-dir or --wal-dir, or a missing volume, so"
        " restart no further member. Correct that on {names} first, which continues with its files. Once it"
        " serves, correct it on {option}, which is then repaired again.",
    )
    KEEP_NAMESAKE = Words(
        About.NAMED,
        "The cluster lists {names} at another peer URL. If that member still exists, start it, and stop this"
        " one or correct its --name.",
    )
    SWAP_BACK = Words(
        About.CLUSTER,
        "Volumes or addresses are mixed up. Stop each member that runs at another's address, give each host"
        " its own volume and address back, and start them. That loses nothing, and needs no change of the"
        " member list.",
    )
    MOVE_BACK = Words(
        About.CLUSTER,
        "If such a member is a copy or a clone, stop it and start the original, because a copy lacks the"
        " later writes. Only if it has the member's newest files, give it its listed address back, in"
        " --initial-advertise-peer-urls and --listen-peer-urls, and restart it, which loses nothing. Only if"
        f" it has moved for good, announce its new peer URL with {_UPDATE}, which needs a quorum.",
    )
    STOP_COPY = Words(
        About.CLONES,
        "Stop the copy, {names} at the wrong address, and start the original, if that still exists."
        f" {_TEST_CLUSTER}",
    )
    FIX_DISK = Words(About.MEMBER, "Correct what the cause names on {names}, which then continues by itself.")
    REPLACE_DISK = Words(About.MEMBER, "Replace the disk. To allow another repair on it, delete that file.")

    # --- correct the settings ---
    RENEW = Words(
        About.CLUSTER,
        "Find what has expired or will expire with `kvorumutl cert list DIR`, sign it again with `kvorumutl"
        " cert renew`, and replace the files. Members of Kvorum load them without a restart.",
    )
    LIST_ITSELF = Words(
        About.CLUSTER, "If this member is meant to be alone, list only itself in --initial-cluster."
    )
    UNLIST_STRANGER = Words(
        About.NAMED,
        "If {names} belongs to another cluster, remove it from --initial-cluster on all members first,"
        " because they would join it if all are empty. Then start the other members.",
    )
    OTHER_ARCHIVE = Words(About.CLUSTER, "To start an empty cluster, give it another --archive-url.")
    GIVE_FLAGS = Words(About.CLUSTER, "Give all members --auto-repair, with a rolling restart.")
    CORRECT_NAME = Words(About.CLUSTER, "Correct its --name, --data-dir and --wal-dir, and restart it.")
    STOP_TEST = Words(About.CLUSTER, "Stop it if it is a test machine with a member's settings.")
    LISTEN = Words(
        About.CLUSTER,
        "Correct its --listen-peer-urls, and restart it. If a proxy or a forwarded port is meant to lead"
        " there, check that and the firewalls instead.",
        loses=_NOTHING,
    )
    ADVERTISE = Words(
        About.CLUSTER, "Otherwise correct its --initial-advertise-peer-urls, and restart it.", loses=_NOTHING
    )
    SAME_TOKEN = Words(
        About.CLUSTER,
        "If this is its cluster, restart it with the --initial-cluster-token of the others.",
        loses=_NOTHING,
    )

    # --- change the member list ---
    ADD = Words(
        About.MEMBER,
        "Correct its --initial-cluster, unless {names} is meant to join that cluster. To add it,"
        f" {ADD_MEMBER}",
        loses=_NOTHING,
        note=_NEEDS_QUORUM,
    )
    REMOVE_AND_ADD = Words(
        About.NAMED,
        "Only if it is permanently gone, run `kvorumctl member remove {option}`. To add this member in its"
        f" place, {ADD_MEMBER}",
        loses="The cluster loses no acknowledged write, but the old member cannot return with its files.",
    )
    TAKE_NAME = Words(
        About.NAMED,
        "A replacement needs the peer URL as well as the name. Only if {names} is permanently gone from its"
        " listed address, run `kvorumctl member remove ID` for it. This member then joins.",
        loses=_REMOVAL,
    )
    REMOVE_GONE = Words(
        About.CLUSTER,
        "Only if a member that the cause names is permanently gone, run `kvorumctl member remove ID` for it.",
        loses=_REMOVAL,
        note=_NEEDS_QUORUM,
    )
    PROMOTE_LEARNER = Words(
        About.CLUSTER,
        "Promote that learner with `kvorumctl member promote ID`, or raise --max-learners on all members. The"
        " waiting member then continues by itself.",
    )
    REMOVE_LEARNER = Words(
        About.NAMED, "If that learner is permanently gone or not needed, remove it.", "remove-member"
    )
    UPDATE_MEMBER = Words(
        About.NAMED,
        f"If {{names}} is meant to run at its new address, announce that with {_UPDATE}.",
        loses=_NOTHING,
    )
    SEPARATE_COPY = Words(
        About.CLONES,
        "If {names} runs on a copy that is meant to be a separate cluster, give it its own address there with"
        " `kvorumctl member update`.",
    )
    ANNOUNCE_COPY = Words(
        About.MEMBER,
        "Only if the original is permanently gone, and the copy is meant to replace it, keep the copy"
        f" running, and announce its peer URL with {_UPDATE}.",
        loses="The cluster loses no acknowledged write, but the original is locked out.",
    )
    STOP_CLONE = Words(
        About.MEMBER,
        "Stop the copy, {names} at the wrong address, and move its data directory away. Leave the original"
        " running.",
        loses=_NOTHING,
        note=_TEST_CLUSTER,
    )

    # --- give up one member's files ---
    REPLACE = Words(About.MEMBER, "Otherwise it needs a new ID.", "replace-member", note=_NEEDS_QUORUM)
    LOST_DISK = Words(
        About.MEMBER, "Only if its disk is really lost, give it a new ID.", NEW_ID, note=_NEEDS_QUORUM
    )
    EMPTY = Words(
        About.MEMBER, f"First {COMPARE_SIDES} Only if the cluster has the right data, join it.", NEW_ID
    )
    REJOIN = Words(
        About.MEMBER,
        "Leave it stopped, unless it is meant to return. Only if the other members still serve, it can join"
        " them again.",
        NEW_ID,
    )
    NEWER_FILES = Words(
        About.OUTDATED,
        "Give every member the --data-dir, --wal-dir and volume with which it last served. Only if the newer"
        " files of {names} are permanently lost, give up the older ones, so that a survivor can be named.",
        "rejoin-member",
    )

    # --- continue without the missing members ---
    CONFIRM_COPY = Words(
        About.COPIES,
        "If the files of {names} were copied after the member's last stop, confirm that with `rm"
        " DATA_DIR/member/identity`.",
        loses="With an earlier copy, that can lose the writes made since.",
    )
    CONFIRM_NEW = Words(
        About.MEMBER,
        "Only if no missing voter can be brought back, and {names} has never had data since it was added,"
        " confirm that with `touch DATA_DIR/never-served` on its host while it waits. It then joins, and"
        " restores the quorum.",
        loses="If it has lost its data instead, that can lose the writes that it has acknowledged.",
    )
    KEEP_ALONE = Words(
        About.CLUSTER,
        "Only if the other cluster is permanently gone or not wanted, stop its members, and confirm these"
        " files with `rm DATA_DIR/member/identity`.",
        loses="Writes that only the other cluster has are then lost.",
    )
    MAJORITY = Words(
        About.CLUSTER,
        "Only if the cluster has never run, start its members with --bootstrap-with-majority to found it"
        " without the others, and remove that flag afterwards.",
        loses="If it has run, that can lose all its data.",
    )
    FOUND_ANEW = Words(
        About.CLUSTER,
        "Only if the missing members never return, and no volume has data of this cluster, stop the others,"
        " move their data directories away and keep them, and start them with an --initial-cluster that lists"
        " only themselves.",
        loses="The new cluster is empty, so all data of an earlier one is lost, whichever member had it.",
        note="If you have a backup of that data, follow the procedure restore-backup instead.",
    )
    JOIN_ANYWAY = Words(
        About.NAMED,
        "Only if they never return, or {names} is in the right cluster, restart this member with"
        " --initial-cluster-state existing to join it without them.",
        loses="Any data that only the missing members have is then lost.",
    )
    RESTART = Words(
        About.REMEMBERING,
        "Only if the members that do not respond are permanently gone, or were the copy of a drill, restart"
        " {names} with its files.",
        loses="Writes that only they have are then lost.",
    )
    STOP_FORCED = Words(
        About.NAMED,
        "Only if a forced start was a drill or a mistake, stop {names} instead, and restart this member and"
        " its former peers.",
        loses="The writes that only the forced side has are then lost (procedure choose-history).",
    )
    RESCUE = Words(
        About.MEMBER,
        "If {names} has the last copy of the data, follow the procedure rescue-last-copy instead.",
        loses="The writes that it never received are then lost.",
    )
    CHOOSE = Words(About.CLUSTER, "Otherwise choose one history.", "choose-history")
    REPAIR_OWN = Words(About.MEMBER, "Only if no other voter has intact files, repair these.", "repair-files")

    # --- rebuild a cluster that has lost its quorum ---
    RECHECK = Words(
        About.UNSETTLED,
        "Rebuild nothing while {names} has a leader or is reading its files. If the missing members never"
        " return, that ends by itself, and this advice then names the member to continue from.",
        loses="Writes that only the missing members had are then lost.",
    )
    COMPARE = Words(
        About.ETCD,
        f"{_MAJORITY_IS_LOST}, compare the members with `kvorumctl endpoint status`, and choose the one with"
        " the highest Raft term, and then the highest Raft index, for the procedure force-new-cluster.",
        loses="Writes that only the other members had are lost.",
    )
    FORCE = Words(About.SURVIVOR, f"{_SURVIVOR}.", "force-new-cluster")
    REPAIR = Words(
        About.DAMAGED_SURVIVOR,
        f"{_SURVIVOR} although it is damaged.",
        "repair-files",
        note="If the repair reports greater losses, follow the procedure {fallback} instead.",
    )
    RESTORE_BACKUP = Words(
        About.CLUSTER,
        "Keep all data directories. Only if no member's data returns, follow the procedure repair-files for"
        " damaged files, or else this one.",
        "restore-backup",
        note="Without any backup, move the directories away, and found an empty cluster with"
        " --initial-cluster-state new.",
    )

    @property
    def says_loss(self) -> bool:
        return bool(self.value.procedure or self.value.loses)


@final
class Remedy(NamedTuple):
    """One thing that an operator can do, and the members that it concerns."""

    kind: RemedyKind
    names: tuple[str, ...] = ()
    option: str = ""
    """The procedure for ``NEW_ID``, the best intact survivor for ``REPAIR``, or else a name or an ID."""

    @property
    def text(self) -> str:
        row, names, option = self.kind.value, ", ".join(self.names), self.option
        procedure = _PROCEDURES.get(option if row.procedure == NEW_ID else row.procedure)
        fallback = f"force-new-cluster from {option}" if option else "restore-backup"
        parts = (
            row.text.format(names=names, option=option),
            procedure(names) if procedure else row.loses,
            row.note.format(fallback=fallback),
        )
        return " ".join(filter(None, parts))


def words_of(remedies: Iterable[Remedy]) -> str:
    return " ".join(one.text for one in remedies)
