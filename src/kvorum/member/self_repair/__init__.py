"""``--auto-join`` and ``--auto-repair``: a member that has lost its data returns without an operator.

Raft is safe only while each member keeps its log and its vote. So the leader removes the ID of a member that
has lost either, and adds a new one as a learner, with ordinary membership changes, which need a quorum and
which etcd can apply. An operator's work can look like such an accident, so every step needs proof.

The decisions are pure functions, which ``sim/repair_model/`` explores in a bounded model.
Begin with ``planner.py``.

| pure module | contents |
|---|---|
| ``history.py`` | a short summary of a log, by which members compare what they have committed |
| ``history_tracker.py`` | extends that summary while the member runs |
| ``status.py`` | the messages: what a member says about itself, and the request to join |
| ``comparison.py`` | what the statuses of two members prove about each other |
| ``evidence.py`` | what all statuses prove: which histories exist, and which of them has a quorum |
| ``advice.py`` | what an operator can do about a member that waits |
| ``states.py`` | the states, the observation and the actions |
| ``planner.py`` | the function from a state and an observation to actions, and the rules that it asserts |
| ``plan_empty.py``, ``plan_start.py``, ``plan_running.py`` | its three parts |
| ``admission_planner.py`` | the leader's next step for a request to join |

| other module | contents |
|---|---|
| ``shell.py`` | observes, asks the planner and carries out its actions, in a real or a simulated member |
| ``exchange.py`` | exchanges statuses with the other members |
| ``inspection.py`` | describes the files of a member before Raft starts, also damaged ones |
| ``monitor.py`` | describes a running member, and keeps other histories away from its Raft |
| ``admission.py`` | carries out the leader's steps |
| ``records.py`` | the small files of this package |
| ``set_aside.py`` | the former files of a member that was repaired |
| ``waiting.py`` | what probes and systemd get from a member that waits |
| ``report.py`` | the metrics, and the status for ``doctor`` |

``server/auto_maintenance/removal.py`` removes unreachable members (``--auto-remove-after``).
"""
