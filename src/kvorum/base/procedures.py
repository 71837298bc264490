"""The procedures that can lose data, each with the one text that members and tools print for it.

A caller puts the condition before a text, and never edits it. Each procedure has a section in
``docs/operating/procedures.md``, and a test in ``test_procedures.py`` that runs its commands.
"""

import shlex
from typing import Final

COMPARE_SIDES: Final = (
    "back up each side, with `kvorumctl snapshot save FILE --allow-stale` or by copying a stopped member's"
    " data directory, and compare their revisions and numbers of keys with `kvorumutl snapshot status FILE`"
    " or `kvorumutl verify DATA_DIR`."
)
ADD_MEMBER: Final = (
    "run `kvorumctl member add NAME --learner --peer-urls URL` (retry while it says 'unhealthy cluster'),"
    " start the member with the printed settings, and run `kvorumctl member promote --wait NEW_ID`. If it"
    " says 'too many learner members', leave out --learner and the promotion, but check URL first, because a"
    " voter counts towards the quorum at once."
)


def replace_member(member: str) -> str:
    """Return how to give a member the cluster's data under a new ID, without self-repair."""
    return (
        f"Procedure replace-member for {member}: check that the other members have a quorum without it. Stop"
        " it, move its data directory away and keep it, and run `kvorumctl member remove ID` if it is listed."
        f" Then {ADD_MEMBER} Writes that only this member has are lost."
    )


def rejoin_member(member: str) -> str:
    """Return how to give a member the cluster's data under a new ID, with self-repair."""
    return (
        f"Procedure rejoin-member for {member}: stop it, move its data directory away and keep it, and start"
        " it once with --auto-join. With kvorum.service, `kvorumutl host rejoin` does all that."
        " Writes that only this member has are lost."
    )


def remove_member(member: str) -> str:
    """Return how to take a member out of its cluster."""
    return (
        f"Procedure remove-member for {member}: run `kvorumctl member remove ID`, and keep any files that it"
        " has. The cluster loses no acknowledged write, but the member cannot return with those files."
    )


def force_new_cluster(survivor: str) -> str:
    """Return how to continue from one member after the loss of the quorum."""
    return (
        f"Procedure force-new-cluster from {survivor}: stop all members, keep a copy of the survivor's data"
        " directory, and move the others' data directories away. Start the survivor once with"
        " --force-new-cluster, and give that flag to no other member. If its peer URL has changed, run"
        " `kvorumctl member update ID --peer-urls URL` for it. Others that have --auto-join, and its"
        f" current address in --initial-cluster, join when you start them. For each of the rest, {ADD_MEMBER}"
        " With kvorum.service and self-repair, it is enough to stop all members, run `kvorumutl host"
        " force-new-cluster` on the survivor, and run `kvorumutl host rejoin` on the others."
        " Writes that only the other members had are lost."
    )


def repair_files(member: str, *, has_peers: bool = False) -> str:
    """Return how to rebuild a member's files from what is left of them."""
    whom, flag = ("all members", " --force-new-cluster") if has_peers else ("it", "")
    others = " Replace the others (procedure replace-member). Writes that only they had are lost."
    return (
        f"Procedure repair-files for {member}: stop {whom}, and run `kvorumutl repair DATA_DIR --out"
        f" NEW_DIR{flag}`, which changes no old file, and asks first if any data would be lost. Start the"
        f" member with NEW_DIR as its data directory.{others if has_peers else ''}"
    )


def restore_backup() -> str:
    """Return how to begin a new cluster from a snapshot file or from the archive."""
    return (
        "Procedure restore-backup: stop all members only when `kvorumutl snapshot status FILE` accepts the"
        " file. Move their data directories away and keep them, run `kvorumutl snapshot restore FILE"
        " --data-dir DATA_DIR --name NAME --initial-cluster MEMBERS --initial-cluster-token NEW_TOKEN"
        " --initial-advertise-peer-urls URL` for each, and start them. For an archive, use `kvorumutl archive"
        " restore` with the same flags. With kvorum.service, `kvorumutl host restore` on each stopped host"
        " moves the old files and supplies the flags. The writes since the backup are lost."
    )


def choose_history() -> str:
    """Return how to reunite members whose data differs."""
    return (
        f"Procedure choose-history: stop the clients that write, {COMPARE_SIDES} Decide which side to keep,"
        " and copy to it the keys that you need. Then stop all other members, move their data directories"
        " away, and add them again one at a time (procedure replace-member, or rejoin-member with"
        " self-repair, or force-new-cluster if that side has no quorum). Writes that only they have are lost."
    )


def rescue_last_copy(member: str, data_dir: str = "", *, wal_dir: str = "", peer_urls: str = "") -> str:
    """Return how to serve the data of a member that was removed."""
    source = ["--data-dir", data_dir or "DATA_DIR", "--peer-urls", peer_urls or "URL"]
    log = ["--wal-dir", wal_dir, "--backup-wal-dir", "NEW_WAL_DIR"] if wal_dir else []
    return (
        f"Procedure rescue-last-copy for {member}: run `kvorumutl backup {shlex.join(source + log)}"
        " --backup-dir NEW_DIR`, which changes no old file. Start the member on the result, which is a new"
        " cluster of one member with its v2 and v3 keys. Writes that this member never received are lost."
    )


def compact_history(revision: int) -> str:
    """Return how to free the space of old revisions."""
    return (
        f"Procedure compact-history at revision {revision}: run `kvorumctl compaction --physical {revision}`,"
        " and then `kvorumctl defrag --cluster`. Current values stay, but earlier revisions can no longer be"
        " read, watched or reverted to."
    )
