"""Compare Kvorum with etcd 3.7, and with 3.4 for the v2 API: ``make bench``, or ``python -m bench --help``.

``README.md`` describes the method, and ``harness/rows.py`` lists the rows.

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

All samples go to ``bench/out/`` as JSON. Only rows with the full size and at least five rounds are recorded.
A failed request or check discards its row, and makes the exit status 1. A poor result does not.
With ``--quick`` there are fewer keys, watchers and leases than the titles of the rows say.
"""

from pathlib import Path

# `python -m bench.lifetime` runs separate/lifetime.py, and so on. Imports use the modules' full names.
__path__.append(str(Path(__file__).with_name("separate")))
