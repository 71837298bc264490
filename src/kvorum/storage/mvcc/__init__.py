"""The multi-version store: applied changes are written here, and reads are answered from here.

- ``store``: the keyspace and its revisions; ``write``: its transactions; ``applied``: its place in the log
- ``index``: key -> revisions, in memory and sans-IO; ``key_log``: its recent creations and deletions
- ``backend``: revision -> KeyValue, in LMDB, and the tables of other packages
- ``records``: verifies every record that is read; ``checksum``, ``file_format``: what it verifies
- ``revision``, ``keyvalue``: the byte formats that the index and the backend share
- ``sorting``: sorts what was read, in steps
- ``view``, ``scan``: reads at the current or an older revision
- ``maintenance/``: work on the whole store, such as a compaction, a hash, or installing a snapshot
- ``lmdb/``: the library's errors and crashes, and reads of its files from outside the store

Only ``apply`` writes to the store. Leases, users and watchers are in packages above it. Snapshots in bbolt's
format are in ``snapshot``. Records are encoded and parsed without the protobuf runtime; only
``maintenance/sizes``, which measures the space that keys use, builds a generated message.
"""
