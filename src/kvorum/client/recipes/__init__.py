"""Recipes: what programs build from keys, leases and watches to work together.

    lock.py, semaphore.py, election.py
                      clients that wait for their turn; the line they wait in is in line.py
    leading.py        a function that runs only while its process leads
    queue.py          work for any number of workers, with its parts in queueing/
    barrier.py        clients that wait until another one releases them
    registry.py       the running instances of a service
    cached.py         a mapping that follows the keys under a prefix
    current.py        callbacks that begin with the present keys
    transaction.py    reads and writes as if no other client existed

``waiting.py`` has the one way in which all of them wait, also during an outage. ``leases.py`` gives a lease
back, and ``misuse.py`` refuses or logs uses that cannot be meant.
"""
