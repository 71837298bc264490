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
    __slots__ = ("revision", "time_ms", "rival_revision", "clock_steps")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    RIVAL_REVISION_FIELD_NUMBER: _ClassVar[int]
    CLOCK_STEPS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    time_ms: int
    rival_revision: int
    clock_steps: _containers.RepeatedCompositeFieldContainer[ClockStep]
    def __init__(self, revision: _Optional[int] = ..., time_ms: _Optional[int] = ..., rival_revision: _Optional[int] = ..., clock_steps: _Optional[_Iterable[_Union[ClockStep, _Mapping]]] = ...) -> None: ...

class ClockStep(_message.Message):
    __slots__ = ("revision", "from_ms", "to_ms")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    FROM_MS_FIELD_NUMBER: _ClassVar[int]
    TO_MS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    from_ms: int
    to_ms: int
    def __init__(self, revision: _Optional[int] = ..., from_ms: _Optional[int] = ..., to_ms: _Optional[int] = ...) -> None: ...

class TraceRaftRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TraceRaftResponse(_message.Message):
    __slots__ = ("events", "seconds", "skipped", "lost")
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    events: _containers.RepeatedCompositeFieldContainer[RaftEvent]
    seconds: float
    skipped: int
    lost: int
    def __init__(self, events: _Optional[_Iterable[_Union[RaftEvent, _Mapping]]] = ..., seconds: _Optional[float] = ..., skipped: _Optional[int] = ..., lost: _Optional[int] = ...) -> None: ...

class RaftEvent(_message.Message):
    __slots__ = ("seconds", "state", "sent")
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SENT_FIELD_NUMBER: _ClassVar[int]
    seconds: float
    state: RaftState
    sent: _containers.RepeatedCompositeFieldContainer[RaftMessage]
    def __init__(self, seconds: _Optional[float] = ..., state: _Optional[_Union[RaftState, _Mapping]] = ..., sent: _Optional[_Iterable[_Union[RaftMessage, _Mapping]]] = ...) -> None: ...

class RaftState(_message.Message):
    __slots__ = ("role", "term", "vote", "leader", "granted", "refused", "first", "last", "stored", "committed", "applied", "terms", "changes", "voters", "outgoing", "learners")
    class TermsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    ROLE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    VOTE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    OUTGOING_FIELD_NUMBER: _ClassVar[int]
    LEARNERS_FIELD_NUMBER: _ClassVar[int]
    role: str
    term: int
    vote: int
    leader: int
    granted: _containers.RepeatedScalarFieldContainer[int]
    refused: _containers.RepeatedScalarFieldContainer[int]
    first: int
    last: int
    stored: int
    committed: int
    applied: int
    terms: _containers.ScalarMap[int, int]
    changes: _containers.RepeatedScalarFieldContainer[int]
    voters: _containers.RepeatedScalarFieldContainer[int]
    outgoing: _containers.RepeatedScalarFieldContainer[int]
    learners: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, role: _Optional[str] = ..., term: _Optional[int] = ..., vote: _Optional[int] = ..., leader: _Optional[int] = ..., granted: _Optional[_Iterable[int]] = ..., refused: _Optional[_Iterable[int]] = ..., first: _Optional[int] = ..., last: _Optional[int] = ..., stored: _Optional[int] = ..., committed: _Optional[int] = ..., applied: _Optional[int] = ..., terms: _Optional[_Mapping[int, int]] = ..., changes: _Optional[_Iterable[int]] = ..., voters: _Optional[_Iterable[int]] = ..., outgoing: _Optional[_Iterable[int]] = ..., learners: _Optional[_Iterable[int]] = ...) -> None: ...

class RaftMessage(_message.Message):
    __slots__ = ("type", "to", "term", "index", "committed", "count", "reject")
    TYPE_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    REJECT_FIELD_NUMBER: _ClassVar[int]
    type: str
    to: int
    term: int
    index: int
    committed: int
    count: int
    reject: bool
    def __init__(self, type: _Optional[str] = ..., to: _Optional[int] = ..., term: _Optional[int] = ..., index: _Optional[int] = ..., committed: _Optional[int] = ..., count: _Optional[int] = ..., reject: _Optional[bool] = ...) -> None: ...
