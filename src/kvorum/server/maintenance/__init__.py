"""Work on the whole store beside requests: compaction, defragmentation, and hashes."""
