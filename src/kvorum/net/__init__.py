"""Connections: turns bytes into calls, and responses into bytes.

``sockets.py`` binds a port. ``listener.py`` accepts its connections and detects their protocol: ``tls/``,
``http1/``, or ``grpc/`` on top of ``http2/``. ``calls.py`` has the record of a call, and its interceptors.

Deliberately not here: etcd's methods and messages, storage, consensus.
"""
