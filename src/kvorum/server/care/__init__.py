"""Routine care: chores that a member does without an operator, each only if its flag asks for it.

A chore looks at the member once in each election timeout, and acts when its reason has held for
``limits.CARE_STEADY_LOOKS`` looks in a row. It does only what an operator could do, so members of etcd need
no support for it. No chore stores anything, and none compacts.
"""
