"""``--auto-join`` and ``--auto-repair``: a member that has lost its data returns without an operator.

The leader removes the ID of such a member, and adds a new one as a learner, with ordinary membership changes,
which need a quorum and which etcd can apply. The planner of ``integrity/`` decides when a member asks for
that. An operator's work can look like such an accident, so every step needs proof.

| module | contents |
|---|---|
| ``admission_planner.py`` | the leader's next step for a request to join; it is pure |
| ``admission.py`` | carries out the leader's steps |
| ``set_aside.py`` | the former files of a member that was repaired |

``features/maintenance/removal.py`` removes unreachable members (``--auto-remove-after``).
"""
