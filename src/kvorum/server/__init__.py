"""The member's replicated state machine: proposals, the Ready loop, linearizable reads and background jobs.

A request enters by ``proposer.py`` or ``reads/reader.py``. ``ready.py`` is the only module that saves the
log, sends messages and applies entries, and it keeps their order. ARCHITECTURE.md follows a put through
them. The modules may import all lower packages (``raft``, ``wal``, ``snapshot``, ``apply``, ``mvcc``).
``api`` decides which requests are allowed, and ``apply`` contains their effects.
"""
