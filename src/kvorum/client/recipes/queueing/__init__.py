"""The parts of a queue, whose interface is in ``recipes/queue.py``.

tickets.py     the keys, and the transactions that change an item's state
clock.py       the time by which delays end
search.py      which items come next
claim.py       one worker's hold on one item
idle.py        how workers wait, and are stopped
census.py      counts and lists of items
old_items.py   the items of release 0.3.0 and earlier
"""
