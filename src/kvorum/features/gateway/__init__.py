"""The JSON gateway: every gRPC method as JSON over HTTP/1.1, below ``/v3/``.

A request's JSON becomes a message (``from_json.py``), which the gRPC server in the same process handles as
any other client's: calls with one answer in ``direct.py``, streams in ``loopback.py``. So the same checks and
limits apply. The answer becomes JSON again (``to_json.py``). ``handlers.py`` has the routes, ``websocket.py``
serves the same methods to web pages, and ``openapi.py`` describes them. Source: etcd
``server/embed/serve.go`` and grpc-gateway.
"""
