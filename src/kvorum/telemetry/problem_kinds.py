"""The core's kinds of problems.

A feature has a table ``KINDS`` of its own, in its ``problems.py`` or ``feature.py``, which it gives to
``Problems.add_kinds``. ``scripts/pages/problems_doc.py`` writes the reference page from all tables.
"""

from functools import partial
from typing import Final, NamedTuple

from kvorum.base import procedures


class Kind(NamedTuple):
    """What does not work, as a sentence without a period, and what the operator can do about it."""

    summary: str
    advice: str
    is_urgent: bool = False


urgent: Final = partial(Kind, is_urgent=True)
RETRIES: Final = "The member retries by itself."
RELOAD: Final = "Correct the files. Their old content stays in use, but the member would not start again."
_PLANNED: Final = "Follow the steps that kvorumctl doctor shows."
"""A member replaces this with the remedies for the cluster's state (``advice/obstacles.py``)."""
_RENEW: Final = (
    "Renew it, for example with kvorumutl cert renew, and replace its files, which are reloaded without a"
    " restart. If it is a CA that is no longer needed, remove it from the file."
)
OWN_CERTIFICATE_KINDS: Final = ("certificate-expiry", "certificate-expiry-imminent")
EXPIRY_KINDS: Final = (*OWN_CERTIFICATE_KINDS, "client-certificate-expiry", "revocation-list-expiry")
BACK_UP_BOTH: Final = (
    "Either set of files may have writes that the other lacks. A member that starts without its volume"
    " begins empty, so neither a later file time nor a higher revision shows which is right. First back up"
    " both: stop the clients that write, save the keys with kvorumctl export while the cluster still"
    " serves, and copy the files that are now on the path to another disk."
)
IF_OTHER_FILES_ARE_WANTED: Final = (
    "To continue with the files on the path instead (procedure choose-history), stop all members, check that"
    " each has such files, and only then start them and their clients. The cluster then loses the writes that"
    " only the open files have. Never copy one set over the other."
)
DELETED_FILES: Final = "deleted-files"
_CHOOSE: Final = procedures.choose_history()
_REPLACE: Final = procedures.replace_member("this member")
FILES_ARE_DELETED: Final = (
    "kvorum: this member's files were deleted; use another member, and do not stop this one before you have"
    " run kvorumctl doctor"
)
"""The reason for each refusal, and for the failure of ``/health``, while a member's files are deleted."""


def deleted_files(command: str) -> Kind:
    """Return the kind ``DELETED_FILES``, with the command that saves a member's open files."""
    return urgent(
        "The member's files were deleted, so it acknowledges no writes and does not vote",
        "Do not stop or restart it yet, because its open files may be the last copy of the data. Save them"
        f" to another disk with `{command}`, adding your options for TLS and --user. If the other"
        f" members accept writes, replace this one, which --auto-repair does by itself. {_REPLACE} Otherwise"
        " save every member, and restore the one with the highest applied index in kvorumctl endpoint"
        f" status. {procedures.restore_backup()}",
    )


KINDS: Final = {
    "certificate-expiry": Kind("A certificate in use expires soon", _RENEW),
    "certificate-expiry-imminent": urgent("A certificate in use has expired or is about to expire", _RENEW),
    "client-certificate-expiry": Kind(
        "The certificate of a connected client expires soon or has expired",
        "Renew it, or the client will be unable to reconnect. If it is already renewed, make the client"
        " reconnect, because a certificate is presented only when a connection opens.",
    ),
    "clock-drift": Kind(
        "The clocks of the members differ",
        "Synchronize the clocks, for example with NTP. Until then, point-in-time recovery and reads at a "
        "time may choose the wrong revision.",
    ),
    "connections": urgent(
        "The member has reached its connection limit, and refuses new clients",
        "Find the client that leaks connections, or raise the hard limit of open files (LimitNOFILE, ulimit "
        "-Hn) and restart the member.",
    ),
    "copy": urgent("The member's files are a copy that may be old, so it waits for its peers", _PLANNED),
    "damage": urgent(
        "The member's files are damaged",
        "Check the disk. With --auto-repair, the member gets its data from the others by itself. Otherwise"
        f" replace it. {_REPLACE} Without peers, repair it. {procedures.repair_files('this member')}",
    ),
    "data-access": urgent(
        "The member cannot read or write its data directory",
        "Do not restart it yet, because it would not start again. It serves from its open files, and stops"
        " when it needs the next WAL segment. Give --data-dir and --wal-dir back to the member's user with"
        " chown -R and chmod -R u+rwX. If the cause is an I/O error or a read-only file system, check the"
        " disk and its mount.",
    ),
    DELETED_FILES: deleted_files("kvorumctl snapshot save --allow-stale rescued.db"),
    "directory": urgent(
        "The member's directory was replaced while it ran",
        f"{BACK_UP_BOTH} To continue with the files that the member had open, undo the mount, the unmount"
        f" or the move. {IF_OTHER_FILES_ARE_WANTED}",
    ),
    "disk-space": urgent(
        "The member's disk is nearly full",
        "Free space on it or enlarge it, because the member stops when a write fails. The quota does not "
        "prevent that: the database file can be larger than the quota.",
    ),
    "duplicate-id": urgent("The member's files belong to a member at another address", _PLANNED),
    "emptied": urgent("The member's data directory is empty, although its ID has served", _PLANNED),
    "history": urgent(
        "Another member has a different history",
        f"Members do not choose between histories, so both may be accepting writes. {_CHOOSE}",
    ),
    "job-waiting": Kind(
        "A background job has waited for another one for ten minutes",
        "Check the disk, the CPU, and any member that receives a snapshot. A restart ends all jobs.",
    ),
    "join": urgent("The member waits to join its cluster", _PLANNED),
    "jwt-keys": urgent("The changed keys of --auth-token cannot be loaded", RELOAD),
    "log-output": Kind(
        "The log loses lines",
        "Free or repair the disk of --log-outputs, or restart the program that reads the log.",
    ),
    "log-rotation": Kind(
        "Old log files cannot be compressed or deleted",
        "Check the disk and the permissions of their directory. The next rotation retries.",
    ),
    "lost-log": urgent("The member has lost a part of its log, or runs on old files", _PLANNED),
    "peers": urgent(
        "The member waits until a majority of its peers is in its cluster",
        "Start the others, the new ones with empty directories, or remove those that are permanently gone"
        " from peers. If they already are a cluster, it does not get this member's keys, and the member must"
        f" join it empty. {procedures.rejoin_member('this member')}",
    ),
    "peers-file": Kind(
        "The member cannot save what it knows of its peers",
        "Check the disk. Until then, an old copy of another member may go unnoticed.",
    ),
    "quorum": Kind(
        "The member waits for a quorum",
        "Start the other members. If most addresses have changed, return to the old ones and change one at"
        " a time. Only if that is impossible, choose the member whose last entry in kvorumutl dump wal has"
        " the highest term, and then the highest index. An embedded member takes force_new_cluster=True, and"
        f" the others join through peers once it is ready. {procedures.force_new_cluster('that member')}",
    ),
    "repair": urgent("The damaged member waits for its repair", _PLANNED),
    "repair-limit": urgent("The member's disk fails again and again", _PLANNED),
    "response-space": Kind(
        "Calls with large responses fail for lack of temporary space",
        "Free space on the member's disk, paginate large ranges, or stop the clients that do not read their "
        "responses.",
    ),
    "revision-times": Kind(
        "The times of revisions cannot be saved",
        "Check the disk of the data directory. After a restart, the unsaved times are unknown.",
    ),
    "revocation-list": urgent(
        "The certificate revocation list cannot be loaded",
        "Correct the file. Until then, the previous list stays in force.",
    ),
    "revocation-list-expiry": Kind(
        "The certificate revocation list is due for its next update",
        "Replace the file with a current list. The old list stays in force, but lacks later revocations.",
    ),
    "snapshot-loop": Kind(
        "A follower needs one snapshot after another, and does not catch up",
        "Check its log, disk and network. Write less until it has caught up, or raise --memory-budget-bytes.",
    ),
    "tls-files": urgent("The changed TLS files cannot be loaded", RELOAD),
    "v2-differs": urgent(
        "The members have different v2 keys or indexes",
        "Settle this before you add or replace a member, which may copy the wrong keys and vote for them."
        " First save each member with kvorumctl snapshot save. Start and"
        " upgrade all members: each then takes the v2 keys of a majority. If no majority has the same keys,"
        f" remove all members that differ from the right one before you add any. {_CHOOSE}",
    ),
}
"""The names never change, because they are the labels of ``kvorum_problem`` and the checks of ``doctor``."""

PEERS_WHILE_SERVING: Final = Kind(
    "The cluster differs from the member's peers", "Give all members the same peers, and start each of them."
)
JOIN_AS_LEARNER: Final = Kind("The member waits to become a voter", _PLANNED)
JOIN_WITHOUT_LEADER: Final = Kind(KINDS["quorum"].summary, _PLANNED)
"""The variants of ``peers`` and ``join`` for a member that has started."""
