"""An operator works on a cluster with self-repair, and follows the advice that its members print.

``python -m kvorum.sim --operator --seed N`` runs a few rounds. Each has one task, often with an accident, and
ends when all members vote again. Restores and forced starts begin other histories, so this mode has its own
client and checkers. They know the disks and what the operator has done, and use no evidence of the members.
``--paired`` runs one task twice instead, with and without self-repair.

| module | contents |
|---|---|
| ``rounds.py`` | the order of a run, and the return to full strength |
| ``tasks.py`` | the operator's work, the mistakes and the accidents |
| ``commands.py`` | ``member add``, ``member remove`` and ``member update`` |
| ``comparison.py`` | compares the two runs of a pair, and lists the deliberate exceptions |
| ``plain_start.py`` | how an empty member without self-repair finds its cluster |
| ``remedies.py`` | compares the members' advice, and follows it |
| ``hosts.py`` | the hosts with their supervisors, volumes and links |
| ``backups.py`` | saves and restores a backup |
| ``writes.py`` | the client, and the checks of the data |
| ``unchecked.py`` | switches off the checkers that assume one history |
| ``bugs.py`` | deliberate bugs that this mode must find |

``docs/design/simulator.md`` says what each checker requires.
"""
