"""The checks that decide whether a member may use its data. They always run.

Raft is safe only while each member keeps its log and its vote, and while one ID belongs to one process. So a
member refuses whatever its own files, or a peer that responds, show to be unsafe. The checks only report
causes, which ``server/integrity.py`` turns into permissions. The flags of ``self_repair/`` decide nothing but
whether a member that needs a new ID asks for it, or waits for an operator.

The decisions are pure functions, which ``tests/sim/repair_model/`` explores in a bounded model.
Begin with ``planner.py``.

| pure module | contents |
|---|---|
| ``history.py`` | a short summary of a log, by which members compare what they have committed |
| ``history_tracker.py`` | extends that summary while the member runs |
| ``status.py`` | the messages: what a member says about itself, and the request to join |
| ``comparison.py`` | what the statuses of two members prove about each other |
| ``evidence.py`` | what all statuses prove: which histories exist, and which of them has a quorum |
| ``advice.py`` | why a member waits, for which ``kvorum.advice`` has the remedies |
| ``conclusions.py`` | why a member does not serve, in the form that ``doctor`` repeats |
| ``states.py`` | the states, the observation and the actions |
| ``planner.py`` | the function from a state and an observation to actions, and the rules that it asserts |
| ``plan_empty.py``, ``plan_start.py``, ``plan_running.py`` | its three parts |
| ``founding.py`` | the rule by which an empty member takes an ID |

| other module | contents |
|---|---|
| ``start_check.py`` | observes, asks the planner and carries out its actions, until Raft may start |
| ``watch.py`` | does the same while Raft runs |
| ``shell.py`` | what those two share, in a real or a simulated member |
| ``exchange.py`` | exchanges statuses with the other members |
| ``inspection.py`` | describes the files of a member before Raft starts, also damaged ones |
| ``monitor.py`` | describes a running member, and keeps other histories away from its Raft |
| ``records.py`` | the small files of this package |
| ``waiting.py`` | what probes and systemd get from a member that waits |
| ``report.py`` | the metrics, and the status for ``doctor`` |
"""
