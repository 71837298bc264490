"""An operator works on a cluster with self-repair, and follows the advice that its members print.

``python -m kvorum.sim --operator --seed N`` runs a few rounds. Each has one task, often with an accident, and
ends when all members vote again. Restores and forced starts begin other histories, so this mode has its own
client and checkers. They know the disks and what the operator has done, and use no evidence of the members.

| module | contents |
|---|---|
| ``rounds.py`` | the order of a run, and the return to full strength |
| ``tasks.py`` | the operator's work, the mistakes and the accidents |
| ``remedies.py`` | compares the members' advice, and follows it |
| ``hosts.py`` | the hosts with their supervisors, volumes and links |
| ``backups.py`` | saves and restores a backup |
| ``writes.py`` | the client, and the checks of the data |
| ``unchecked.py`` | switches off the checkers that assume one history |
| ``bugs.py`` | deliberate bugs that this mode must find |

| checker | rule |
|---|---|
| ``lost-write`` | an acknowledged write stays, unless the operator or an accident takes its last copy |
| ``restore-undone`` | after a restore, the cluster has the backup's writes and none that it took back |
| ``two-histories`` | members of one cluster ID that reach each other do not serve different histories |
| ``full-strength`` | with a healthy majority, all members vote again, without a remedy that costs data |
| ``same-advice`` | members that reach each other and the same others give the same advice |
| ``advice-helps`` | following the advice ends in a cluster in which all members vote and serve |
| ``keeps-id`` | a member of a healthy majority keeps its ID, also after a move |
| ``wrong-data`` | a member that was outvoted never serves that data again |
"""
