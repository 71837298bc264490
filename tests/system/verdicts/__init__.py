"""Compares the verdicts of ``kvorumctl doctor`` with what clients experience, and follows its advice.

``python -m tests.system.verdicts`` prints one line for each state, and four numbers:

States
    Settled situations of real processes (``states.py``). Doctor runs first, so that the measurement leaves no
    traces for it. Then ``truth.py`` looks for *failures*, which clients of a member experience now, and for
    *risks*, such as a learner that never started. A state's label only checks that the staging has worked.
False all-clears
    States with a failure in which doctor asks for no action, and states with a risk in which it has no
    finding.
False alarms
    States without a failure or a risk in which doctor has a finding, even if that is only a warning.
    The two states after a self-repair are the exception, because the warning ``repaired`` is true there. They
    require exactly that warning for each replaced member, and its absence is a false all-clear.
    Slow syncs do not count, because doctor measures them, and a busy test machine really has them.
Failed remedies
    Broken states with a finding in which the advice (``remedy.py``) has a command that fails, leaves a
    failure or a risk, or loses an acknowledged write. Where two histories exist, a write may instead be in a
    backup that the advice has made.
"""
