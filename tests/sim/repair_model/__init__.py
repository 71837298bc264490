"""An explicit-state model checker for the planner: ``python -m tests.sim.repair_model --events N``.

It visits the states of a small cluster that a bounded number of events leads to, and calls the real planner
in each of them. It imitates the shell, so only the simulator checks that. ``docs/design/simulator.md``
has an overview and the results.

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

The model leaves out the following:

- Delays in Raft. After each step, connected followers catch up, promises are saved, and a leader without a
  quorum resigns. The decision to exchange Raft's messages uses current statuses. Of equal candidates, only
  the first stands.
- Clocks. The leader's timeouts and the wait for callers have always passed. The others pass when no member
  has a step.
- Some copies at another address: those that cannot be distinguished from the original, those of a single
  voter with learners, and those taken between a member's automatic removal and its return. The last can join
  without ``member update``.
- Other faults: one-way links, full disks, unreadable logs, gaps in the hashes after a snapshot, a loss that
  only a heartbeat reveals, and a forgotten ``--force-new-cluster``.
- Other features: members of etcd and older releases, the memory of earlier callers, ``--auto-remove-after``,
  the archive, the limits of repairs and learners, and ``kvorumutl repair``.
"""
