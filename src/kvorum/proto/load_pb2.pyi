from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TopRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TopResponse(_message.Message):
    __slots__ = ("seconds", "rows", "certificates", "certificates_name_users")
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_NAME_USERS_FIELD_NUMBER: _ClassVar[int]
    seconds: float
    rows: _containers.RepeatedCompositeFieldContainer[LoadRow]
    certificates: _containers.RepeatedScalarFieldContainer[bytes]
    certificates_name_users: bool
    def __init__(self, seconds: _Optional[float] = ..., rows: _Optional[_Iterable[_Union[LoadRow, _Mapping]]] = ..., certificates: _Optional[_Iterable[bytes]] = ..., certificates_name_users: _Optional[bool] = ...) -> None: ...

class LoadRow(_message.Message):
    __slots__ = ("user", "certificate", "host", "method", "prefix", "address", "requests", "refused", "received_bytes", "sent_bytes", "watches", "is_estimate", "is_console")
    USER_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    SENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    WATCHES_FIELD_NUMBER: _ClassVar[int]
    IS_ESTIMATE_FIELD_NUMBER: _ClassVar[int]
    IS_CONSOLE_FIELD_NUMBER: _ClassVar[int]
    user: bytes
    certificate: bytes
    host: bytes
    method: bytes
    prefix: bytes
    address: bytes
    requests: int
    refused: int
    received_bytes: int
    sent_bytes: int
    watches: int
    is_estimate: bool
    is_console: bool
    def __init__(self, user: _Optional[bytes] = ..., certificate: _Optional[bytes] = ..., host: _Optional[bytes] = ..., method: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., address: _Optional[bytes] = ..., requests: _Optional[int] = ..., refused: _Optional[int] = ..., received_bytes: _Optional[int] = ..., sent_bytes: _Optional[int] = ..., watches: _Optional[int] = ..., is_estimate: _Optional[bool] = ..., is_console: _Optional[bool] = ...) -> None: ...
