"""What the tests of members, leases, locks and users share."""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, Final

from kvorum.client import Client, prefix
from kvorum.proto import rpc_pb2 as pb
from tests.client.root import enable_root

CHEAP_PASSWORDS: Final = ("--bcrypt-cost=4",)
STEADY: Final = ("--election-timeout=3000",)
"""Flags of a cluster whose leader must stay on a busy machine."""


def until(messages: Iterator[Any], field: str, holds: Callable[[Any], object]) -> Any:
    """Return the first value of a field in a stream for which a condition holds."""
    for message in islice(messages, 60):
        assert "error" not in message, message
        if field in message and holds(message[field]):
            return message[field]
    raise AssertionError(f"{field} never had the expected value")


def grant(client: Client, lease_id: int, *keys: str | bytes, value: str = "") -> None:
    """Grant a lease of an hour, and put its keys."""
    client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease_id, TTL=3600), pb.LeaseGrantResponse)
    for key in keys:
        client.put(key, value, lease=lease_id)


def raise_alarm(client: Client, member_id: int) -> None:
    request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=member_id, alarm=pb.NOSPACE)
    client.call("Maintenance/Alarm", request, pb.AlarmResponse)


def enable_reader(endpoint: str) -> None:
    """Enable authentication with root, and with ann, who may read ``app/``. The passwords are "secret"."""
    with Client(endpoint) as client:
        client.roles.add("reader")
        client.roles.grant("reader", prefix("app/"), "read")
        client.users.add("ann", "secret")
        client.users.grant("ann", "reader")
    enable_root(endpoint)
