from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SlowRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SlowResponse(_message.Message):
    __slots__ = ("calls", "threshold_seconds", "total")
    CALLS_FIELD_NUMBER: _ClassVar[int]
    THRESHOLD_SECONDS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[SlowCall]
    threshold_seconds: float
    total: int
    def __init__(self, calls: _Optional[_Iterable[_Union[SlowCall, _Mapping]]] = ..., threshold_seconds: _Optional[float] = ..., total: _Optional[int] = ...) -> None: ...

class SlowCall(_message.Message):
    __slots__ = ("time_ms", "method", "key", "range_end", "user", "certificate", "address", "result", "response_bytes", "steps")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_BYTES_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    method: str
    key: bytes
    range_end: bytes
    user: str
    certificate: str
    address: str
    result: str
    response_bytes: int
    steps: _containers.RepeatedScalarFieldContainer[float]
    def __init__(self, time_ms: _Optional[int] = ..., method: _Optional[str] = ..., key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., user: _Optional[str] = ..., certificate: _Optional[str] = ..., address: _Optional[str] = ..., result: _Optional[str] = ..., response_bytes: _Optional[int] = ..., steps: _Optional[_Iterable[float]] = ...) -> None: ...

class RevisionTimesRequest(_message.Message):
    __slots__ = ("revisions",)
    REVISIONS_FIELD_NUMBER: _ClassVar[int]
    revisions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, revisions: _Optional[_Iterable[int]] = ...) -> None: ...

class RevisionTimesResponse(_message.Message):
    __slots__ = ("spans",)
    SPANS_FIELD_NUMBER: _ClassVar[int]
    spans: _containers.RepeatedCompositeFieldContainer[TimeSpan]
    def __init__(self, spans: _Optional[_Iterable[_Union[TimeSpan, _Mapping]]] = ...) -> None: ...

class TimeSpan(_message.Message):
    __slots__ = ("earliest_ms", "latest_ms")
    EARLIEST_MS_FIELD_NUMBER: _ClassVar[int]
    LATEST_MS_FIELD_NUMBER: _ClassVar[int]
    earliest_ms: int
    latest_ms: int
    def __init__(self, earliest_ms: _Optional[int] = ..., latest_ms: _Optional[int] = ...) -> None: ...
