"""The contents of etcd's bbolt file and of Kvorum's database, and the conversion between them.

etcd 3.5.1's buckets (``server/mvcc/buckets/bucket.go``; ``membership/store.go`` and ``confstate.go``,
``cindex``, ``lease/lessor.go``, ``v3alarm/alarms.go``, ``auth/store.go``) are tables with the same names
here. Records have the same bytes, except:

- ``key``: the revision has 17 or 18 bytes in etcd, 12 here (``storage/mvcc/revision.py``)
- ``meta``/``confState``: JSON in etcd, protobuf here
- ``authUsers``, ``authRoles``: the key is the name in etcd, and may be shorter here (``tables.key_of_name``)

Only Kvorum has tables for the v2 tree. In an etcd snapshot, that tree is JSON beside the bbolt file, and in a
backup it has buckets of its own (``v2_buckets.py``). Unknown buckets in a foreign file are skipped, and the
result lists them: no code here would keep them consistent with the log.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final

from kvorum.base.tables import is_whole_name, key_of_name
from kvorum.proto.auth_pb2 import Role, User
from kvorum.proto.go_messages import parse_from_go
from kvorum.raft.codec import decode_conf_state, encode_conf_state
from kvorum.raft.types import ConfState
from kvorum.storage.mvcc.backend import CONF_STATE, CONSISTENT_INDEX, TERM
from kvorum.storage.mvcc.checksum import CHECKSUM_BYTES, KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.keyvalue import parse
from kvorum.storage.mvcc.revision import etcd_key, from_etcd_key, is_tombstone, main_of

KEY: Final = KEY_TABLE
META: Final = META_TABLE
BUCKETS: Final = (
    b"alarm",
    b"auth",
    b"authRoles",
    b"authUsers",
    b"cluster",
    KEY,
    b"lease",
    b"members",
    b"members_removed",
    META,
)
"""etcd's buckets, all of which it creates at its first start."""
CLUSTER_VERSION: Final = b"clusterVersion"
"""The key in ``cluster`` of the version that all members support."""
STORAGE_VERSION: Final = b"storageVersion"
"""The key in ``meta`` of the release whose format the file has. Only etcd 3.6 and later write it."""


_NAMED: Final[dict[bytes, Callable[[bytes], bytes]]] = {
    b"authUsers": lambda record: parse_from_go(User, record).name,
    b"authRoles": lambda record: Role.FromString(record).name,
}
"""The buckets whose keys are names, and how to find the name in a record."""


class SchemaError(Exception):
    """The bbolt file is valid, but its contents are not etcd's."""


@dataclass(frozen=True)
class SnapshotPosition:
    """The log entry up to which a file is applied. Term and configuration are empty before etcd 3.5."""

    index: int
    term: int
    conf_state: ConfState


type Get = Callable[[bytes], bytes | None]


def own_position(get: Get) -> SnapshotPosition:
    return SnapshotPosition(
        _number(get(CONSISTENT_INDEX)), _number(get(TERM)), decode_conf_state(get(CONF_STATE) or b"")
    )


def etcds_position(get: Get) -> SnapshotPosition:
    """Return the log position of an etcd database. Raises SchemaError."""
    conf_state = get(CONF_STATE)
    state = ConfState() if conf_state is None else conf_state_from_json(conf_state)
    return SnapshotPosition(_number(get(CONSISTENT_INDEX)), _number(get(TERM)), state)


def _number(value: bytes | None) -> int:
    return int.from_bytes(value or b"", "big")


def to_etcd(bucket: bytes, records: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Convert records of a Kvorum table to those of etcd's bucket. ``key`` has ``keys_to_etcd``."""
    if bucket == META:
        return iter(
            [
                (key, conf_state_to_json(decode_conf_state(value)) if key == CONF_STATE else value)
                for key, value in records
            ]
        )
    if bucket in _NAMED:
        names = [(key if is_whole_name(key) else _NAMED[bucket](value), value) for key, value in records]
        return iter(sorted(names))
    return iter(records)


def keys_to_etcd(batch: tuple[list[bytes], list[bytes]]) -> tuple[list[bytes], list[bytes]]:
    return [etcd_key(packed) for packed in batch[0]], [stored[:-CHECKSUM_BYTES] for stored in batch[1]]


def with_storage_version(
    records: Iterable[tuple[bytes, bytes]], cluster_version: bytes | None
) -> Iterator[tuple[bytes, bytes]]:
    """Set the storage version in the records of ``meta`` to that of the cluster, as etcd does."""
    kept = {key: value for key, value in records if key != STORAGE_VERSION}
    major, minor, *_ = *map(int, (cluster_version or b"0.0").split(b".")), 0
    if (major, minor) >= (3, 6):
        kept[STORAGE_VERSION] = b"%d.%d.0" % (major, minor)
    return iter(sorted(kept.items()))


def without_v3(bucket: bytes, records: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    if bucket == META:
        return iter([record for record in records if record[0] in (CONSISTENT_INDEX, TERM, CONF_STATE)])
    return records if bucket in (b"cluster", b"members", b"members_removed") else iter(())


def from_etcd(bucket: bytes, records: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Convert records of an etcd bucket to those of Kvorum's table; KeyValues are checked completely.

    Raises SchemaError.
    """
    if bucket == KEY:
        return map(_key_value, records)
    if bucket == META:
        return iter(
            [
                (key, encode_conf_state(conf_state_from_json(value)) if key == CONF_STATE else value)
                for key, value in records
                if key != STORAGE_VERSION
            ]
        )
    if bucket in _NAMED:
        return iter(sorted((key_of_name(name), value) for name, value in records))
    return iter(records)


def _key_value(record: tuple[bytes, bytes]) -> tuple[bytes, bytes]:
    key, value = record
    try:
        packed = from_etcd_key(key)
        view = parse(value)
    except (ValueError, IndexError) as error:
        raise SchemaError(f"the record {key.hex()} of the bucket key is not etcd's: {error}") from error
    if not value and not is_tombstone(packed):
        return packed, value  # the mark of ``Store.skip_revisions``
    # A tombstone has only a key. etcd writes nothing else, and readers here rely on it.
    mod, create = (0, 0) if is_tombstone(packed) else (main_of(packed), 1)
    if not view.key or view.mod_revision != mod or (view.create_revision < create or create > view.version):
        raise SchemaError(f"the record {key.hex()} of the bucket key is not of its revision")
    return packed, value


def conf_state_to_json(state: ConfState) -> bytes:
    """Encode a configuration as Go's JSON of ``raftpb.ConfState``: no empty lists, ``auto_leave`` always."""
    fields: dict[str, Any] = {
        name: list(members)
        for name, members in (
            ("voters", state.voters),
            ("learners", state.learners),
            ("voters_outgoing", state.voters_outgoing),
            ("learners_next", state.learners_next),
        )
        if members
    }
    fields["auto_leave"] = state.auto_leave
    return json.dumps(fields, separators=(",", ":")).encode()


def conf_state_from_json(data: bytes) -> ConfState:
    """Decode a configuration from Go's JSON. Raises SchemaError."""
    try:
        fields = json.loads(data)
        return ConfState(
            voters=_members(fields.get("voters")),
            learners=_members(fields.get("learners")),
            voters_outgoing=_members(fields.get("voters_outgoing")),
            learners_next=_members(fields.get("learners_next")),
            auto_leave=bool(fields.get("auto_leave", False)),
        )
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise SchemaError(f"meta/confState is not a configuration: {data[:100]!r}") from error


def _members(listed: Any) -> tuple[int, ...]:
    members = tuple(sorted(listed or ()))
    if not all(isinstance(member, int) and 0 < member < 1 << 64 for member in members):
        raise ValueError(f"not members: {listed!r}")
    return members
