"""A queue's ``run``. The event loop takes and ends all jobs, also for handlers that run in threads.

So no handler can keep an item beyond its limit or the grace period, or keep ``run`` from returning.
"""

import asyncio
import inspect
import logging
import threading
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any, Final, final

from kvorum.client import limits
from kvorum.client.errors import EtcdError, NoSpaceError
from kvorum.client.interruptions.background import linger
from kvorum.client.interruptions.signals import is_from_handler
from kvorum.client.recipes.misuse import check_signature
from kvorum.client.recipes.queueing.idle import QueueStoppedError
from kvorum.client.recipes.waiting import shown
from kvorum.client.threads.portal import Portal
lazy from kvorum.client.recipes.queue import AsyncJob, AsyncQueue

_LOGGER: Final = logging.getLogger(__name__)
_NEEDS_ASYNC: Final = (
    "AsyncClient's run needs an async function that takes the job; Client runs blocking ones"
)
_NEEDS_BLOCKING: Final = (
    "Client's run needs a blocking function that takes the job; AsyncClient runs async ones"
)
type Handler = Callable[[AsyncJob], Awaitable[object]]


class _WrongHandlerError(BaseException):
    """The handler would fail for every item. Like a stop, this costs no attempt."""


async def run(
    queue: AsyncQueue, new_job: Callable[[], AsyncJob], handler: Handler, concurrency: int, grace: float
) -> None:
    """Do the work of ``AsyncQueue.run``."""
    workers = [asyncio.create_task(_work(queue, new_job, handler)) for _ in range(concurrency)]
    try:
        async with queue._stop.waiting(grace):
            ended, _ = await asyncio.wait(workers, return_when=asyncio.FIRST_EXCEPTION)
        for worker in ended:
            worker.result()
    except QueueStoppedError:
        pass
    except _WrongHandlerError as error:
        raise TypeError(*error.args) from None
    finally:
        for worker in workers:
            worker.cancel()
        await linger(asyncio.gather(*workers, return_exceptions=True), 3 * limits.WAIT_OVERRUN_SECONDS)


async def _work(queue: AsyncQueue, new_job: Callable[[], AsyncJob], handler: Handler) -> None:
    tickets = queue._tickets
    while not queue.stopped:
        job = new_job()
        job._waits_for_cleanup = False
        try:
            async with job:
                await _handle(handler, job)
        except Exception as error:
            if job._item is not None:
                name = shown(job.id or job.item.key)
                _LOGGER.exception("attempt %d at %s of %s has failed", job.attempt, name, tickets.subject)
            elif isinstance(error, QueueStoppedError):
                return
            elif isinstance(error, NoSpaceError) and not tickets.hints.has_worked:
                tickets.hints.has_worked = True  # the settings are right, so the next job waits for space
            elif isinstance(error, EtcdError) and tickets.hints.has_worked and not queue._client.closed:
                _LOGGER.warning("%s cannot take an item, and retries: %s", tickets.subject, error)
                await asyncio.sleep(limits.LONGEST_CALL_RETRY_SECONDS)
            else:  # a refusal at the first use means a wrong setting
                raise


async def _handle(handler: Handler, job: AsyncJob) -> None:
    """Run the handler in a task of its own, because it may ignore its cancellation."""
    task = asyncio.create_task(_call(handler, job))
    try:
        await asyncio.wait([task], timeout=job._hold_seconds)
    finally:
        if is_late := not task.done():
            task.cancel()
            await linger(task, limits.WAIT_OVERRUN_SECONDS)
    if is_late:
        raise TimeoutError(f"the handler did not end within its hold_seconds of {job._hold_seconds:g} s")
    if task.cancelled():
        raise RuntimeError("the handler has raised CancelledError")
    task.result()


async def _call(handler: Handler, job: AsyncJob) -> None:
    try:
        result: Any = handler(job)
        if not inspect.isawaitable(result):
            raise _WrongHandlerError(_NEEDS_ASYNC)
        while inspect.iscoroutine(result := await result):  # as after ``return client.put(...)``
            pass
    except (SystemExit, KeyboardInterrupt, BaseExceptionGroup) as error:
        if isinstance(error, Exception) or is_from_handler(error):
            raise
        raise RuntimeError(f"the handler has raised {error!r}") from error


def check_handler(handler: Callable[..., object], *, is_blocking: bool) -> None:
    """Refuse a wrong handler now, and not at the first item."""
    wanted = _NEEDS_BLOCKING if is_blocking else _NEEDS_ASYNC
    is_generator = inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler)
    if is_generator or (is_blocking and inspect.iscoroutinefunction(handler)):
        raise TypeError(wanted)
    check_signature(handler, 1, wanted)


# -- without asyncio ---------------------------------------------------------------------------------------

type _Order = tuple[AsyncJob, asyncio.Future[BaseException | None]]
"""A job for a thread, and where the thread reports its end."""


@final
class _Threads:
    """Hands jobs to threads, which are kept for later jobs. Its coroutines run in the event loop."""

    def __init__(self) -> None:
        self._idle: Final[list[asyncio.Queue[_Order | None]]] = []
        self._running: asyncio.Task[None] | None = None
        self.wanted: Final[asyncio.Queue[asyncio.Queue[_Order | None] | None]] = asyncio.Queue()
        """The mailbox of each thread that the caller must start, and None at the end."""

    async def handle(self, job: AsyncJob) -> None:
        if not self._idle:
            self._idle.append(asyncio.Queue())
            self.wanted.put_nowait(self._idle[-1])
        mailbox, ended = self._idle.pop(), asyncio.get_running_loop().create_future()
        mailbox.put_nowait((job, ended))
        try:
            error = await ended
        except asyncio.CancelledError:  # Python cannot stop the thread, so another one takes its place
            mailbox.put_nowait(None)
            raise
        self._idle.append(mailbox)
        if error is not None:
            raise error

    async def start(self, running: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._running = asyncio.create_task(running())
        self._running.add_done_callback(lambda _: self.wanted.put_nowait(None))

    async def end(self) -> None:
        """Give unfinished jobs back, end the threads, and raise the error that has ended the run."""
        if self._running is None:
            return
        self._running.cancel()
        await asyncio.wait([self._running])
        for mailbox in self._idle:
            mailbox.put_nowait(None)
        if not self._running.cancelled():
            self._running.result()


async def _next_order(
    mailbox: asyncio.Queue[_Order | None], last: _Order | None, error: BaseException | None
) -> _Order | None:
    if last is not None and not last[1].done():
        last[1].set_result(error)
    order = await mailbox.get()
    return None if order is None or order[1].done() else order


def _serve(
    portal: Portal, mailbox: asyncio.Queue[_Order | None], handler: Callable[[AsyncJob], object]
) -> None:
    order, error = None, None
    with suppress(EtcdError):  # the client is closed
        while order := portal.run(_next_order(mailbox, order, error)):
            error = _outcome(handler, order[0])


def _outcome(handler: Callable[[AsyncJob], object], job: AsyncJob) -> BaseException | None:
    try:
        if inspect.iscoroutine(result := handler(job)):
            result.close()
        if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            return _WrongHandlerError(_NEEDS_BLOCKING)
    except BaseException as error:
        # A coroutine cannot raise StopIteration, and the others would end the event loop.
        if isinstance(error, Exception) and not isinstance(error, StopIteration):
            return error
        failure = RuntimeError(f"the handler has raised {error!r}")
        failure.__cause__ = error
        return failure
    return None


def run_in_threads(
    portal: Portal,
    run_async: Callable[[Handler], Coroutine[Any, Any, None]],
    handler: Callable[[AsyncJob], object],
) -> None:
    """Do the work of ``Queue.run``. The threads are daemons, so that none can prevent the exit."""
    threads = _Threads()
    try:
        portal.run(threads.start(partial(run_async, threads.handle)))
        while (mailbox := portal.run(threads.wanted.get())) is not None:
            arguments = (portal, mailbox, handler)
            threading.Thread(
                None, _serve, "kvorum-worker", arguments, daemon=True, context=copy_context()
            ).start()
    finally:
        portal.finish(threads.end())
