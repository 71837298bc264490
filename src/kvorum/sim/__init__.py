"""Run a whole cluster on one thread, from one seed: real members on simulated machines, with checkers.

``python -m kvorum.sim --seed N`` runs one *storm*: clients send requests, while members, disks, clocks and
links fail. The same seed always gives the same trace.

| module | contents |
|---|---|
| ``run.py``, ``profile.py`` | one seed from start to verdict, and what the seed selects |
| ``cluster.py``, ``member.py`` | the members, built from the real parts |
| ``platform/`` | simulated time, processes, disks and connections |
| ``clients/`` | the load |
| ``faults/`` | what goes wrong meanwhile |
| ``checkers/`` | Raft's safety, linearizability, and a model of etcd |
| ``bugs/`` | deliberate bugs that the checkers must find |

``tests/sim/storms`` derives from these classes to add the clients, faults and checkers that test Kvorum's own
machinery, such as leases, self-repair and the archive.

The simulator may import every core and ``server``; the product does not import it. It has no sockets and no
HTTP/2: ``tests/system`` runs those with real processes. Production code has no flag for the
simulation.
"""
