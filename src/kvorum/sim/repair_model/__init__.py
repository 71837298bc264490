"""An explicit-state model checker for self-repair: ``python -m kvorum.sim.repair_model --events N``.

It visits the states of a small cluster that a bounded number of events leads to, and calls the real planner
in each of them. It imitates the shell, so only the simulator checks that. ``docs/design/model-checker.md``
lists the properties, the bounds, the assumptions about the operator and all exemptions.

| module | contents |
|---|---|
| ``logs.py``, ``world.py`` | abstract logs, and the state |
| ``observing.py``, ``members.py`` | the planner's observations, and its actions |
| ``consensus.py`` | Raft, which compares only terms and indexes |
| ``events.py`` | the first state, the accidents and the operator's work |
| ``operating.py`` | the operator's free steps: finish that work, end an outage, follow the advice |
| ``judge.py`` | the properties |
| ``search.py``, ``bounds.py`` | the search, and its options |
| ``bugs.py`` | deliberate bugs that it must find |
"""
