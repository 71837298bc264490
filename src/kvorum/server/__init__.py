"""The member's replicated state machine: proposals, the Ready loop, linearizable reads and background jobs.

A request enters by ``proposer.py`` or ``reads/reader.py``. ``ready.py`` is the only module that saves the
log, sends messages and applies entries, and it keeps their order. ARCHITECTURE.md follows a put through
them. The modules may import all lower packages (``raft``, ``wal``, ``snapshot``, ``apply``, ``mvcc``).
``api`` decides which requests are allowed, and ``apply`` contains their effects.

These modules rely on the following contracts:

- ``UnaryCall.reply`` and ``fail`` send exactly one response, and do nothing after a cancellation.
- ``Proposer.propose`` calls back once, with the result or a timeout. After a timeout, the entry may still be
  applied.
- ``LinearizableReads.wait`` runs each read once, in order, when the store is no older than the call.
- The messages of a ``Write`` from ``RawNode.take_write`` may be sent only after it is durable.
- Batches become durable in the order of ``Wal.prepare``. After one failure, the log accepts nothing.
- ``Store.write`` creates one revision for a transaction that changes something, and leaves no trace after a
  rollback.
- Readers see a ``Store.commit`` at once, but a crash undoes it until ``Syncs.when_durable`` calls back.
- ``Store.install`` replaces all contents. The store and its tables stay valid, but open read views do not.
- ``WatchHub.notify`` must be called for every revision, in order.
- ``MessageSender.send`` never blocks. It may lose, delay or duplicate messages, but never duplicates a
  proposal or a ReadIndex request.
- ``LocalMember`` receives a snapshot message only after its database is prepared.
- ``Reconfigure.apply`` changes Raft's configuration, the member list and the connections together or not at
  all.
- In the ``Lessor``, only log entries change shared state, and only the leader's clock decides when a lease
  expires.
"""
