"""Leases: granted, renewed, expired and revoked, with the keys attached to them. A sans-IO core.

``Lessor`` manages them. ``apply`` grants, revokes, attaches and checkpoints leases, identically on every
member. Only the leader renews and expires leases, and its decisions take effect when they are applied from
the log.

May import: ``proto``, ``errors``, ``limits``, ``keyset``, ``large_dict``. Keys and their values are in
``mvcc``; the lessor only returns which keys a revocation must delete. Proposals, timers and random numbers
are outside: times and IDs are arguments.
"""
