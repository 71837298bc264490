"""``run_as_leader``: a function that runs only while its process leads an election.

The order is what keeps two processes from running it at once. The function is asked to stop while the lease
still has some time. The leader's key is deleted, and the next campaign begins, only after it has ended.
"""

import asyncio
import inspect
import logging
import math
import threading
import types
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from itertools import count
from typing import Any, Final, final

from kvorum.client import limits
from kvorum.client.errors import EtcdError, LeaseNotFoundError, NoSpaceError, WaitTimeoutError
from kvorum.client.expiry import Seconds, seconds_of
from kvorum.client.interruptions.background import linger
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.interruptions.signals import Latch, discard_task, installed_handlers, is_from_handler
from kvorum.client.keys import Text
from kvorum.client.operations import Comparison
from kvorum.client.recipes.line import Place
from kvorum.client.recipes.misuse import check_signature
from kvorum.client.recipes.waiting import end_of, now
from kvorum.client.threads.portal import BlockingContext, Portal
from kvorum.client.transport.deadlines import refusal_seconds
from kvorum.client.transport.renewals import clock
from kvorum.errors import DATA_LOSS, DEADLINE_EXCEEDED
from kvorum.runtime.backoff import backoff
lazy from kvorum.client.recipes.election import AsyncElection

_LOGGER: Final = logging.getLogger(__name__)


@final
class Leadership:
    """One period as the leader. The blocking ``run_as_leader`` passes it to its function.

        def schedule(leadership):
            while not leadership.wait(5):
                etcd.with_timeout(1.5).txn(when=[leadership.held], then=[Put("schedule", "...")])

    It is true until it is ``lost``. Any thread may use it.
    """

    def __init__(self, place: Place) -> None:
        self._place: Final = place
        self._ended: Final = Latch()

    def __repr__(self) -> str:
        return (
            f"<Leadership of {self._place.subject}, token {self._place.token}{', lost' if self.lost else ''}>"
        )

    def __bool__(self) -> bool:
        return not self.lost

    @property
    def lost(self) -> bool:
        """Whether the function must return: the leadership is in doubt, or was given up. It stays true."""
        if not self._ended.is_set() and self._place.in_doubt:
            self._ended.set()
        return self._ended.is_set()

    @property
    def token(self) -> int:
        """A fencing token: a number that is larger than that of each earlier leader."""
        self._place.check_process()
        return self._place.token

    @property
    def held(self) -> Comparison:
        """A condition for transactions: no other process has become the leader since this period began."""
        return self._place.held

    def wait(self, seconds: Seconds | None = None) -> bool:
        """Sleep, but wake up as soon as the leadership is lost. Return ``lost``, like ``threading.Event``."""
        limit = seconds_of(seconds, "seconds")
        until = math.inf if limit is None else clock() + limit
        while not self.lost and (left := until - clock()) > 0:
            self._ended.wait(min(left, limits.DOUBT_SECONDS))
        return self.lost


@final
class Run:
    """One call of ``run_as_leader``, with asyncio or without. Its coroutines run in the event loop."""

    def __init__(self, election: AsyncElection, value: Text) -> None:
        self._election: Final = election
        self._value: Final = value
        self._campaign: asyncio.Task[None] | None = None
        self._supervisor: asyncio.Task[None] | None = None
        self._failures = 0
        self._began = 0.0
        self._is_ending = False
        self.handlers: set[object] = set()
        """The signal handlers at the beginning, since one may remove itself before it raises an exception."""
        self.leadership: Leadership | None = None
        self.cancel: Callable[[], object] = lambda: None
        """Cancels the function, if that is possible."""
        self.caller: object = None
        """The thread or task that runs the function. It cannot wait for the end of the run."""
        self.stopped = False
        self.ended: Final = asyncio.Event()

    async def start(self) -> Leadership | None:
        """Campaign. Return None after ``stop``."""
        election = self._election
        if (former := election._run) is not None and former._is_ending:  # its caller was interrupted
            await former.ended.wait()
        election._register(self)
        campaign = self._campaign = asyncio.create_task(self._pause_and_campaign())
        campaign.add_done_callback(lambda task: task.cancelled() or task.exception())  # it may have no caller
        try:
            await linger(campaign, on_cancel=lambda _: campaign.cancel())
            if self.stopped:
                return None
            campaign.result()
        except EtcdError as error:
            if not election._client.closed:  # a task that no one awaits would hide the exception
                _LOGGER.error("%s has stopped campaigning: %s", election._subject, error)
            raise
        _LOGGER.info("this process leads %s", election._subject)
        self._began = clock()
        self.leadership = Leadership(election._led())
        self._supervisor = asyncio.create_task(self._supervise(self.leadership))
        return self.leadership

    def failed(self, error: BaseException) -> None:
        """Log an exception of the function, and delay the next campaign."""
        self._failures = 1 if clock() - self._began > limits.LONGEST_RESTART_SECONDS else self._failures + 1
        text = "the function that leads %s has failed; the process resigns and campaigns again"
        _LOGGER.error(text, self._election._subject, exc_info=error)

    async def resign(self) -> None:
        """Give the leadership up, after the function has ended."""
        discard_task(self._supervisor)
        self._supervisor = self._campaign = None  # so that the loop's thread frees the tasks
        if self.leadership is not None and (place := self.leadership._place).in_doubt and not place.has_ended:
            cause = "it cannot confirm its key" if place.lost else "the renewal of its lease is late"
            _LOGGER.warning("this process no longer leads %s: %s", place.subject, cause)
        self.step_down()
        self.leadership = None
        await self._election._leave(limits.WAIT_OVERRUN_SECONDS)

    async def __aenter__(self) -> Run:
        self.handlers = installed_handlers()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Resign, and let those continue who wait for the end of the run."""
        self._is_ending = True
        try:
            if self._election._run is self:
                await self.resign()
        finally:
            if self._election._run is self:
                self._election._run = None
            self.ended.set()

    def step_down(self) -> None:
        """Tell the function to end."""
        if self.leadership is not None:
            self.leadership._ended.set()
            self.cancel()

    async def stop(self, caller: object) -> None:
        """End the run, and wait for that unless the caller is the function itself."""
        self.stopped = True
        if self._campaign is not None:
            self._campaign.cancel()
        self.step_down()
        if caller is not self.caller:
            await self.ended.wait()

    async def _pause_and_campaign(self) -> None:
        if self.stopped:
            return
        if self._failures:
            first, longest = limits.LONGEST_CALL_RETRY_SECONDS, limits.LONGEST_RESTART_SECONDS
            await asyncio.sleep(backoff(self._failures - 1, first, longest))
        election = self._election
        until = end_of(election._wait_seconds)
        for attempt in count():
            try:
                if await election._campaign(self._value, max(0.0, until - now())):
                    return
            except EtcdError as error:  # an alarm ends, and so does an overload in which new leases expire
                may_end = isinstance(error, NoSpaceError | LeaseNotFoundError) or error.code == DATA_LOSS
                if not may_end or now() >= until:
                    raise
                if not attempt:
                    _LOGGER.warning(
                        "a campaign for %s has failed, and is retried: %s", election._subject, error
                    )
                await asyncio.sleep(min(refusal_seconds(attempt), until - now()))
            else:
                text = f"{election._subject} was not won within {election._wait_seconds} s"
                raise WaitTimeoutError(DEADLINE_EXCEEDED, text)

    async def _supervise(self, leadership: Leadership) -> None:
        """Tell the function to end when the leadership is in doubt, and report it if it does not."""
        place = leadership._place
        try:
            while not leadership.lost:
                await place.wait_doubt(limits.DOUBT_SECONDS)
        finally:  # the event loop of a blocking client cancels this task when the client is closed
            leadership._ended.set()
        self.cancel()
        await asyncio.sleep(place.ttl)
        text = "the function that leads %s had to stop %d s ago and still runs; another process may lead"
        _LOGGER.error(text, place.subject, place.ttl)


# -- with asyncio ------------------------------------------------------------------------------------------


async def run_task[T](election: AsyncElection, function: Callable[[], Awaitable[T]], value: Text) -> T | None:
    """Do the work of ``AsyncElection.run_as_leader``."""
    check_signature(function, 0, "run_as_leader needs an async function without arguments")
    async with Run(election, value) as run:
        while (leadership := await run.start()) is not None:
            task = _LeadingTask(function, leadership)
            run.cancel, run.caller = task.cancel_once, task.task
            try:
                await linger(task.task, on_cancel=task.pass_on)
            except asyncio.CancelledError:
                if not task.task.cancelled() and (error := task.task.exception()) is not None:
                    _LOGGER.error("the function that leads %s has failed", election._subject, exc_info=error)
                raise
            try:
                result: T = task.task.result()
            except _WrongKindError:
                raise
            except (Exception, asyncio.CancelledError) as error:
                if is_from_handler(error, run.handlers):
                    raise
                if not (task.task.cancelled() and task.is_told):
                    run.failed(error)
            else:
                if not leadership.lost:  # otherwise, the function may have returned only because of the loss
                    return result
            await run.resign()
        return None


class _WrongKindError(TypeError):
    """The function is of the kind that the other client needs. Running it again cannot help."""


@final
class _LeadingTask:
    """The task of the function. It is cancelled before its next step if the leadership is in doubt.

    After the process was paused or the event loop was blocked, all timers are due, and the function's own may
    come first. Without the check, it would take one more step while another process leads.
    """

    def __init__(self, function: Callable[[], Awaitable[Any]], leadership: Leadership) -> None:
        self._leadership: Final = leadership
        self.is_told = False
        self.task: Final[asyncio.Task[Any]] = asyncio.ensure_future(self._run(function))

    def cancel(self) -> None:
        self.is_told = True
        self._leadership._ended.set()
        self.task.cancel()

    def cancel_once(self) -> None:
        """Cancel the function, unless it cleans up after a cancellation already."""
        if not self.is_told and not self.task.done():
            self.cancel()

    def pass_on(self, cancellation: asyncio.CancelledError) -> None:
        """Cancel the function for the caller's cancellation.

        anyio repeats its cancellation, which has a message, in each turn of the loop. ``Task.cancel`` ignores
        its shields, so a repetition would abort the function's cleanup.
        """
        if not (cancellation.args and self.is_told):
            self.cancel()

    async def _run[T](self, function: Callable[[], Awaitable[T]]) -> T:
        await asyncio.sleep(0)  # an eager task would run before ``task`` is set
        if self._leadership.lost:
            self.cancel_once()
            await asyncio.sleep(0)
        work = function()
        if not inspect.isawaitable(work):
            raise _WrongKindError("run_as_leader needs an async function; Client runs blocking ones")
        result: T = await self._checked(_awaited(work).__await__())
        return result

    @types.coroutine
    def _checked(self, steps: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
        error: BaseException | None = None
        while True:
            try:
                waited_for = steps.send(None) if error is None else steps.throw(error)
            except StopIteration as end:
                return end.value
            try:
                error = None
                try:
                    yield waited_for
                except (Exception, asyncio.CancelledError) as raised:
                    error = raised
                if not self.is_told and self._leadership.lost:
                    self.cancel()
                    yield None  # the task throws the cancellation in here
            except BaseException as raised:
                error = raised


async def _awaited[T](work: Awaitable[T]) -> T:
    return await work


# -- without asyncio ---------------------------------------------------------------------------------------


@final
@guarded
class _BlockingRun(BlockingContext[Run]):
    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        with suppress(EtcdError):  # the client is closed already
            self._portal.leave(self._inner, error)


class BlockingLeading:
    """The methods of the blocking ``Election`` that differ from those for asyncio."""

    _portal: Portal
    _inner: AsyncElection

    def run_as_leader[T](self, function: Callable[[Leadership], T], value: Text = "") -> T | None:
        """Campaign, call a function in this thread while the process leads, and campaign again after a loss.

            def schedule(leadership):
                while not leadership.wait(5):
                    ...

            threading.Thread(target=election.run_as_leader, args=[schedule], daemon=True).start()
            ...
            election.stop()

        Python cannot cancel a thread, so the function must return once its ``Leadership`` is ``lost``. It
        then has a fifth of ``ttl`` before another process can lead, unless this process was paused or its
        key was deleted. ``leadership.held`` in a transaction protects its writes even in these cases. Give
        its calls a timeout well below ``ttl``, at most that fifth: ``etcd.with_timeout(1.5)``.

        - If the function returns while the process leads, the process resigns and the call returns.
        - If it raises an exception, that is logged. The process resigns, pauses, and campaigns again. But an
          exception from a signal handler, such as Celery's soft time limit, ends the call.
        - If it does not return, an error is logged after ``ttl`` seconds. The next campaign waits for it.

        Args:
            function: What only the leader runs. Its argument is the ``Leadership``.
            value: What ``leader`` returns to all clients.

        Returns:
            The function's result, or None after ``stop``.

        Raises:
            WaitTimeoutError: A campaign was not won within the ``wait_seconds`` of the election.
            EtcdError: The first campaign is refused, or the client was closed. Outages, alarms and later
                refusals raise nothing before ``wait_seconds`` have passed.
        """
        wanted = "run_as_leader needs a blocking function with one argument, the leadership"
        check_signature(function, 1, wanted)
        if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise TypeError(f"{wanted}; AsyncClient runs async ones")
        run = Run(self._inner, value)
        run.caller = threading.current_thread()
        with _BlockingRun.wrap(self._portal, run):
            while (leadership := self._portal.run(run.start())) is not None:
                try:
                    if not leadership.lost:
                        result = _call(function, leadership)
                        if not leadership.lost:
                            return result
                except _WrongKindError:
                    raise
                except Exception as error:
                    if is_from_handler(error, run.handlers):
                        raise
                    run.failed(error)
                self._portal.finish(run.resign())
            return None

    def stop(self) -> None:
        """End ``run_as_leader`` permanently: tell its function, wait until that has returned, and resign.

        Any thread may call this, also before ``run_as_leader`` has begun. In the function's own thread, for
        example in a signal handler, it does not wait.
        """
        with suppress(EtcdError):  # the client is closed, which has ended the run
            self._portal.finish(self._inner._stop(threading.current_thread()))


def _call[T](function: Callable[[Leadership], T], leadership: Leadership) -> T:
    result = function(leadership)
    if inspect.iscoroutine(result):
        result.close()
        raise _WrongKindError("run_as_leader needs a blocking function; AsyncClient runs async ones")
    return result
