"""The failures of a watch, and the pauses that follow from them. Nothing here does I/O."""

from collections.abc import Callable
from math import inf
from typing import final

from kvorum.client import limits
from kvorum.client.errors import EtcdError
from kvorum.client.transport.deadlines import refusal_seconds, retry_seconds
from kvorum.errors import ERR_NO_LEADER, PERMISSION_DENIED


@final
class WatchRetries:
    """Counts the failures since a member has last confirmed the watch."""

    def __init__(self) -> None:
        self.failures = 0
        self.refusals = 0
        """Those of the failures that only a new password or a new role can end."""
        self.last_error: tuple[int, str] | None = None
        """Its code and message. The error itself would refer to the watch through its traceback."""
        self._member_failures = 0
        """The errors since the last "no leader". A watch waits for a leader without a limit."""
        self._failed_at = -inf
        self._has_new_login = False

    @property
    def are_exhausted(self) -> bool:
        """Whether a watch without a timeout should give up, if it has not begun."""
        return self._member_failures > limits.RETRIES

    def note_error(self, error: EtcdError) -> None:
        self.last_error = error.code, error.message
        self._member_failures = 0 if error.message == ERR_NO_LEADER.message else self._member_failures + 1

    def note_success(self) -> None:
        """Begin to count again, because a member has confirmed the watch."""
        self.failures = self.refusals = self._member_failures = 0
        self._has_new_login = False

    def needs_login(self, error: EtcdError, is_stale_token: bool, forget_login: Callable[[], bool]) -> bool:
        """Return whether a new login may end an error.

        A denied permission gets one, because etcd 3.5.1 reports that also if the token is too old.
        """
        if error.code == PERMISSION_DENIED and not self._has_new_login:
            self._has_new_login = forget_login()
            return self._has_new_login
        return is_stale_token

    def count_failure(self, now: float) -> float | None:
        """Count a failure, and return the seconds before the next attempt, or None for no pause."""
        self.failures += 1
        is_soon, self._failed_at = now - self._failed_at < limits.FIRST_RETRY_SECONDS * 2, now
        if self.failures > 1:
            return retry_seconds(self.failures)
        return limits.FIRST_RETRY_SECONDS if is_soon else None  # each stream may end just after it has begun

    def count_refusal(self) -> float:
        """Count a refusal, and return the seconds before the next attempt."""
        self.failures, self.refusals = self.failures + 1, self.refusals + 1
        return refusal_seconds(self.refusals - 1)
