"""The user of a request, with the revision of the auth store at which the user was looked up."""

from functools import lru_cache
from typing import Final, final

from kvorum.proto.go_strings import raw_bytes, text
from kvorum.proto.wire import read_varint, varint

_CACHED: Final = 1024
"""The identities that are kept, so that a request need not encode or decode its user. They grant nothing."""
_USERNAME_TAG: Final = b"\x12"
_REVISION_TAG: Final = b"\x18"


@final
class Identity:
    """A request's user; ``ANONYMOUS`` if the request has no user.

    ``revision`` is that of the auth store when the user was looked up, 0 for ``ANONYMOUS``. It detects
    permissions that were revoked while the request was in the log.
    """

    __slots__ = ("_encoded", "revision", "username")

    def __init__(self, username: str, revision: int) -> None:
        self.username: Final = username
        self.revision: Final = revision
        name = raw_bytes(username)
        fields = _USERNAME_TAG + varint(len(name)) + name if name else b""
        self._encoded: Final = fields + _REVISION_TAG + varint(revision) if revision else fields

    def __repr__(self) -> str:
        return f"Identity({self.username!r}, {self.revision})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Identity) and (self.username, self.revision) == (
            other.username,
            other.revision,
        )

    def __hash__(self) -> int:
        return hash((self.username, self.revision))

    def encode(self) -> bytes:
        """Encode the fields ``username`` and ``auth_revision`` of ``etcdserverpb.RequestHeader``."""
        return self._encoded


ANONYMOUS: Final = Identity("", 0)


@lru_cache(_CACHED)
def identity_of(username: str, revision: int) -> Identity:
    return Identity(username, revision)


@lru_cache(_CACHED)
def decode(fields: bytes) -> Identity:
    """Decode the fields written by ``Identity.encode``.

    Raises:
        ValueError, IndexError: the data has other fields.
    """
    if not fields:
        return ANONYMOUS
    username, revision, at = "", 0, 0
    if fields.startswith(_USERNAME_TAG):
        length, at = read_varint(fields, 1)
        username = text(fields[at : at + length])
        at += length
    if at < len(fields):
        if fields[at : at + 1] != _REVISION_TAG:
            raise ValueError("not a request header")
        revision, at = read_varint(fields, at + 1)
    if at != len(fields):
        raise ValueError("not a request header")
    return Identity(username, revision)
