"""The catalogue of problems. ``scripts/pages/problems_doc.py`` writes the reference page from it."""

from functools import partial
from typing import Final, NamedTuple

from kvorum.base import procedures


class Kind(NamedTuple):
    """What does not work, as a sentence without a period, and what the operator can do about it."""

    summary: str
    advice: str
    is_urgent: bool = False


_urgent: Final = partial(Kind, is_urgent=True)
_RETRIES: Final = "The member retries by itself."
_GROWS: Final = f"{_RETRIES} Until it succeeds, the history grows toward the quota."
_LEADER_RETRIES: Final = "The leader retries by itself. Check the voters."
_RELOAD: Final = "Correct the files. Their old content stays in use, but the member would not start again."
_PLANNED: Final = "Follow the steps that kvorumctl doctor shows."
"""A member replaces this with the remedies for the cluster's state (``member/integrity/advice.py``)."""
_UNCOMPARED: Final = Kind(
    "The corruption check cannot compare all members",
    "Check that all members run and keep up. Until then, damaged data stays unnoticed.",
)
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
RESTORE_RESCUED: Final = procedures.restore_backup()
_CHOOSE: Final = procedures.choose_history()
_REPLACE: Final = procedures.replace_member("this member")
SAVE_OPEN_FILES: Final = "kvorumctl snapshot save --allow-stale rescued.db"
"""In the advice of ``DELETED_FILES``, a member replaces this with the command for its own address."""

KINDS: Final = {
    "archive-changes": Kind(
        "Changes cannot be written to the archive",
        "If the archive's storage is full, enlarge it. A shorter --archive-retention or kvorumutl archive"
        f" prune also frees space, but the moments that they delete can no longer be restored. {_RETRIES}",
    ),
    "archive-clock": Kind(
        "A step of the clock cannot be recorded in the archive",
        f"Until it is, a restore to a time does not know of that step. {_RETRIES}",
    ),
    "archive-damage": Kind(
        "A full snapshot in the archive is damaged",
        "The member keeps the snapshot before it. Run kvorumutl archive verify, and check the archive's "
        "storage.",
    ),
    "archive-disk": Kind(
        "The archive is on the member's own disk",
        "The loss of that disk would take the archive too. Mount another disk there, or use object storage "
        "in --archive-url.",
    ),
    "archive-empty-start": _urgent(
        "The cluster has started empty, beside an archive with earlier data",
        "First check --data-dir and that the volumes are mounted, because their files may be newer. If the"
        " empty start was intended, delete the file archive-empty-start in each member's data directory. Only"
        f" if the cluster has lost its disks, save a snapshot, and restore the archive. {RESTORE_RESCUED}",
    ),
    "archive-gap": Kind(
        "The archive has a gap",
        "The moments up to the next full snapshot cannot be restored; kvorumutl archive list shows them. A "
        "larger --memory-budget-bytes lets members outlast a longer outage of the archive's storage.",
    ),
    "archive-hash": Kind(
        "Hashes of the data do not reach the archive",
        "A restore is not affected, but kvorumutl archive verify --restore cannot check the newer changes. "
        f"{_RETRIES}",
    ),
    "archive-history": Kind(
        "The archive has begun a new timeline",
        "Check with kvorumutl archive list that no files were deleted, and that no member was started from "
        "an old copy of its disk.",
    ),
    "archive-listing": Kind(
        "The archive cannot be reached",
        f"Check the archive's storage, its address and the credentials. {_RETRIES}",
    ),
    "archive-missing": Kind(
        "The archive lacks files that were uploaded to it",
        "Check that its disk is mounted, that no person or lifecycle rule deletes files, and that the storage"
        " lists all files that it has accepted. kvorumutl archive list shows what can still be restored. If"
        " the files are lost, the cluster begins a new timeline by itself.",
    ),
    "archive-note": Kind(
        "The member cannot save its notes on the archive in its data directory",
        "Check the member's own disk and the file that the cause names. Uploads continue, but after a restart"
        f" the member may report a wrong lag or begin a new timeline. {_RETRIES}",
    ),
    "archive-recipient": Kind(
        "The member uploads nothing, because it would not encrypt as the archive requires",
        "Restart it with the --archive-recipient of the other members, which upload meanwhile. To stop"
        " encrypting, give all members another --archive-url.",
    ),
    "archive-retention": Kind(
        "Expired files cannot be removed from the archive",
        f"Let the member delete files, or set --archive-retention to 0 to keep them all. {_RETRIES}",
    ),
    "archive-snapshot": Kind(
        "Full snapshots do not reach the archive",
        "Until one does, nothing expires and a restore takes longer each day. A snapshot needs space in the "
        f"archive, and for a copy of the database on the member's disk. {_RETRIES}",
    ),
    "audit-log": _urgent(
        "The audit log loses lines",
        "Free or repair the disk of --audit-log. Writing resumes with the next line.",
    ),
    "auto-compaction": Kind("Automatic compaction fails", _GROWS),
    "certificate-expiry": Kind("A certificate in use expires soon", _RENEW),
    "certificate-expiry-imminent": _urgent("A certificate in use has expired or is about to expire", _RENEW),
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
    "compaction-hash-check": _UNCOMPARED,
    "connections": _urgent(
        "The member has reached its connection limit, and refuses new clients",
        "Find the client that leaks connections, or raise the hard limit of open files (LimitNOFILE, ulimit "
        "-Hn) and restart the member.",
    ),
    "copy": _urgent("The member's files are a copy that may be old, so it waits for its peers", _PLANNED),
    "corruption-check": _UNCOMPARED,
    "damage": _urgent(
        "The member's files are damaged",
        "Check the disk. With --auto-repair, the member gets its data from the others by itself. Otherwise"
        f" replace it. {_REPLACE} Without peers, repair it. {procedures.repair_files('this member')}",
    ),
    "data-access": _urgent(
        "The member cannot read or write its data directory",
        "Do not restart it yet, because it would not start again. It serves from its open files, and stops"
        " when it needs the next WAL segment. Give --data-dir and --wal-dir back to the member's user with"
        " chown -R and chmod -R u+rwX. If the cause is an I/O error or a read-only file system, check the"
        " disk and its mount.",
    ),
    "defragment": Kind(
        "Automatic defragmentation fails",
        f"It needs free disk space for a copy of the data. {_RETRIES}",
    ),
    DELETED_FILES: _urgent(
        "The member's files were deleted, so it acknowledges no writes and does not vote",
        "Do not stop or restart it yet, because its open files may be the last copy of the data. Save them"
        f" to another disk with `{SAVE_OPEN_FILES}`, adding your options for TLS and --user. If the other"
        f" members accept writes, replace this one, which --auto-repair does by itself. {_REPLACE} Otherwise"
        " save every member, and restore the one with the highest applied index in kvorumctl endpoint"
        f" status. {RESTORE_RESCUED}",
    ),
    "directory": _urgent(
        "The member's directory was replaced while it ran",
        f"{BACK_UP_BOTH} To continue with the files that the member had open, undo the mount, the unmount"
        f" or the move. {IF_OTHER_FILES_ARE_WANTED}",
    ),
    "disarm-nospace": Kind(
        "The member cannot disarm its NOSPACE alarm",
        "It retries by itself, or run kvorumctl doctor for the steps.",
    ),
    "disk-space": _urgent(
        "The member's disk is nearly full",
        "Free space on it or enlarge it, because the member stops when a write fails. The quota does not "
        "prevent that: the database file can be larger than the quota.",
    ),
    "duplicate-id": _urgent("The member's files belong to a member at another address", _PLANNED),
    "emptied": _urgent("The member's data directory is empty, although its ID has served", _PLANNED),
    "history": _urgent(
        "Another member has a different history",
        f"Members do not choose between histories, so both may be accepting writes. {_CHOOSE}",
    ),
    "job-waiting": Kind(
        "A background job has waited for another one for ten minutes",
        "Check the disk, the CPU, and any member that receives a snapshot. A restart ends all jobs.",
    ),
    "join": _urgent("The member waits to join its cluster", _PLANNED),
    "jwt-keys": _urgent("The changed keys of --auth-token cannot be loaded", _RELOAD),
    "log-output": Kind(
        "The log loses lines",
        "Free or repair the disk of --log-outputs, or restart the program that reads the log.",
    ),
    "log-rotation": Kind(
        "Old log files cannot be compressed or deleted",
        "Check the disk and the permissions of their directory. The next rotation retries.",
    ),
    "lost-log": _urgent("The member has lost a part of its log, or runs on old files", _PLANNED),
    "members-differ": _urgent(
        "The members have different data",
        "Run kvorumctl scrub --cluster, in which a member that differs from a majority finds itself"
        f" damaged. If none does, you must decide which member is right. {_CHOOSE}",
    ),
    "peers": _urgent(
        "The member waits until a majority of its peers is in its cluster",
        "Start the others, the new ones with empty directories, or remove those that are permanently gone"
        " from peers. If they already are a cluster, it does not get this member's keys, and the member must"
        f" join it empty. {procedures.rejoin_member('this member')}",
    ),
    "peers-file": Kind(
        "The member cannot save what it knows of its peers",
        "Check the disk. Until then, an old copy of another member may go unnoticed.",
    ),
    "promote-learner": Kind("The automatic promotion of a learner fails", _LEADER_RETRIES),
    "quorum": Kind(
        "The member waits for a quorum",
        "Start the other members. If most addresses have changed, return to the old ones and change one at"
        " a time. Only if that is impossible, choose the member whose last entry in kvorumutl dump wal has"
        " the highest term, and then the highest index. An embedded member takes force_new_cluster=True, and"
        f" the others join through peers once it is ready. {procedures.force_new_cluster('that member')}",
    ),
    "quota-compaction": Kind("The member cannot compact although its quota is near", _GROWS),
    "quota-live-data": Kind(
        "Live data is filling the quota, and compaction cannot free it",
        "Raise --quota-backend-bytes on each member, or save a snapshot and delete keys that you no longer"
        " need, which kvorumctl du helps to find.",
    ),
    "quota-live-data-critical": _urgent(
        "Live data has nearly filled the quota, so writes are in danger",
        "Raise the quota, or save a snapshot and delete keys that you no longer need, until the live data"
        " takes less than 80% of it. At 90%, compaction near the quota ends, and the cluster refuses writes"
        " as soon as history has filled the rest.",
    ),
    "rate-limits": _urgent("The file of --rate-limits is invalid", _RELOAD),
    "remove-member": Kind("The automatic removal of an unreachable member fails", _LEADER_RETRIES),
    "repair": _urgent("The damaged member waits for its repair", _PLANNED),
    "repair-limit": _urgent("The member's disk fails again and again", _PLANNED),
    "response-space": Kind(
        "Calls with large responses fail for lack of temporary space",
        "Free space on the member's disk, paginate large ranges, or stop the clients that do not read their "
        "responses.",
    ),
    "revision-times": Kind(
        "The times of revisions cannot be saved",
        "Check the disk of the data directory. After a restart, the unsaved times are unknown.",
    ),
    "revocation-list": _urgent(
        "The certificate revocation list cannot be loaded",
        "Correct the file. Until then, the previous list stays in force.",
    ),
    "revocation-list-expiry": Kind(
        "The certificate revocation list is due for its next update",
        "Replace the file with a current list. The old list stays in force, but lacks later revocations.",
    ),
    "scrub": Kind(
        "The last scrub was incomplete",
        "Check that all members run and keep up. Until a scrub succeeds, damage may stay unnoticed. To retry"
        " now, run kvorumctl scrub.",
    ),
    "scrub-file": Kind(
        "The scrubber cannot save its schedule and findings",
        "Free or repair the disk. Until then, a restart makes the member forget them. A member whose data is"
        " wrong empties the file if it can, so that it still refuses clients after a restart.",
    ),
    "scrub-overdue": Kind(
        "The scrub is overdue",
        "Run kvorumctl scrub, which says why if it cannot finish. A restart interrupts a scrub.",
    ),
    "scrub-verdict": _urgent(
        "The member refuses its clients, because it cannot read whether its data was found wrong",
        "Check that the other members run: it serves again once a majority has the same data. Also check the"
        " disk. If no majority can return and you trust this member's data, delete the file and restart it.",
    ),
    "snapshot-loop": Kind(
        "A follower needs one snapshot after another, and does not catch up",
        "Check its log, disk and network. Write less until it has caught up, or raise --memory-budget-bytes.",
    ),
    "take-leadership": Kind(
        "The member with the higher --leader-priority cannot take the leadership",
        "It retries by itself. Check its disk, and its network to the other members.",
    ),
    "tls-files": _urgent("The changed TLS files cannot be loaded", _RELOAD),
    "v2-differs": _urgent(
        "The members have different v2 keys or indexes",
        "Settle this before you add or replace a member, which may copy the wrong keys and vote for them."
        " First save each member with kvorumctl snapshot save. Start and"
        " upgrade all members: each then takes the v2 keys of a majority. If no majority has the same keys,"
        f" remove all members that differ from the right one before you add any. {_CHOOSE}",
    ),
    "v2-tree": Kind(
        "The member has missed v2 writes, so it refuses requests for v2 keys",
        "Start the members that are down. etcd 3.5 and older cannot send their v2 tree, so if no member of "
        "Kvorum has it, the refusals last until they are replaced.",
    ),
}
"""The names never change, because they are the labels of ``kvorum_problem`` and the checks of ``doctor``."""

PEERS_WHILE_SERVING: Final = Kind(
    "The cluster differs from the member's peers", "Give all members the same peers, and start each of them."
)
JOIN_AS_LEARNER: Final = Kind("The member waits to become a voter", _PLANNED)
JOIN_WITHOUT_LEADER: Final = Kind(KINDS["quorum"].summary, _PLANNED)
"""The variants of ``peers`` and ``join`` for a member that has started."""
