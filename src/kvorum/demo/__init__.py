"""``kvorum demo``: a temporary cluster on this machine, whose members the user can kill, pause and wipe.

``command.py`` starts and ends everything. ``members.py`` observes the members and causes their faults,
``traffic.py`` writes keys and reads them back, and ``table.py`` turns both into text for ``terminal.py``.
``partition.py`` follows a write to a leader that is cut off from the other members.

The members are those of ``kvorum.embed``, which ends them with this process.
The demo observes them only through their ordinary API.

The demo process serves the console itself, so that the page "Raft" keeps working whichever member is killed.
"""
