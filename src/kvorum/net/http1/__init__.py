"""HTTP/1.1 and WebSocket. Handlers see ``types.py``, and register with ``server.py``.

``client.py`` sends requests, over the connections of ``client_connection.py``.
"""
