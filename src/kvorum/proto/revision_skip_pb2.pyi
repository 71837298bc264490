from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class RevisionSkip(_message.Message):
    __slots__ = ("clock_revision", "is_forced")
    CLOCK_REVISION_FIELD_NUMBER: _ClassVar[int]
    IS_FORCED_FIELD_NUMBER: _ClassVar[int]
    clock_revision: int
    is_forced: bool
    def __init__(self, clock_revision: _Optional[int] = ..., is_forced: _Optional[bool] = ...) -> None: ...
