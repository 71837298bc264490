"""Random v2 programs against etcd 3.4.23 and Kvorum. Every status, header and body is compared.

A program is a list of steps (``steps``), generated from a seed (``programs``). ``runner`` runs it on both
servers and compares the results after ``normal`` has removed legitimate differences: indexes count from the
program's start, times may differ slightly, and unsorted listings have no order (in etcd it is that of a Go
map).

Not compared are:

* the events of a stream from the history after the first one;
* counts of reads, because etcd counts its own reads of users, too;
* the values of X-Raft-Index and X-Raft-Term, because each member writes its own entries;
* Date, the cluster's ID, and the framing of bodies.

A long run: ``python -m tests.system.api.differential_v2 --seeds 0-999``.
It needs Debian's etcd (``make peers``).
"""
