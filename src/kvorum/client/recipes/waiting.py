"""How recipes wait: for a change of keys, and for the end of a failure.

Every recipe waits through an outage. One that has worked also waits through a refusal, such as a missing
permission or an alarm, because an operator can end it. At the first use, a refusal more likely means a wrong
setting, so it is raised.
"""

import asyncio
import logging
import math
import re
import weakref
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import (
    CompactedError,
    ConditionFailedError,
    ConflictError,
    EtcdError,
    FutureRevisionError,
    KeyNotFoundError,
    LeaseNotFoundError,
)
from kvorum.client.expiry import Seconds, is_oversized, seconds_of
from kvorum.client.keys import Keys, Text, encode
from kvorum.client.results import Event
from kvorum.client.transport.connection import NO_TLS
from kvorum.client.transport.deadlines import refusal_seconds
from kvorum.client.transport.ends import is_unavailable
from kvorum.client.transport.session import ClientSession

_LOGGER: Final = logging.getLogger(__name__)
_TLS_REFUSAL: Final = re.compile(rf"_alert_\w*(certificate|unknown_ca)|record_layer_failure|{NO_TLS}")
"""The reasons of a failed connection if a member refuses the client's certificate, or does not use TLS."""
_RESULTS: Final = (
    CompactedError, ConditionFailedError, ConflictError, FutureRevisionError, KeyNotFoundError,
    LeaseNotFoundError,
)  # fmt: skip
"""The errors that tell the state of the store. The same request would get them again."""
_CREDENTIALS: Final = re.compile(r"(?<=://).*@")
_REPORTED: Final[weakref.WeakKeyDictionary[ClientSession, set[str]]] = weakref.WeakKeyDictionary()
"""The recipes of each client that have logged the present outage. A thousand waiting tasks log one line."""


def now() -> float:
    """Return the time of the event loop."""
    return asyncio.get_running_loop().time()


def checked_wait(wait_seconds: Seconds | None) -> float | None:
    """Return the limit of a wait in seconds. A negative one, as after a deadline, only tries."""
    seconds = seconds_of(wait_seconds)
    return None if seconds is None else max(seconds, 0)


def end_of(wait_seconds: Seconds | None) -> float:
    """Return when a wait ends, by the clock of ``now``. None is a wait without an end."""
    seconds = checked_wait(wait_seconds)
    return math.inf if seconds is None else now() + seconds


def shown(name: Text) -> str:
    """Return a name in quotes, for a log line or a ``repr``. Raises TypeError if it is no text."""
    text = name if isinstance(name, str) else encode(name).decode(errors="backslashreplace")
    return f"{_CREDENTIALS.sub('<hidden>@', text)!r:.200}"  # the address of an instance may be a URL


def is_outage(client: CoreClient, error: EtcdError) -> bool:
    """Return whether waiting may cure an error."""
    if client.closed or _has_wrong_tls(client) or client._session.channel.was_always_mixed(error):
        return False
    return is_unavailable(error.code, error.message) or client._session.is_stale_token(error)


def may_pass(session: ClientSession, error: EtcdError) -> bool:
    """Return whether a recipe that has worked tries again after an error: an outage, or a refusal."""
    return not (session.closed or isinstance(error, _RESULTS) or is_oversized(error))


def _has_wrong_tls(client: CoreClient) -> bool:
    """Return whether the settings for TLS have never fitted any member. A later failure may be a rotation."""
    return all(
        endpoint.wrong_tls or (endpoint.connection is None and _TLS_REFUSAL.search(endpoint.problem))
        for endpoint in client._session.channel._endpoints
    )


@final
class Wait:
    """One wait of a recipe. It retries its steps during an outage, until its limit if it has one.

    ``subject`` says who waits, for the log: ``the lock 'reports'``. A recipe that ``has_worked`` before also
    retries after a refusal.
    """

    def __init__(
        self,
        client: CoreClient,
        subject: str,
        wait_seconds: Seconds | None = None,
        *,
        has_worked: bool = False,
    ) -> None:
        self._client: Final = client
        self._subject: Final = subject
        self.until: Final = end_of(wait_seconds)
        self.has_worked = has_worked
        """The recipe sets this once its steps have shown that its settings are right."""
        self.in_outage = False
        """Whether the last step has failed because the cluster is unavailable."""
        self.refusals = 0
        """How many steps were refused since the last that has succeeded."""

    @property
    def is_over(self) -> bool:
        return now() >= self.until

    @property
    def client(self) -> CoreClient:
        """The client for the next call, with a timeout that ends soon after the limit."""
        timeout = self._client._timeout
        if self.until == math.inf and timeout is not None:
            return self._client
        left = max(0.0, self.until - now()) + limits.WAIT_OVERRUN_SECONDS
        seconds = min(left, limits.CALL_SECONDS if timeout is None else timeout)
        return CoreClient(self._client._session, seconds)

    @property
    def cleanup_seconds(self) -> float:
        """How long a failed wait waits for its cleanup, which then continues in the background."""
        return 0.0 if self.in_outage else limits.WAIT_OVERRUN_SECONDS

    async def outlast[T](self, step: Callable[[CoreClient], Awaitable[T]]) -> T:
        """Return the result of a step, which must be safe to repeat after a write with an unknown outcome.

        Raises:
            EtcdError: Waiting does not cure the error, or it still occurs at the limit.
        """
        began = now()
        while True:
            try:
                result = await step(self.client)
            except EtcdError as error:
                self.in_outage = is_outage(self._client, error)
                if self.is_over or not (self.in_outage or self._outlasts(error)):
                    raise
                pause = limits.LONGEST_CALL_RETRY_SECONDS
                if not self.in_outage:
                    pause, self.refusals = refusal_seconds(self.refusals), self.refusals + 1
                if self.refusals or now() - began >= limits.QUIET_OUTAGE_SECONDS:
                    self._report(error)
                await asyncio.sleep(min(pause, self.until - now()))
                if self.is_over:
                    raise
            else:
                self.in_outage, self.refusals = False, 0
                if _REPORTED and self._subject in (reported := _REPORTED.get(self._client._session, set())):
                    reported.remove(self._subject)
                    _LOGGER.info("%s has reached the cluster again", self._subject)
                return result

    async def change(
        self,
        keys: Keys,
        revision: int,
        seconds: float = math.inf,
        *,
        wanted: Callable[[Event], bool] = lambda _: True,
    ) -> bool:
        """Wait for a ``wanted`` change of keys after the revision at which they were read.

        Returns:
            False if the time is over, or the watch has failed. The caller then reads the keys again. That
            read also reveals an outage, which a running watch does not.
        """
        seconds = min(seconds, limits.POLL_SECONDS, self.until - now())
        try:
            with suppress(TimeoutError, CompactedError, FutureRevisionError):
                watch = self._client.watch(keys, start_revision=revision + 1)
                watch._stream.resumes = False
                async with asyncio.timeout(seconds), watch:
                    async for event in watch:
                        if wanted(event):
                            return True
        except EtcdError as error:
            if not (is_outage(self._client, error) or self._outlasts(error)):
                raise
            await asyncio.sleep(min(limits.LONGEST_CALL_RETRY_SECONDS, self.until - now()))
        return False

    def _outlasts(self, error: EtcdError) -> bool:
        return self.has_worked and may_pass(self._client._session, error)

    def _report(self, error: EtcdError) -> None:
        reported = _REPORTED.setdefault(self._client._session, set())
        if self._subject not in reported:
            reported.add(self._subject)
            state = "waits until the cluster is available" if self.in_outage else "was refused, and retries"
            _LOGGER.warning("%s %s: %s", self._subject, state, error.message)


def is_deletion(event: Event) -> bool:
    return event.deleted
