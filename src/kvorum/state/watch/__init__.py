"""Watches: the events of each applied transaction are queued for the watchers they match. A sans-IO core.

``WatchHub`` holds the watchers, the revision each has reached, and each stream's queue of responses.
``apply`` notifies it of every transaction. ``api`` opens streams, passes requests to them, and writes their
queued responses.

May import: ``mvcc`` (the encoding of KeyValues and revisions, and sorting, nothing that reads or writes),
``proto``, ``errors``, ``limits``, ``garbage``. Sockets, tasks and timers are outside; time is an argument.
``api`` checks permissions with ``auth``.
"""
