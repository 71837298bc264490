"""Leases outside the log: renewals, and the proposals of expiries and checkpoints."""
