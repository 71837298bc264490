"""Repeats each kind of request and error in a real cluster, and finds those that leave memory allocated.

A new method or route needs a request in ``kinds.py``. It must leave the members' data as it was.

The requests go to a leader and to a follower. Lease IDs, watch IDs and revisions are above 2^62, because
compiled code allocates only such integers. The test finds a leak of one block for each request, except in the
few kinds that are too costly to repeat often, such as a defragmentation. It does not see memory that C
libraries allocate themselves. A new cache that needs thousands of requests to fill looks like a leak, so give
it a small limit in ``counted.py``.
"""
