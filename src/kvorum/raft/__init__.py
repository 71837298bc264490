"""Raft as a pure state machine.

Its inputs are messages, proposals and ticks. Its outputs are a ``Ready``, which says what to send and apply,
and a ``Write``, which says what to persist. The design is that of etcd's library (``etcd-io/raft``), and the
messages are etcd's wire messages, so that Kvorum and etcd members can share a cluster.

The package does no I/O: no sockets, files, threads, clocks or random sources. Ticks and random numbers are
passed in. The log on disk belongs to ``wal``, the meaning of entries to ``apply``, and the framing of
messages to ``peer``. May import: ``limits``, ``proto`` (only ``codec.py``).

Reading order: ``types``, ``quorum``, ``log``, ``progress``, ``confchange``, ``reads``, ``core`` (the
algorithm), ``rawnode`` (the Ready protocol), ``validity`` (checks of received messages).
"""
