"""Applies committed entries to the store, with the same result on every member.

Applying is synchronous and deterministic: it uses no clock, no random numbers and no I/O of its own. Only
this package writes to ``mvcc``. ``server/apply_queue.py`` calls it in log order, once per entry. Reads
without an entry (serializable ranges, confirmed linearizable ones) use the same range code with a read view.

- ``operations``: the typed requests; ``quick_decode`` and ``decode`` make them
- ``access``: who may make them
- ``range``, ``kv``, ``txn``, ``compares``: their execution
- ``revision_skip``: the revision after a restore or a forced start
- ``applier``: from an entry to its result

May import: ``mvcc``, ``proto``, ``errors``. Waiting calls, Raft and permissions before a proposal (``api``)
do not belong here.
"""
