"""Applies committed entries to the store, with the same result on every member.

Applying is synchronous and deterministic: it uses no clock, no random numbers and no I/O of its own. Only
this package writes to ``mvcc``. ``server/apply_queue.py`` calls it in log order, once per entry. Reads
without an entry (serializable ranges, confirmed linearizable ones) use the same range code with a read view.

May import: ``mvcc``, ``proto``, ``errors``. Waiting calls, Raft and permissions before a proposal (``api``)
do not belong here.
"""
