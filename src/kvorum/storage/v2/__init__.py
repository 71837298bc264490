"""The tree of the v2 API: directories and values with one index, TTLs, a history and watchers.

``state/apply/v2.py`` applies committed requests by calling ``V2Store``; reads and watches come from
``server/v2/store.py``. The package does no I/O and has no clock or random source: the time for TTLs in events
comes from a function. It writes the backend's tables through a small Protocol.

| module | content |
|---|---|
| ``request.py`` | ``V2Request``: a client's request, and its bytes in the log |
| ``errors.py`` | ``V2Error`` and its codes |
| ``event.py`` | ``V2Event`` and ``NodeView``: changes and nodes as clients see them, and their JSON |
| ``node.py``, ``ttl.py`` | the tree's nodes, and the queue of those that expire |
| ``hub.py`` | the last 1,000 events, and the watchers of the next ones |
| ``tables.py`` | the records in the backend |
| ``store.py`` | the operations |
| ``listing.py`` | reads of directories with very many nodes, in steps |
| ``comparison.py`` | hashes for comparing members' trees, and requests that equalize their indexes |
| ``dump.py`` | etcd's JSON of a whole store, which etcd puts into its snapshots |

Source of behaviour: etcd 3.4.23 ``etcdserver/api/v2store``, ``v2error``.
"""
