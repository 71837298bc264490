"""The procedures that can lose data, each with the one text that members and tools print for it.

A caller puts the condition before a text, and never edits it. Each procedure has a section in
``docs/operating/procedures.md``, and a test that runs its commands in ``test_procedures.py``.
"""


def replace_member(member: str) -> str:
    """Return how to give a member the cluster's data under a new ID, without self-repair."""
    return (
        f"Procedure replace-member for {member}: check that the other members have a quorum without it. Stop"
        " it, move its data directory away and keep it. Run `kvorumctl member remove ID` if it is listed, and"
        " `kvorumctl member add NAME --learner --peer-urls URL`. Start it with the printed settings, and run"
        " `kvorumctl member promote --wait NEW_ID`. Writes that only this member has are lost."
    )


def rejoin_member(member: str) -> str:
    """Return how to give a member the cluster's data under a new ID, with self-repair."""
    return (
        f"Procedure rejoin-member for {member}: stop it, move its data directory away and keep it, and start"
        " it with --auto-join. Writes that only this member has are lost."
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
        f"Procedure force-new-cluster from {survivor}: stop all members, keep a copy of its data directory,"
        " and move those of the others away. Start it once with --force-new-cluster, and give that flag to no"
        " other member. Then start the others with --auto-join and its current address in --initial-cluster,"
        " or add each with `kvorumctl member add NAME --learner --peer-urls URL` and promote it. Writes that"
        " only the other members had are lost."
    )


def repair_files(member: str, *, has_peers: bool = False) -> str:
    """Return how to rebuild a member's files from what is left of them."""
    flag = " --force-new-cluster" if has_peers else ""
    others = (
        " Move the others' data directories away, and add those members again. Writes that only they had are"
        " lost."
    )
    return (
        f"Procedure repair-files for {member}: stop {'all members' if has_peers else 'it'}, and run"
        f" `kvorumutl repair DATA_DIR --out NEW_DIR{flag}`, which changes no old file, and asks before it"
        f" loses any data. Start the member with NEW_DIR as its data directory.{others if has_peers else ''}"
    )


def restore_backup(backup: str = "") -> str:
    """Return how to begin a new cluster from a snapshot file or from the archive."""
    file = backup or "FILE"
    return (
        f"Procedure restore-backup{backup and f' from {backup}'}: check the file with `kvorumutl snapshot"
        f" status {file}`. Only then stop all members, move their data directories away and keep them. For"
        f" each, run `kvorumutl snapshot restore {file} --data-dir DATA_DIR --name NAME --initial-cluster"
        " MEMBERS --initial-advertise-peer-urls URL --initial-cluster-token NEW_TOKEN --bump-revision"
        f" 1000000000 --mark-compacted`{'' if backup else ' (for an archive, `kvorumutl archive restore`)'},"
        " and start them. The writes since the backup are lost, and so are the v2 keys, unless you first copy"
        " them with a recursive GET of /v2/keys."
    )


def choose_history() -> str:
    """Return how to reunite members whose data differs."""
    return (
        "Procedure choose-history: stop the clients that write. Back up each side with `kvorumctl snapshot"
        " save FILE` or by copying a stopped member's data directory, and compare their revisions and numbers"
        " of keys with `kvorumutl snapshot status FILE` or `kvorumutl verify DATA_DIR`. Decide which side to"
        " keep, and copy to it the keys that you need. Stop all members of the other sides, move their data"
        " directories away, and add them again (procedure replace-member, or rejoin-member with self-repair)."
        " Writes that only they have are lost."
    )


def rescue_last_copy(member: str, data_dir: str = "") -> str:
    """Return how to serve the data of a member that was removed."""
    return (
        f"Procedure rescue-last-copy for {member}: stop it, and run `kvorumutl backup --data-dir"
        f" {data_dir or 'DATA_DIR'} --backup-dir NEW_DIR`, which changes no old file. Start it with"
        " NEW_DIR as its data directory. It is then a new cluster of one member, with its v2 and v3 keys."
        " Writes that the old cluster accepted without it are lost."
    )


def compact_history(revision: int) -> str:
    """Return how to free the space of old revisions."""
    return (
        f"Procedure compact-history at revision {revision}: run `kvorumctl compaction --physical {revision}`,"
        " and then `kvorumctl defrag --cluster`. Current values stay, but earlier revisions can no longer be"
        " read, watched or reverted to."
    )
