"""The state machine: what a committed entry does to keys, leases, users and watchers.

``apply/`` is the only writer of storage. It is the same on every member, so it sees no Raft state, no clock
and no waiting call.
"""
