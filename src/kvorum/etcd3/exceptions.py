"""The exceptions of python-etcd3, and a replacement for ``grpc.RpcError``."""

import enum
import sys
from functools import cache
from typing import Any, Final, final

__all__ = [
    "ConnectionFailedError", "ConnectionTimeoutError", "Etcd3Exception", "InternalServerError",
    "NoServerAvailableError", "PreconditionFailedError", "RevisionCompactedError", "RpcError", "StatusCode",
    "WatchTimedOut",
]  # fmt: skip


class Etcd3Exception(Exception):  # noqa: N818 - the names are python-etcd3's
    """The base of all exceptions here but ``RpcError``. ``__cause__`` has the status, if there is one."""


class WatchTimedOut(Etcd3Exception):
    """A watch did not begin in time, or ``watch_once`` saw no change in time."""


class InternalServerError(Etcd3Exception):
    """The call ended with the status INTERNAL."""


class ConnectionFailedError(Etcd3Exception):
    """No member can serve the call. A write may have happened if the connection broke during the call."""

    advice = ""
    """What is wrong with the settings for TLS or with the endpoints, if they are the cause."""

    def __str__(self) -> str:
        return "etcd connection failed" + (self.advice and f": {self.advice}")


class ConnectionTimeoutError(Etcd3Exception):
    """There was no response within the client's timeout. A write may have happened."""

    def __str__(self) -> str:
        return "etcd connection timeout"


class PreconditionFailedError(Etcd3Exception):
    """The call ended with the status FAILED_PRECONDITION, for example because the lease exists already."""


class RevisionCompactedError(Etcd3Exception):
    """A watch needs changes that were compacted. ``compacted_revision`` is the oldest that is left."""

    def __init__(self, compacted_revision: int) -> None:
        super().__init__(compacted_revision)
        self.compacted_revision = compacted_revision

    def __str__(self) -> str:
        return f"the history before revision {self.compacted_revision} was compacted"


class NoServerAvailableError(Etcd3Exception):
    """Each endpoint of a client with ``failover`` has failed within its ``time_retry``."""


@final
class StatusCode(enum.Enum):
    """The status codes of gRPC. Each is equal to the member of ``grpc.StatusCode`` with the same name."""

    OK = (0, "ok")
    CANCELLED = (1, "cancelled")
    UNKNOWN = (2, "unknown")
    INVALID_ARGUMENT = (3, "invalid argument")
    DEADLINE_EXCEEDED = (4, "deadline exceeded")
    NOT_FOUND = (5, "not found")
    ALREADY_EXISTS = (6, "already exists")
    PERMISSION_DENIED = (7, "permission denied")
    RESOURCE_EXHAUSTED = (8, "resource exhausted")
    FAILED_PRECONDITION = (9, "failed precondition")
    ABORTED = (10, "aborted")
    OUT_OF_RANGE = (11, "out of range")
    UNIMPLEMENTED = (12, "unimplemented")
    INTERNAL = (13, "internal")
    UNAVAILABLE = (14, "unavailable")
    DATA_LOSS = (15, "data loss")
    UNAUTHENTICATED = (16, "unauthenticated")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, enum.Enum) and (other.name, other.value) == (self.name, self.value)

    def __hash__(self) -> int:
        return hash(self.name)


_CODES: Final = {code.value[0]: code for code in StatusCode}


class RpcError(Exception):
    """A status for which python-etcd3 raises ``grpc.RpcError``, such as "permission denied".

    In a program that has imported ``grpc``, each such error is also a ``grpc.RpcError``.
    """

    def __init__(self, number: int, details: str) -> None:
        super().__init__(number, details)

    def code(self) -> StatusCode:
        """Return the status code. It is a ``grpc.StatusCode`` if the program has imported ``grpc``."""
        own = _CODES.get(self.args[0], StatusCode.UNKNOWN)
        found: StatusCode = getattr(sys.modules.get("grpc"), "StatusCode", StatusCode)[own.name]
        return found

    def details(self) -> str:
        """Return the member's text, such as ``etcdserver: permission denied``."""
        return str(self.args[1])

    def debug_error_string(self) -> str:
        """Return the code and the text."""
        return str(self)

    def initial_metadata(self) -> tuple[()]:
        """Return no fields, because members send none with an error."""
        return ()

    trailing_metadata = initial_metadata

    def __str__(self) -> str:
        return f"StatusCode.{self.code().name}: {self.details()}"

    def __reduce__(self) -> tuple[Any, ...]:
        also = (kind for kind in type(self).__bases__ if issubclass(kind, Etcd3Exception))
        return rpc_error, (*self.args, next(also, None))


def rpc_error(number: int, details: str, also: type[Etcd3Exception] | None = None) -> RpcError:
    """Return the error for a status. An ``except`` clause for the class ``also`` catches it, too."""
    others: tuple[type, ...] = tuple(kind for kind in (also, _grpc_error()) if kind is not None)
    return _class_with(others)(number, details)


def is_rpc_error(error: object) -> bool:
    """Return whether an object is an ``RpcError`` of this module or of grpcio."""
    return isinstance(error, (RpcError, _grpc_error() or RpcError))


def _grpc_error() -> type[Exception] | None:
    """Return ``grpc.RpcError`` without importing it. A program that catches it has imported it."""
    return getattr(sys.modules.get("grpc"), "RpcError", None)


@cache
def _class_with(bases: tuple[type, ...]) -> type[RpcError]:
    return type("RpcError", (RpcError, *bases), {"__module__": __name__}) if bases else RpcError
