"""etcd's services Lock and Election. They are always on.

Both wait in the ``queues.py`` of keys below a name, which they change through ``local_client.py``.
"""
