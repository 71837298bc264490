"""Run a whole cluster on one thread, from one seed: real members on simulated machines, with checkers.

``python -m kvorum.sim --seed N`` runs one *storm*: clients send requests, while members, disks, clocks and
links fail. The same seed always gives the same trace. With ``--repair``, the members have
``--auto-repair``, and their disks are also wiped, damaged and rolled back.

| module | contents |
|---|---|
| ``platform/loop.py`` | an asyncio loop with simulated time |
| ``trace.py`` | the events of a run, as lines and as one hash, and the error for a violation |
| ``platform/process.py`` | one run of a member's program: an event loop that can be paused and killed |
| ``platform/machine.py`` | the machine of one member: clock, disk, log writer |
| ``platform/database_disk.py`` | what a power cut does to the database |
| ``platform/volume.py`` | the log and the database as one directory, and the ways in which it is damaged |
| ``platform/network.py`` | messages between members: lost, late, duplicated, reordered, one way only |
| ``platform/wires.py`` | TCP connections between members: late, or broken |
| ``peers.py`` | the transport of a member: the real peer protocol, or single messages |
| ``platform/programs.py`` | the helper programs that export and import snapshots |
| ``member.py`` | a member, built from the real parts and started by the real ``member/start/bootstrap.py`` |
| ``parts.py`` | adapters between these parts: files, a background thread, the checkers' view of the node |
| ``self_repair.py`` | the real self-repair and scrubber in a simulated member |
| ``cluster.py`` | all members with their network, checkers and clients |
| ``profile.py`` | what a seed selects: sizes, rates, faults |
| ``faults/nemesis.py``, ``faults/membership.py`` | the faults, and the membership changes |
| ``faults/self_repair.py`` | failing disks, twins, operators, and the return to full strength |
| ``operator/`` | ``--operator``: moves, clones, restores and forced starts, with their own checkers |
| ``services.py`` | the real services of the client API, called without a connection |
| ``clients/workload.py`` | the requests of clients |
| ``clients/kv.py`` | clients of the key-value API |
| ``clients/watches.py``, ``clients/leases.py``, ``clients/locks.py`` | clients that use watches, leases, and locks or elections |
| ``clients/maintenance.py``, ``clients/users.py``, ``clients/v2.py`` | operators, administrators, and clients of the v2 API |
| ``clients/v2_watches.py`` | streams of v2 events |
| ``clients/access.py`` | clients that lose their access while their calls wait |
| ``archiving.py``, ``platform/archive_store.py`` | the archiver, with a store that fails and clocks that step |
| ``clients/unusual.py`` | requests that no usual client sends |
| ``checkers/entries.py`` | reads log entries as a member of etcd does |
| ``checkers/model.py``, ``checkers/model_auth.py`` | a simple model of etcd: the effect of each entry, and the response |
| ``checkers/responses.py`` | checks every response against the model: linearizability, watches, leases |
| ``checkers/raft_invariants.py`` | checks Raft's safety properties across members, after every step |
| ``checkers/self_repair.py`` | checks the rules of self-repair |
| ``checkers/linearizability.py`` | a second check: searches for a linearization of each key, without using the log |
| ``run.py`` | runs one seed from start to verdict |
| ``recording.py`` | records a run for the console |
| ``checkers/replaying.py`` | applies the whole log again, to a fresh store |
| ``small_steps.py`` | makes requests take many steps, although the stores are small |
| ``bugs/injected_bugs.py``, ``bugs/repair_bugs.py``, ``bugs/bug.py`` | deliberate bugs that the checkers must find |
| ``bugs/source_imports.py`` | makes them work in a compiled package |
| ``bugs/bug_patches.py``, ``bugs/storage_patches.py``, ``bugs/repair_patches.py`` | the patches that cause these bugs |

The simulator may import every core and ``server``; the product does not import it. It has no sockets and no
HTTP/2: ``tests/system/cluster`` runs those with real processes. Production code has no flag for the
simulation.
"""
