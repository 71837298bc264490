"""Real programs that use etcd, started against Kvorum: ``make ecosystem``.

To add a program, write a module in ``programs/``. ``program.py`` describes its parts, and ``control.py`` how
a program's test stops members.
"""
