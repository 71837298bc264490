"""Interrupts a function at each of its points in turn."""

import asyncio
import signal
import sys
import types
from contextlib import contextmanager


class TimeLimitError(Exception):
    """Like Celery's, it is an ordinary exception."""


def expire(*_):
    raise TimeLimitError


@contextmanager
def handler_installed():
    before = signal.signal(signal.SIGUSR1, expire)
    try:
        yield
    finally:
        signal.signal(signal.SIGUSR1, before)


def _is_clients(frame):
    return frame is not None and frame.f_globals.get("__name__", "").startswith("kvorum.")


def interrupt_at(point, function):
    """Run a handler where Python could: at the entry of a function, or after a call of C code.

    These are the points in Kvorum's code, and the entries of all that it calls. Returns the place, or None if
    there are fewer points, and the exception that has reached the caller, with its traceback.
    """
    place = None

    def profile(frame, event, _):
        nonlocal point, place
        if (event in ("call", "c_return") and _is_clients(frame)) or (
            event == "call" and _is_clients(frame.f_back)
        ):
            point -= 1
            if point < 0:
                place = f"{event} in {frame.f_code.co_qualname}, line {frame.f_lineno}"
                expire()  # Python also removes a profile function that fails

    try:
        sys.setprofile(profile)
        function()
    except TimeLimitError as error:
        return place, error
    finally:
        sys.setprofile(None)
    return place, None


async def cancel_at(point, coroutine, *, is_late, repeats):
    """Cancel a coroutine at one of its suspensions. Returns whether it has that many, and its ended task.

    With ``is_late``, what it waits for has already happened. With ``repeats``, each later wait is cancelled
    too, as in anyio.
    """

    @types.coroutine
    def steps():
        nonlocal point
        error = None
        while True:
            try:
                awaited = coroutine.send(None) if error is None else coroutine.throw(error)
            except StopIteration:
                return
            point, error = point - 1, None
            if point == -1 and is_late and awaited is not None:
                awaited.add_done_callback(lambda _: task.cancel())
            elif point == -1 or (point < 0 and repeats):
                task.cancel()
            try:
                yield awaited
            except BaseException as raised:
                error = raised

    async def run():
        await steps()

    task = asyncio.create_task(run())
    await asyncio.wait([task])
    return point < 0, task
