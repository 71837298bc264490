"""The soak test: real members on loopback, killed and paused at random under load, with every history
checked.

Run ``make soak`` or ``python -m tests.system.faults.soak --minutes 10``. An episode is half a minute of
faults while several clients send requests. Afterwards all members run again and must agree. Every client's
operations are then checked against each member's history (``tests.support.history``): no acknowledged write
is lost or applied twice, and reads are linearizable.

A third of the time goes to a cluster with ``--auto-repair``, authentication and TLS, and all of it with
``--only repair``. Its members also lose files, and an operator copies and clones them. After each round, the
cluster must be at full strength and pass the same checks, and each intact member must still have its ID.

Another third goes to all background jobs at once, under writes near the quota (``jobs.py``).

The test prints its seed, which selects the faults and the requests. The machine determines when a fault hits
a process, so a seed does not repeat a run exactly.
"""
