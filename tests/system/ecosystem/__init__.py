"""Real programs that use etcd, started against Kvorum: ``make ecosystem``.

To add a program, write a module in ``programs/``. ``program.py`` describes its parts, and ``control.py`` how
a program's test stops members.

Each program runs against one member and then three, unless the machine lacks its language, and each failure
leaves a log. The programs that log in also keep running through a restore and a forced start, and the results
are compared with docs/operating/procedures.md. To run a part, give ``python -m
tests.system.ecosystem`` options such as ``--programs go,node --members 1``.
"""
