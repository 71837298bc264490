"""Compare Kvorum with etcd 3.7, and with 3.4 for the v2 API: ``make bench``, or ``python -m bench --help``.

etcd, the interpreted Kvorum and the compiled one run on this machine, one after the other, under the same
load. They use the same file system and the same flags, and give all their durability guarantees.
Each round has new members. The table shows the medians of the rounds, and the ratios to etcd.

Read ratios, not absolute numbers: on two cores the load generator takes its share from the server that it
loads. Other work on the machine costs etcd, which uses every core, more than Kvorum. So run the benchmark on
a quiet machine. ``README.md`` describes each load, and ``rows.py`` lists the rows.

The rows check their results:

- A body for h2load is first sent through grpcio and must be answered with status OK. h2load alone sees only
  the HTTP status, which is 200 even for a failed gRPC call.
- After writes, the revision must have grown by the number of requests.
- Reads of h2load must return the size of one response times the number of requests.
- The load of a method checks its responses, and must have called that method.
- Every watch event and every keepalive is counted.
- With authentication, a key outside the role must be refused.
- Leases must not expire early, and must delete their keys.
- A member that starts on the large store must have all keys.

Each sample goes to ``bench/out/`` as JSON. At the full size, a row with etcd and both builds also replaces
its line in ``RESULTS.md``, and updates the README, its chart and the sizing page. A failed request or check
discards the rows that share its members, and makes the exit status 1.
The benchmark does not fail when a number is low.
With ``--quick`` there are fewer keys, watchers and leases than the titles of the rows say.
"""
