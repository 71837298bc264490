"""The scrubber: finds damage that no request has met yet, and data that differs from the other members'.

| module | contents |
|---|---|
| ``scrubber.py`` | when a scrub runs, and what follows from its findings |
| ``files.py`` | has a helper process read the member's files (``file_process.py``) |
| ``digests.py`` | hashes this member's data at a low priority, also for the other members |
| ``comparison.py`` | asks the other members, and decides which side is wrong |
| ``hashes.py`` | the requests for hashes and the vote, which the corruption checks use as well |
| ``pace.py`` | the rests between slices of work |
| ``record.py`` | the file with the schedule and a found difference |
| ``corruption.py`` | etcd's corruption checks, which raise the alarm CORRUPT |

It is always on. ``--scrub-interval=0`` ends the schedule, but a member must still obey its stored verdict,
and respond to its peers and to ``kvorumctl scrub``.
"""
