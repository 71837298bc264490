"""An operator works on a cluster with self-repair, and follows the advice that its members print.

``python -m tests.sim.operator --seed N`` runs a few rounds. Each has one task, often with an accident, and
ends when all members vote again. Restores and forced starts begin other histories, so this mode has its own
client and checkers. They know the disks and what the operator has done, and use no evidence of the members.
``--paired`` runs one task twice instead: with self-repair, and with members that stand for etcd.

| module | contents |
|---|---|
| ``run.py``, ``profile.py`` | one seed from start to verdict, and what the seed selects |
| ``cluster.py`` | how the cluster differs from that of a storm |
| ``rounds.py`` | the order of a run, and the return to full strength |
| ``tasks.py`` | the operator's work, the mistakes and the accidents |
| ``commands.py`` | ``member add``, ``member remove`` and ``member update`` |
| ``comparison.py`` | compares the two runs of a pair, and lists the deliberate exceptions |
| ``plain_start.py`` | how an empty member that stands for etcd finds its cluster |
| ``remedies.py`` | compares the members' advice, and follows it |
| ``hosts.py`` | the hosts with their supervisors, volumes and links |
| ``backups.py`` | saves and restores a backup |
| ``writes.py`` | the client, and the checks of the data |
| ``unchecked.py`` | switches off the checkers that assume one history |
| ``bugs.py`` | deliberate bugs that this mode must find |

``--set operator_tasks=`` chooses among these tasks:

- moved and older files: ``move``, ``old_copy``, ``roll_back``, ``roll_back_unseen``, ``restore``,
  ``lose_verdict``.
- volumes: ``mount_late``, ``never_mount``, ``mount_over``, ``fill_disk``.
- members: ``mistype``, ``remove_and_add``, ``replace_host``, ``force``, ``lose_site``.
- addresses: ``change_address``, ``change_all_addresses``.
- copies and second clusters: ``clone``, ``force_a_copy``, ``drill``, ``reuse_host``.

In ``lose_site``, one member is forced once or twice while the others are stopped or cut off. They then return
together or one by one, with shorter or longer logs. In ``drill``, a forced copy boots at a member's address
and stops the cluster. After the copy has gone, a restart must bring back every member with its ID and all
writes.

The checkers require the following:

- ``lost-write``: After each task, all members have every acknowledged write, unless the operator or an
  accident has taken its last copy. Following advice may cost writes only if the operator has caused a second
  history.
- ``restore-undone``: After a restore, the cluster has the backup's writes, and none that the restore took
  back.
- ``foreign-data``: The cluster has no key that was written to a second cluster, and that one has no key that
  it did not start with or receive itself.
- ``two-histories``: Two members with one cluster ID that reach each other and serve different keys both
  report the problem ``history`` within 20 seconds.
- ``quorum-stopped``: No member stops or restarts beside the second cluster of ``force_a_copy`` or
  ``reuse_host``, or while the copy of ``drill`` is isolated.
- ``serves-removed``: A member stops serving within 5 seconds once it reaches a listed peer that has removed
  it.
- ``force-ignored``: Until the first forced start of a run has happened, a member with the flag never opens
  its files without forcing them.
- ``older-files``: A member neither changes a volume that was mounted over its files, nor restarts on it by
  itself.
- ``full-strength``: With a healthy majority, all members vote again within two minutes, and no directory has
  to be emptied.
- ``advice-helps``: Without a healthy majority, following the advice restores all members within two minutes.
- ``same-advice``: Members that reach the same hosts give the same advice about the cluster.
- ``keeps-id``: An intact member of a healthy majority keeps its ID, also after a move.
- ``wrong-data``: A member that a scrub has outvoted does not serve that data again.
"""
