from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class AuditSearchRequest(_message.Message):
    __slots__ = ("key", "prefix", "limit", "since_ms", "only_deletions")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    ONLY_DELETIONS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    prefix: bool
    limit: int
    since_ms: int
    only_deletions: bool
    def __init__(self, key: _Optional[bytes] = ..., prefix: _Optional[bool] = ..., limit: _Optional[int] = ..., since_ms: _Optional[int] = ..., only_deletions: _Optional[bool] = ...) -> None: ...

class AuditSearchResponse(_message.Message):
    __slots__ = ("enabled", "lines", "complete", "reached", "lost")
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    COMPLETE_FIELD_NUMBER: _ClassVar[int]
    REACHED_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    lines: _containers.RepeatedScalarFieldContainer[bytes]
    complete: bool
    reached: str
    lost: int
    def __init__(self, enabled: _Optional[bool] = ..., lines: _Optional[_Iterable[bytes]] = ..., complete: _Optional[bool] = ..., reached: _Optional[str] = ..., lost: _Optional[int] = ...) -> None: ...
