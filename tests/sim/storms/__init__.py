"""The complete simulator, ``python -m tests.sim``: the storms of ``kvorum.sim`` with all that tests Kvorum.

The package's simulator has what a reader of Raft needs. The classes here derive from its classes, and add the
clients of all APIs, more faults, and their checkers. With ``--repair``, the members have ``--auto-repair``,
and their disks are also wiped, damaged and rolled back. With ``--defaults``, an operator repairs them.

| module | contents |
|---|---|
| ``command.py``, ``run.py``, ``profile.py`` | the modes, the phases of a run, and what a seed selects |
| ``cluster.py``, ``member.py`` | how the members differ from those of the package |
| ``self_repair.py``, ``archiving.py`` | the real self-repair and the real archiver in a simulated member |
| ``small_steps.py`` | makes the product's steps and limits so small that a storm reaches them |
| ``platform/`` | volumes, the archive's store, and processes whose turns take time |
| ``clients/`` | watches, leases, locks, users, maintenance, the v2 API, and unusual requests |
| ``faults/`` | failing disks, and a lack of memory |
| ``checkers/`` | lost data, self-repair, replays, catching up, and the model of users and alarms |
| ``bugs/`` | deliberate bugs that the checkers must find |
"""
