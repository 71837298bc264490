"""Parses the requests of health, reflection and Inspect. They need no permissions, and have few fields."""

from typing import Final

from google.protobuf.message import DecodeError, Message

from kvorum.errors import RESOURCE_EXHAUSTED, EtcdError
from kvorum.net.grpc.messages import unreadable_message
from kvorum.proto.elements import takes_long_to_parse

_MAX_FIELDS: Final = 100
"""Fields of a large request. Valid requests have four at most, and a million take 70 ms to parse."""


def parse_small[M: Message](kind: type[M], body: bytes) -> M:
    """Parse a request of a type with few fields. Raises EtcdError."""
    if takes_long_to_parse(body, kind, _MAX_FIELDS):
        raise EtcdError(RESOURCE_EXHAUSTED, "grpc: the request has too many fields")
    try:
        return kind.FromString(body)
    except DecodeError:
        flaw = unreadable_message()
        raise EtcdError(flaw.code, flaw.message) from None
