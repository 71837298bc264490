"""Automatic maintenance: tasks that a member does without an operator, each only if its flag asks for it.

A task checks the member once in each election timeout, and acts when its reason has held for
``MAINTENANCE_STEADY_CHECKS`` checks in a row. It does only what an operator could do, so members of
etcd need no support for it. No task stores anything, and none compacts.

``task.py`` has that loop. The tasks are in ``space.py``, ``learners.py``, ``leadership.py`` and
``removal.py``.
"""
