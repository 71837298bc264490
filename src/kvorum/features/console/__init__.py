"""The member's side of the web console (``--console``), whose pages are in ``kvorum/console``.

``relay.py`` passes the browser's requests to the process of ``process.py``. ``feature.py`` gives the pages
the samples of ``recent.py`` and the events of ``raft_trace.py``.
"""
