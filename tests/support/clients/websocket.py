"""WebSocket connections to members."""

from inspect import signature
from typing import Any, Final

from websockets.sync import client

_DIRECTLY: Final = {"proxy": None} if "proxy" in signature(client.connect).parameters else {}
"""The package uses proxies since version 15."""


def connect(url: str, **options: Any) -> client.ClientConnection:
    """Open a WebSocket, not through a proxy."""
    return client.connect(url, **_DIRECTLY, **options)
