"""The sample test that CONTRIBUTING.md shows."""

from collections.abc import Callable

from tests.support.client import Client
from tests.support.process import Member


def test_a_deleted_key_is_gone(kvorum: Member, connect: Callable[[Member], Client]) -> None:
    client = connect(kvorum)
    client.put(b"colour", b"green")
    client.delete(b"colour")
    assert client.get(b"colour") is None
