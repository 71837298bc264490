"""HTTP/1.1 and WebSocket. Handlers see ``types.py``, and register with ``server.py``."""
