"""Compare Kvorum with etcd 3.5.1: ``make bench``, or ``python -m bench [--quick] [--only cluster,…]``.

Both servers run on this machine, one after the other, under the same load. They use the same file system and
their default flags, and therefore give all their durability guarantees. In each round the other server goes
first. The table shows medians over the rounds and the ratio between the servers.

Read ratios, not absolute numbers: on two cores the load generator takes its share from the server that it
loads. Other work on the machine costs etcd, which uses every core, more than Kvorum. Run the benchmark on a
quiet machine, and look at the last column, the ratio of the best rounds.

The load comes from ``h2load``, a cheap C program that is related to neither server. It can send only one
fixed body, that is, one key. A second generator (``generator``: precomputed frames on plain sockets) writes
distinct keys and loads the million-key store. It needs more CPU than h2load, so its rows favour the server
that uses fewer cores; they are marked.

Every row checks its results:

- Each body is first sent through grpcio and must be answered with status OK. h2load alone sees only the HTTP
  status, which is 200 even for a failed gRPC call.
- After writes, the revision must have grown by the number of requests.
- Reads must return the size of one response times the number of requests.
- Every watch event is counted, and one message in 61 is decoded. Keepalives are checked in the same way.
- Leases must not expire early, and must delete their keys.

The rows come in seven parts:

- ``small``: rows on a small fresh store.
- ``standing``: watches and leases on another one. ``streams`` makes the load, and the table shows its share
  of a core.
- ``clients``: this project's client library beside grpcio and etcd's Go client.
- ``cluster``: three members, through the leader and through a follower, and the time without writes after the
  leader is killed.
- ``v2``: the v2 API, compared with etcd 3.4.
- ``waits``: one big request on a store of a million small keys, and how long other requests wait meanwhile.
- ``large``: a store of a million keys of 256 bytes. Each server loads it once, in scattered order as real
  writes do, and restarts on it in every round.

With ``--quick`` there are fewer watchers and leases than the rows' titles say.

All samples go to ``bench/out/`` as JSON. A run of both servers at the full size also replaces its rows in
``bench/RESULTS.md`` and in the README. The benchmark does not fail when a number is low.
"""
