"""WebSocket connections to members."""

from typing import Any

from websockets.sync import client


def connect(url: str, **options: Any) -> client.ClientConnection:
    """Open a WebSocket, not through a proxy."""
    return client.connect(url, proxy=None, **options)
