"""Finds damage in a single record without a checksum, or damage that is older than the record's checksum."""

from typing import Final

from google.protobuf.message import DecodeError, Message

from kvorum.proto.auth_pb2 import Role, User
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.lease_pb2 import Lease
from kvorum.storage.mvcc.checksum import KEY_TABLE
from kvorum.storage.mvcc.keyvalue import parse
from kvorum.storage.mvcc.revision import MAX_MAIN, REVISION_BYTES, is_tombstone, main_of

_MESSAGES: Final[dict[bytes, type[Message]]] = {b"authUsers": User, b"authRoles": Role, b"lease": Lease}


def is_plausible(table: bytes, key: bytes, value: bytes) -> bool:
    """Return whether etcd or a release of Kvorum may have written a record."""
    try:
        if table == KEY_TABLE:
            return len(key) == REVISION_BYTES and _is_change_of(key, value)
        if table in _MESSAGES:
            parse_from_go(_MESSAGES[table], value)
    except ValueError, IndexError, DecodeError:
        return False
    return True


def _is_change_of(packed: bytes, kv: bytes) -> bool:
    main = main_of(packed)
    if main > MAX_MAIN:
        return False
    if not kv:  # the mark of ``Store.skip_revisions``
        return not is_tombstone(packed)
    key, create, mod, version, _, _, value_end = parse(kv)
    if is_tombstone(packed):
        return bool(key) and not (create or mod or version or value_end)
    return bool(key) and 0 < create <= mod == main and version > 0
