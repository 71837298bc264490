from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SamplesRequest(_message.Message):
    __slots__ = ("run", "after_ms")
    RUN_FIELD_NUMBER: _ClassVar[int]
    AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    run: int
    after_ms: int
    def __init__(self, run: _Optional[int] = ..., after_ms: _Optional[int] = ...) -> None: ...

class SamplesResponse(_message.Message):
    __slots__ = ("samples", "run", "uptime_ms")
    SAMPLES_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    UPTIME_MS_FIELD_NUMBER: _ClassVar[int]
    samples: _containers.RepeatedCompositeFieldContainer[Sample]
    run: int
    uptime_ms: int
    def __init__(self, samples: _Optional[_Iterable[_Union[Sample, _Mapping]]] = ..., run: _Optional[int] = ..., uptime_ms: _Optional[int] = ...) -> None: ...

class Sample(_message.Message):
    __slots__ = ("uptime_ms", "reads", "writes", "read_latency", "write_latency", "fsync", "size", "size_in_use", "watchers")
    UPTIME_MS_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    WRITES_FIELD_NUMBER: _ClassVar[int]
    READ_LATENCY_FIELD_NUMBER: _ClassVar[int]
    WRITE_LATENCY_FIELD_NUMBER: _ClassVar[int]
    FSYNC_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    SIZE_IN_USE_FIELD_NUMBER: _ClassVar[int]
    WATCHERS_FIELD_NUMBER: _ClassVar[int]
    uptime_ms: int
    reads: int
    writes: int
    read_latency: DurationCounts
    write_latency: DurationCounts
    fsync: DurationCounts
    size: int
    size_in_use: int
    watchers: int
    def __init__(self, uptime_ms: _Optional[int] = ..., reads: _Optional[int] = ..., writes: _Optional[int] = ..., read_latency: _Optional[_Union[DurationCounts, _Mapping]] = ..., write_latency: _Optional[_Union[DurationCounts, _Mapping]] = ..., fsync: _Optional[_Union[DurationCounts, _Mapping]] = ..., size: _Optional[int] = ..., size_in_use: _Optional[int] = ..., watchers: _Optional[int] = ...) -> None: ...

class DurationCounts(_message.Message):
    __slots__ = ("counts", "total_seconds")
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_SECONDS_FIELD_NUMBER: _ClassVar[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    total_seconds: float
    def __init__(self, counts: _Optional[_Iterable[int]] = ..., total_seconds: _Optional[float] = ...) -> None: ...

class RevisionAtRequest(_message.Message):
    __slots__ = ("time_ms",)
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    def __init__(self, time_ms: _Optional[int] = ...) -> None: ...

class RevisionAtResponse(_message.Message):
    __slots__ = ("revision", "time_ms")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    time_ms: int
    def __init__(self, revision: _Optional[int] = ..., time_ms: _Optional[int] = ...) -> None: ...
