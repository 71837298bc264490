"""The archive: full snapshots and the log entries between them, in a folder or an object store.

``names.py`` and ``files.py`` define the format, and ``stores.py`` the places. A member writes with
``archiver.py`` what ``planner.py`` decides. The tools read with ``catalogue.py`` and ``restore/replay.py``.
"""
