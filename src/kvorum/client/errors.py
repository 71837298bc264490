"""The exceptions of the client.

All are ``EtcdError``, with gRPC's status ``code`` and etcd's text as ``message``. The errors that programs
handle have classes of their own.
"""

from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Final, final

from kvorum import errors as known
from kvorum.client.member_errors import MEMBER_ERRORS, is_lasting
from kvorum.errors import DEADLINE_EXCEEDED, PERMISSION_DENIED, UNAUTHENTICATED, UNAVAILABLE, EtcdError

__all__ = [
    "AuthenticationError", "CompactedError", "ConditionFailedError", "ConflictError", "DeadlineExceededError",
    "EtcdError", "FutureRevisionError", "KeyNotFoundError", "LeaseNotFoundError", "NoSpaceError",
    "PermissionDeniedError", "RequestTooLargeError", "UnavailableError", "WaitTimeoutError", "cleanup_errors",
    "error_of", "is_temporary",
]  # fmt: skip


class UnavailableError(EtcdError):
    """No member can serve the call now. A write may have happened, unless ``unprocessed`` is set."""

    unprocessed = False


class DeadlineExceededError(EtcdError, TimeoutError):
    """There was no response in time. A write may have happened, and may still happen."""


@final
class WaitTimeoutError(DeadlineExceededError):
    """The cluster has confirmed that there was nothing to get at the end of ``wait_seconds``.

    Nothing was taken. A call without a response never raises this error, so it cannot hide an outage.
    """


class PermissionDeniedError(EtcdError):
    """The user may not do this."""


class AuthenticationError(EtcdError):
    """The name or password is wrong, or authentication is enabled and the client has no user."""


@final
class CompactedError(EtcdError):
    """The revision is older than the last compaction.

    ``compact_revision`` is the oldest revision that can be watched, or 0 if the member did not report it.
    """

    compact_revision = 0


@final
class FutureRevisionError(EtcdError):
    """The store has not reached the revision yet."""


@final
class KeyNotFoundError(EtcdError):
    """The put keeps the value or lease of a key that does not exist."""


@final
class LeaseNotFoundError(EtcdError):
    """The lease has expired, or was revoked."""


@final
class ConflictError(EtcdError):
    """Other clients have changed what a transaction has read, in each of its attempts. It has not written."""


@final
class ConditionFailedError(EtcdError):
    """A condition in the ``when`` of ``transact`` is false, such as ``lock.held``. Nothing was written."""


@final
class NoSpaceError(EtcdError):
    """The store has reached ``--quota-backend-bytes``. It accepts only deletions."""


@final
class RequestTooLargeError(EtcdError):
    """The request is larger than ``--max-request-bytes``."""


_TEMPORARY: Final = frozenset(message for message in MEMBER_ERRORS if not is_lasting(message))
_BY_MESSAGE: Final[dict[str, type[EtcdError]]] = {
    **dict.fromkeys(_TEMPORARY, UnavailableError),
    "context deadline exceeded": DeadlineExceededError,
    known.ERR_COMPACTED.message: CompactedError,
    known.ERR_FUTURE_REV.message: FutureRevisionError,
    known.ERR_KEY_NOT_FOUND.message: KeyNotFoundError,
    known.ERR_LEASE_NOT_FOUND.message: LeaseNotFoundError,
    known.ERR_NO_SPACE.message: NoSpaceError,
    known.ERR_REQUEST_TOO_LARGE.message: RequestTooLargeError,
    known.ERR_NOT_SUPPORTED_FOR_LEARNER.message: UnavailableError,
    known.ERR_AUTH_FAILED.message: AuthenticationError,
    known.ERR_USER_EMPTY.message: AuthenticationError,
    # etcd 3.4 and 3.5.1 refuse calls for maintenance with these texts, and without a code.
    "auth: invalid auth token": AuthenticationError,
    "auth: user name is empty": AuthenticationError,
    "auth: permission denied": PermissionDeniedError,
}
_BY_CODE: Final[dict[int, type[EtcdError]]] = {
    DEADLINE_EXCEEDED: DeadlineExceededError,
    PERMISSION_DENIED: PermissionDeniedError,
    UNAUTHENTICATED: AuthenticationError,
    UNAVAILABLE: UnavailableError,
}


def is_temporary(code: int, message: str) -> bool:
    """Return whether a status is about the member's present state, and not about the request."""
    return code == UNAVAILABLE or message in _TEMPORARY


def error_of(code: int, message: str) -> EtcdError:
    """Return the exception for a status."""
    return _BY_MESSAGE.get(message, _BY_CODE.get(code, EtcdError))(code, message)


def cleanup_errors(error: type[BaseException] | None) -> AbstractContextManager[None]:
    """Return the context for the cleanup after a ``with`` block. It drops an EtcdError if the block failed.

    Otherwise that error would replace a cancellation or SystemExit, and a loop that retries would not end.
    """
    return nullcontext() if error is None else suppress(EtcdError)
