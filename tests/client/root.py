"""Enables authentication with the project's own client."""

from kvorum.client import Client


def enable_root(endpoint: str) -> None:
    """Add the user root with the password "secret", and enable authentication."""
    with Client(endpoint) as client:
        client.users.add("root", "secret")
        client.users.grant("root", "root")
        client.users.enable_auth()
