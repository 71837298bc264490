"""Power cuts of real file systems, under members that serve a load: ``make power-cuts``.

SIGKILL leaves the kernel's page cache intact, so it cannot show a missing sync. Here each member has an ext4
file system on a loop device, whose file behaves like a disk with a volatile write cache. At a cut, the page
cache is lost, and of the writes since the disk's last flush only a random subset of pages or sectors stays.

| module | job |
|---|---|
| ``write_cache.py`` | which writes survive a cut |
| ``fuse_server.py`` | the process that serves the file of a loop device, and cuts at a chosen request |
| ``disk.py`` | the mounts |
| ``machine.py`` | a member on such a disk |
| ``inspection.py`` | checks of the database between a cut and the next start |
| ``ledger.py``, ``site.py`` | the load, and the check that no acknowledged write is lost |
| ``under_load.py``, ``migration.py``, ``founding.py``, ``repair.py`` | the rounds of the scenarios |

A run needs root, FUSE and loop devices. Its mounts are in a mount namespace of its own, so the kernel removes
them and frees the loop devices even if the run is killed. The seed selects the requests and the cuts, but
their timing varies, so it does not repeat a run exactly.

The scenarios of ``--only`` cut the power at these times:

- ``one``, ``three``: under load, and during snapshots, defragmentations, the creation of log segments and
  recoveries.
- ``migration``: during the first start on a directory of the previous storage format.
- ``auto-repair``: as in ``three``, with ``--auto-repair``. No member may report damage or get a new ID.
- ``founding``: during the first start of three blank members with ``--auto-repair``.
- ``during-repair``: while ``--auto-repair`` replaces a wiped or damaged member.
- ``no-fsync``, ``no-rollback``: with a deliberate fault. These controls pass only if the checks find it.

After a fault, the output names a folder with the logs and files of the members.
"""
