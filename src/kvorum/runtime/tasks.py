"""Runs coroutines: as background tasks, and in the lanes of the scheduler."""

import asyncio
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from types import coroutine
from typing import Any, Final, cast, final

from kvorum.runtime.scheduler import Lane, Scheduler, scheduler_of
from kvorum.telemetry.logging import Logger


@final
class Tasks:
    """Background tasks that stop together. The failure of a task is logged."""

    def __init__(self, log: Logger) -> None:
        self._log: Final = log
        self._tasks: Final[dict[asyncio.Task[Any], None]] = {}

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.get_running_loop().create_task(work, name=getattr(work, "__qualname__", None))
        self._tasks[task] = None
        task.add_done_callback(self._done)
        return task

    async def stop(self) -> None:
        tasks = tuple(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task)
        if not task.cancelled() and task.exception() is not None:
            self._log.error("background task failed", task=task.get_name(), error=task.exception())


def drop_cancellation(task: asyncio.Task[Any]) -> None:
    """Free the frames of a task that has ended, if it was cancelled.

    Such a task keeps its CancelledError until someone asks for it. The frame of ``asyncio.wait`` refers to
    its task, and that cycle would keep a request in memory until a collection.
    """
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()


def lanes() -> Scheduler:
    return scheduler_of(asyncio.get_running_loop())


@final
class _Checkpoint(asyncio.Future[None]):
    """A future that resumes its task at once, not in the next turn. So the lane sees the task's time."""

    def add_done_callback(self, callback: Callable[[Any], object], *, context: Context | None = None) -> None:
        super().add_done_callback(callback, context=context)
        self._task = callback, copy_context() if context is None else context

    def resume(self) -> None:
        """Run the task until it waits again, unless it is cancelled."""
        if not self.done():
            callback, context = self._task
            self.remove_done_callback(callback)
            self.set_result(None)
            context.run(callback, self)


async def checkpoint(lane: Lane, owner: object = None) -> None:
    """Return when the lane has time for the caller's next step, which may be at once."""
    if not lane.admits(owner):
        waiting = _Checkpoint()
        lane.later(owner, waiting.resume)
        try:
            await waiting
        finally:
            lane.waiting.remove(owner, waiting.resume)
            del waiting  # a cycle: an error's traceback refers to this frame


async def paced[T](lane: Lane, owner: object, work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine with a checkpoint at its start, and after each of its waits.

    A thousand tasks may wait for the same event, such as the leader's confirmation of their reads. Without
    this, all would continue in the same turn. A cancellation or an error is passed on at once.
    """
    waiting = checkpoint(lane, owner)
    while True:
        try:
            await waiting
        except BaseException as error:
            resume = partial(work.throw, error)
        else:
            resume = partial(work.send, None)
        try:
            waiting = _checkpoint_after(resume(), lane, owner)
        except StopIteration as end:
            return cast("T", end.value)
        finally:
            del resume  # an error in it would refer to this frame, and keep the request in a cycle


async def _checkpoint_after(awaited: object, lane: Lane, owner: object) -> None:
    await _suspend(awaited)
    if not isinstance(awaited, _Checkpoint):
        await checkpoint(lane, owner)


@coroutine
def _suspend(awaited: object) -> Generator[object]:
    """Pass to the task what a coroutine has yielded: a future, or None for one turn of the loop."""
    yield awaited
