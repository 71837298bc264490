"""The write-ahead log: Raft entries and hard states on disk, in etcd's WAL format.

Everything that waits to be saved is written and synced together.

| module | contents |
|---|---|
| ``record.py`` | frames, rolling CRC32C, snapshot markers; sans-IO |
| ``decoder.py`` | decodes frames, and distinguishes a torn tail from corruption; sans-IO |
| ``reader.py`` | collects metadata, hard state, entries and markers, and checks their consistency; sans-IO |
| ``errors.py`` | errors of a log, each with its remedy |
| ``expected.py`` | what a member knows about the end of its log, which tells a lost end from a torn one |
| ``tail.py`` | clears the space after the last record, without shortening the segment |
| ``disk.py`` | the file system interface that the log uses |
| ``memdisk.py`` | a disk in memory that loses unsynced data, for tests and simulation |
| ``segments.py`` | names, order and locks of the segment files; purging |
| ``wal.py`` | the log: create, open, read, prepare, flush, cut |
| ``recovery.py`` | repairs a torn tail, lists valid snapshot markers, verifies a log |
| ``kernel_sync.py`` | Linux's asynchronous fdatasync, without a thread |
| ``writer.py`` | flushes one batch at a time beside the event loop, by the kernel or in a thread |

May import ``raft.types``, ``raft.codec``, ``failpoint`` and ``limits``. The meaning of entries, the timing of
snapshots and the .snap files (``storage/snapshot/``) are outside. Durations are returned, not recorded in
metrics.
"""
