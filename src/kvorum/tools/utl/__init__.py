"""``kvorumutl``: inspects the data directory of a stopped member, and restores one from a backup.

It has the commands and flags of etcdutl 3.7, and some of its own. It reads the files through the storage
packages' own readers, and verifies everything that can be derived from other data. It locks the directory, so
it refuses a running member's. Only ``defrag`` changes something there.

Deliberately missing: repairs. The next start of a member repairs an incomplete end of the log. All other
damage needs a backup.
"""
