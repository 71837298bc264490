"""An explicit-state model checker for self-repair: ``python -m kvorum.sim.repair_model --events N``.

It visits every state of a model of three members and a fourth host, for a clone or a replacement, within the
limits below. The model calls the real ``planner.decide``, ``admission_planner.next_change``, ``may_talk``,
``announced`` and ``LogHistory``. It imitates the shell, so only the simulator checks that.

| module | contents |
|---|---|
| ``logs.py``, ``world.py`` | abstract logs, and the state |
| ``observing.py``, ``members.py`` | the planner's observations, and its actions |
| ``consensus.py`` | Raft, which compares only terms and indexes |
| ``events.py`` | the first state, the accidents and the operator's work |
| ``operating.py`` | the operator's free steps: finish that work, end an outage, follow the advice |
| ``judge.py`` | the properties |
| ``search.py``, ``bugs.py`` | the search, and deliberate bugs that it must find |

**Bounds.** The members' checks and the elections happen in every order. The members are *at rest* if none of
these changes anything.

- The operator acts at rest, and an event may also follow directly on another. With ``--anytime``, the default
  for one event, events and free steps happen between any two steps. Advice is always followed at rest, after
  all other free steps.
- With ``--groups``, the default up to two events, one event moves or unmounts up to three volumes, or rolls
  back two. Otherwise each volume costs an event.
- With ``--reduced``, the default from three events on, the first event does not name host 3, and a restore
  takes the hosts in their order. This is no exact symmetry, because names break ties.
- A rollback returns to one of two moments before the first event. No restore begins while a disk has the data
  of an earlier one.

**Atomic steps and reductions.**

- A check observes, decides and acts in one step, so no status is stale. A join includes the removal and the
  addition. A start includes reading the files, and a mount includes the restart that the planner asks for.
- After each step, the gates judge, promises are saved, connected followers catch up, and a leader without a
  quorum resigns. A member lags only by what it missed while it was away, or by a dying leader's last write.
- An election commits an empty entry and a write. Clients also write when a member is new, down or cut off.
  Of connected candidates with the same log and damage, only the first stands.
- ``LISTENING_AGE`` and the leader's timeouts have always passed. The others pass when no member has a step.

**Not in the model:** the loss of a single link, compaction, an unreadable log, etcd and older releases,
``has_lost_entries``, ``--auto-remove-after``, the archive, the limits of repairs and learners, the comparison
of tokens, ``kvorumutl repair``, and a forgotten ``--force-new-cluster``.

**Exemptions.**

1. Writes may be lost that a member forgot without a trace, if it starts while it reaches no member of its
   history that has recorded a later term or commit of it (``docs/concepts/failures.md``).
2. A leader need not have the writes of another founding, restore or forced start, nor those that only a clone
   or a member that the operator has removed still has. No member may discard them by itself.
3. Once a clone has acknowledged entries for its absent original, that one counts as rolled back, and may lose
   its ID. A clone that has joined under the original's name counts as the member.
4. A member whose ID the operator has removed stays out.
5. A healthy majority may need the operator to follow the advice if there is another history, a clone, or a
   restored directory that never had a leader; if it depends on copies while another voter has lost data; or
   if a member has yielded to another history and a host is lost.

Two histories may both serve until the members are at rest. A cycle is a violation only if no step leaves it.
"""
