"""Snapshots: the ``.snap`` files of a member, and the conversion between etcd's database files and Kvorum's.

| module | contents |
|---|---|
| ``snap_file.py`` | the ``.snap`` files: Raft's snapshot metadata and etcd's v2 store |
| ``bbolt_format.py``, ``bbolt_writer.py``, ``bbolt_reader.py`` | bbolt files, etcd's database format |
| ``schema.py`` | the buckets and records of etcd's database, and their form in Kvorum's |
| ``v2_buckets.py`` | the v2 keys in a backup |
| ``export_bbolt.py``, ``import_bbolt.py`` | convert a database to a bbolt file and back, as processes |
| ``record_stream.py`` | the direct form of a snapshot, between two members of Kvorum |
| ``export_records.py``, ``import_records.py`` | write and read that form, as processes |
| ``import_members.py`` | the member list of an etcd snapshot |
| ``migration.py`` | converts a database of an older format to the current one |
| ``room.py`` | checks that a copy of the database fits on the disk |
| ``pending_install.py`` | the files of a received database, and recovery after a crash |

May import ``raft.types``, ``raft.codec``, ``wal`` (its disk and its markers), ``mvcc`` (its files, not its
``Store``), ``v2`` (its JSON), ``failpoint``. ``server`` decides when to take, send and install snapshots. The
keys themselves are in ``mvcc``; a ``.snap`` file only records the log entry up to which they are applied.
"""
